//! Validates the operations on filters.

use berth_proto::guardduty::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::page::Order;
use berth_types::core::wire::Wire;
use berth_types::guardduty::{Action, Filter, criteria};

use super::{bounds, one_of, parse_tags};
use crate::{Accepted, Admission, MaybeAccepted};

const ACTIONS: [&str; 2] = ["NOOP", "ARCHIVE"];

/// Validates CreateFilter, and returns the filter's name.
pub fn create(
    request: &pb::CreateFilterRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let (detector, name) = (view.guardduty.detector(request.detector_id())?, request.name().to_owned());
    if !(3..=64).contains(&name.len())
        || !name.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
    {
        return Err(ApiError::invalid(
            "A filter's name must have 3 to 64 letters, digits, periods, underscores or hyphens.",
        ));
    }
    let client_token = request.client_token.clone().filter(|token| !token.is_empty());
    if let Ok(known) = view.guardduty.filter(&name) {
        if client_token.is_some() && known.client_token == client_token {
            return Ok((name, None));
        }
        return Err(ApiError::invalid(format!(
            "The request is rejected because the filter {name} already exists."
        )));
    }
    let filter = Filter {
        name: name.clone(),
        description: request.description.clone(),
        archives: archives(request.action.as_deref())?.unwrap_or(false),
        rank: request.rank.unwrap_or(1),
        criteria: Wire::new(request.finding_criteria.clone().unwrap_or_default()),
        tags: parse_tags(&request.tags)?,
        client_token,
        created_at: admission.now,
        updated_at: admission.now,
        version: 1,
    };
    Ok((name, Some(Command::on_detector(detector, put(filter)?))))
}

/// Validates UpdateFilter, and returns the filter's name.
pub fn update(
    request: &pb::UpdateFilterRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let detector = view.guardduty.detector(request.detector_id())?;
    let known = view.guardduty.filter(request.filter_name())?.clone();
    let filter = Filter {
        description: request.description.clone().or(known.description),
        archives: archives(request.action.as_deref())?.unwrap_or(known.archives),
        rank: request.rank.unwrap_or(known.rank),
        criteria: request.finding_criteria.clone().map_or(known.criteria, Wire::new),
        updated_at: admission.now,
        version: known.version + 1,
        ..known
    };
    Ok((filter.name.clone(), Command::on_detector(detector, put(filter)?)))
}

pub fn delete(request: &pb::DeleteFilterRequest, view: &State, _: &mut Admission) -> Accepted<()> {
    let detector = view.guardduty.detector(request.detector_id())?;
    Ok((
        (),
        Command::on_detector(
            detector,
            Action::DeleteFilter(view.guardduty.filter(request.filter_name())?.name.clone()),
        ),
    ))
}

pub fn get(request: &pb::GetFilterRequest, view: &State) -> Result<pb::GetFilterResponse, ApiError> {
    view.guardduty.detector(request.detector_id())?;
    let filter = view.guardduty.filter(request.filter_name())?.clone();
    Ok(pb::GetFilterResponse {
        name: Some(filter.name),
        description: filter.description,
        action: Some(ACTIONS[usize::from(filter.archives)].to_owned()),
        rank: Some(filter.rank),
        finding_criteria: Some(filter.criteria.to_owned_message()),
        tags: filter.tags,
        created_at: Some(filter.created_at.to_message()),
        updated_at: Some(filter.updated_at.to_message()),
        version: Some(filter.version.cast_signed()),
    })
}

pub fn list(request: &pb::ListFiltersRequest, view: &State) -> Result<pb::ListFiltersResponse, ApiError> {
    view.guardduty.detector(request.detector_id())?;
    let names = view.guardduty.filters.keys().cloned();
    let page =
        bounds(request.next_token(), request.max_results)?.paginate(names, Order::Ascending, String::clone);
    Ok(pb::ListFiltersResponse { filter_names: page.items, next_token: page.next_token })
}

fn archives(action: Option<&str>) -> Result<Option<bool>, ApiError> {
    action.map(|action| one_of("action", action, &ACTIONS).map(|index| index == 1)).transpose()
}

fn put(filter: Filter) -> Result<Action, ApiError> {
    if !(1..=100).contains(&filter.rank) {
        return Err(ApiError::invalid("rank must be between 1 and 100."));
    }
    if filter.criteria.criterion.is_empty() {
        return Err(ApiError::invalid("findingCriteria must have at least one condition."));
    }
    criteria::check(&filter.criteria)?;
    Ok(Action::PutFilter(filter))
}
