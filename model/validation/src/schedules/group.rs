//! Validates EventBridge Scheduler requests for schedule groups and their tags.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::schedules::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{self, DEFAULT_RESULTS};
use berth_types::core::tag::{self, TAGS_PER_RESOURCE};
use berth_types::schedules::limits::GROUPS;
use berth_types::schedules::{Command as Change, DEFAULT_GROUP, Group, group_arn};

use super::{check_name, command, invalid};
use crate::{Accepted, Admission, MaybeAccepted};

/// Validates a `CreateScheduleGroup` request. Returns the group's ARN.
pub fn create(
    request: &pb::CreateScheduleGroupRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let (name, client_token) = (request.name(), request.client_token());
    check_name(name)?;
    let arn = group_arn(view.scope(), name);
    match view.schedules.group(name) {
        Some(known) if !client_token.is_empty() && known.client_token == client_token => Ok((arn, None)),
        Some(_) => Err(ApiError::new(Exception::Conflict, format!("Schedule group {name} already exists."))),
        None if view.schedules.groups.len() >= GROUPS => Err(ApiError::new(
            Exception::LimitExceeded,
            format!("A region can have at most {GROUPS} schedule groups."),
        )),
        None => {
            let group = Group {
                name: name.to_owned(),
                tags: pairs(&request.tags)?,
                created_at: admission.now,
                client_token: client_token.to_owned(),
                generation: 1,
            };
            Ok((arn, Some(command(Change::PutGroup(group)))))
        }
    }
}

/// Returns the response to `GetScheduleGroup`.
pub fn get(
    request: &pb::GetScheduleGroupRequest,
    view: &State,
) -> Result<pb::GetScheduleGroupResponse, ApiError> {
    let pb::ScheduleGroupSummary { arn, name, state, creation_date, last_modification_date } =
        summary(&find(request.name(), view)?, view);
    Ok(pb::GetScheduleGroupResponse { arn, name, state, creation_date, last_modification_date })
}

/// Returns the response to `ListScheduleGroups`.
pub fn list(
    request: &pb::ListScheduleGroupsRequest,
    view: &State,
) -> Result<pb::ListScheduleGroupsResponse, ApiError> {
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, DEFAULT_RESULTS)?;
    let names: BTreeSet<&str> =
        view.schedules.groups.keys().map(String::as_str).chain([DEFAULT_GROUP]).collect();
    let names = names.into_iter().filter(|name| name.starts_with(request.name_prefix()));
    let page = bounds.paginate(names, page::Order::Ascending, |name| (*name).to_owned());
    let groups = page.items.into_iter().filter_map(|name| view.schedules.group(name));
    let schedule_groups = groups.map(|group| summary(&group, view)).collect();
    Ok(pb::ListScheduleGroupsResponse { next_token: page.next_token, schedule_groups })
}

/// Validates a `DeleteScheduleGroup` request, which also deletes the group's schedules.
pub fn delete(request: &pb::DeleteScheduleGroupRequest, view: &State, _: &mut Admission) -> Accepted<()> {
    if request.name() == DEFAULT_GROUP {
        return Err(invalid("The default schedule group cannot be deleted."));
    }
    Ok(((), command(Change::DeleteGroup(find(request.name(), view)?.name))))
}

/// Validates `TagResource` and `UntagResource`.
pub fn change_tags(arn: &str, put: &[pb::Tag], remove: &[String], view: &State) -> Accepted<()> {
    let group = find_by_arn(arn, view)?;
    let too_many = |_| invalid(format!("A schedule group can have at most {TAGS_PER_RESOURCE} tags."));
    let tags = tag::update(&group.tags, pairs(put)?, remove, too_many)?;
    Ok(((), command(Change::PutGroup(Group { tags, generation: group.generation + 1, ..group }))))
}

/// Returns the tags for `ListTagsForResource`.
pub fn tags_of(arn: &str, view: &State) -> Result<Vec<pb::Tag>, ApiError> {
    let tags = find_by_arn(arn, view)?.tags.into_iter();
    Ok(tags.map(|(key, value)| pb::Tag { key: Some(key), value: Some(value) }).collect())
}

/// Returns the schedule group with this ARN.
pub fn find_by_arn(arn: &str, view: &State) -> Result<Group, ApiError> {
    let name = arn.strip_prefix(&group_arn(view.scope(), ""));
    find(
        name.ok_or_else(|| {
            invalid("ResourceArn must be a schedule group of this region. Schedules have no tags.")
        })?,
        view,
    )
}

pub(super) fn find(name: &str, view: &State) -> Result<Group, ApiError> {
    let missing =
        || ApiError::new(Exception::ResourceNotFound, format!("Schedule group {name} does not exist."));
    view.schedules.group(name).ok_or_else(missing)
}

fn pairs(tags: &[pb::Tag]) -> Result<BTreeMap<String, String>, ApiError> {
    tag::of_pairs(tags.iter().map(|tag| (tag.key(), tag.value())))
}

fn summary(group: &Group, view: &State) -> pb::ScheduleGroupSummary {
    pb::ScheduleGroupSummary {
        arn: Some(group_arn(view.scope(), &group.name)),
        name: Some(group.name.clone()),
        state: Some("ACTIVE".to_owned()),
        creation_date: Some(group.created_at.to_message()),
        last_modification_date: Some(group.created_at.to_message()),
    }
}
