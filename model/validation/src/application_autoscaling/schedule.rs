//! Validates Application Auto Scaling requests for scheduled actions, which change a service's minimum and maximum
//! count.

use berth_proto::autoscaling::v1 as pb;
use berth_state::state::State;
use berth_types::application_autoscaling::limits::SCHEDULED_ACTIONS_PER_TARGET;
use berth_types::application_autoscaling::{DIMENSION, NAMESPACE, ScheduledAction};
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::Page;
use berth_types::core::schedule::Schedule;
use berth_types::core::time::Timestamp;

use super::{capacity, find, invalid, matching_targets, missing, next_generation, paginate, put};
use crate::{Accepted, Admission};

/// The maximum length of a scheduled action's name. Source: Application Auto Scaling API, `ScheduledActionName`.
const NAME_LENGTH: usize = 256;

/// Validates PutScheduledAction. For an existing action, an omitted start or end time is cleared. Other omitted fields
/// are left unchanged.
pub fn put_action(
    request: &pb::PutScheduledActionRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let place = (request.service_namespace.as_deref(), request.resource_id.as_deref());
    let target = find((place.0, place.1, request.scalable_dimension.as_deref()), view)?;
    let name = request.scheduled_action_name();
    check_name(name)?;
    let known = target.schedules.get(name);
    if known.is_none() && target.schedules.len() >= SCHEDULED_ACTIONS_PER_TARGET {
        let text = format!(
            "The scalable target has reached its limit of {SCHEDULED_ACTIONS_PER_TARGET} scheduled actions."
        );
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    let schedule = request.schedule.clone().or_else(|| known.map(|known| known.schedule.clone()));
    let schedule = schedule.ok_or_else(|| invalid("Schedule is required for a new scheduled action."))?;
    let timezone = request.timezone.clone().or_else(|| known.map(|known| known.timezone.clone()));
    let timezone = timezone.unwrap_or_default();
    Schedule::parse(&schedule, &timezone).map_err(|error| invalid(error.to_string()))?;
    let (min, max) = match (&request.scalable_target_action, known) {
        (Some(action), _) => bounds(action)?,
        (None, Some(known)) => (known.min, known.max),
        (None, None) => {
            return Err(invalid("ScalableTargetAction is required for a new scheduled action."));
        }
    };
    let time = |given: &Option<_>| given.as_ref().map(Timestamp::from_message);
    let (start, end) = (time(&request.start_time), time(&request.end_time));
    if start.zip(end).is_some_and(|(start, end)| end <= start) {
        return Err(invalid("EndTime must be later than StartTime."));
    }
    let id = known.map_or_else(|| uuid(admission.ids.number()), |known| known.id.clone());
    let created_at = admission.now;
    let action = ScheduledAction { id, created_at, schedule, timezone, start, end, min, max, fired_at: None };
    let mut next = next_generation(target);
    next.schedules.insert(name.to_owned(), action);
    Ok(((), put(next)))
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let is_allowed = |char: char| !char.is_control() && !matches!(char, ':' | '/' | '|');
    let is_trimmed = !name.starts_with(' ') && !name.ends_with(' ');
    if (1..=NAME_LENGTH).contains(&name.chars().count()) && name.chars().all(is_allowed) && is_trimmed {
        return Ok(());
    }
    Err(invalid(format!(
        "ScheduledActionName must have 1 to {NAME_LENGTH} characters without :, / and |, and no leading or \
         trailing space: {name:?}."
    )))
}

fn bounds(action: &pb::ScalableTargetAction) -> Result<(Option<u32>, Option<u32>), ApiError> {
    let min = action.min_capacity.map(|given| capacity("MinCapacity", given)).transpose()?;
    let max = action.max_capacity.map(|given| capacity("MaxCapacity", given)).transpose()?;
    if min.is_none() && max.is_none() {
        return Err(invalid("ScalableTargetAction must have a MinCapacity, a MaxCapacity or both."));
    }
    if min.zip(max).is_some_and(|(min, max)| max < min) {
        return Err(invalid("Maximum capacity cannot be less than minimum capacity"));
    }
    Ok((min, max))
}

/// Validates DeleteScheduledAction.
pub fn delete_action(request: &pb::DeleteScheduledActionRequest, view: &State) -> Accepted<()> {
    let place = (request.service_namespace.as_deref(), request.resource_id.as_deref());
    let target = find((place.0, place.1, request.scalable_dimension.as_deref()), view)?;
    let mut next = next_generation(target);
    let name = request.scheduled_action_name();
    let gone =
        || missing("scheduled action found", &target.service, &format!(", scheduled action name: {name}"));
    next.schedules.remove(name).ok_or_else(gone)?;
    Ok(((), put(next)))
}

/// Returns a page of scheduled actions for DescribeScheduledActions.
pub fn describe_actions(
    request: &pb::DescribeScheduledActionsRequest,
    view: &State,
) -> Result<Page<pb::ScheduledAction>, ApiError> {
    let targets =
        matching_targets(request.service_namespace.as_deref(), request.scalable_dimension.as_deref(), view)?;
    let targets = targets.filter(|target| match &request.resource_id {
        Some(id) => *id == target.resource_id(),
        None => true,
    });
    let names = &request.scheduled_action_names;
    let found =
        targets.flat_map(|target| target.schedules.iter().map(move |(name, action)| (target, name, action)));
    let found = found.filter(|(_, name, _)| names.is_empty() || names.contains(name));
    let count = |count: Option<u32>| count.and_then(|count| i32::try_from(count).ok());
    let shown = found.map(|(target, name, action)| pb::ScheduledAction {
        scheduled_action_name: Some(name.clone()),
        scheduled_action_arn: Some(target.action_arn(name, action, view.scope())),
        service_namespace: Some(NAMESPACE.to_owned()),
        schedule: Some(action.schedule.clone()),
        timezone: Some(action.timezone.clone()).filter(|zone| !zone.is_empty()),
        resource_id: Some(target.resource_id()),
        scalable_dimension: Some(DIMENSION.to_owned()),
        start_time: action.start.map(Timestamp::to_message),
        end_time: action.end.map(Timestamp::to_message),
        scalable_target_action: Some(pb::ScalableTargetAction {
            min_capacity: count(action.min),
            max_capacity: count(action.max),
        }),
        creation_time: Some(action.created_at.to_message()),
    });
    let key = |one: &pb::ScheduledAction| format!("{} {}", one.resource_id(), one.scheduled_action_name());
    paginate(shown, (request.next_token.as_deref(), request.max_results), key)
}
