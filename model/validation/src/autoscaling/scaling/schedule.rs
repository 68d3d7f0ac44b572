//! Validates requests for the scheduled actions of Auto Scaling groups.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::asg::v1 as pb;
use berth_state::state::State;
use berth_types::autoscaling::limits::GROUP_SIZE;
use berth_types::autoscaling::scaling::{ACTIONS_PER_GROUP, Action, Command};
use berth_types::core::arn::uuid;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{Order, Page};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;

use super::{check_name, listed, log_command, page_key};
use crate::autoscaling::{bounds, changeable, find, number};
use crate::{Accepted, Admission, ListResult, MaybeAccepted};

/// How far in the past a `StartTime` may be and still count as "now", to allow for latency and clock skew.
const SKEW: Duration = Duration::from_secs(60);

/// The actions of a batch that failed.
pub type Failures = Vec<pb::FailedScheduledUpdateGroupActionRequest>;

type Changes = BTreeMap<String, Option<Action>>;

/// Validates PutScheduledUpdateGroupAction. An existing action with the same name is replaced and retains its ARN.
pub fn put(
    request: &pb::PutScheduledUpdateGroupActionRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<()> {
    let group = &changeable(request.auto_scaling_group_name(), view)?.name;
    let one = pb::ScheduledUpdateGroupActionRequest {
        scheduled_action_name: request.scheduled_action_name.clone(),
        start_time: request.start_time.or(request.time),
        end_time: request.end_time,
        recurrence: request.recurrence.clone(),
        min_size: request.min_size,
        max_size: request.max_size,
        desired_capacity: request.desired_capacity,
        time_zone: request.time_zone.clone(),
    };
    let mut actions = Changes::new();
    add(&one, group, &mut actions, view, admission)?;
    Ok(((), log_command(Command::SetActions { group: group.clone(), actions })))
}

/// Validates BatchPutScheduledUpdateGroupAction. An invalid action is reported as a failure and does not affect the
/// others.
pub fn put_many(
    request: &pb::BatchPutScheduledUpdateGroupActionRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<Failures> {
    let group = &changeable(request.auto_scaling_group_name(), view)?.name;
    let (mut actions, mut failures) = (Changes::new(), Failures::new());
    for one in &request.scheduled_update_group_actions {
        let error = add(one, group, &mut actions, view, admission).err();
        failures.extend(error.map(|error| failure(one.scheduled_action_name(), error)));
    }
    Ok((
        failures,
        (!actions.is_empty()).then(|| log_command(Command::SetActions { group: group.clone(), actions })),
    ))
}

/// Validates DeleteScheduledAction.
pub fn delete(request: &pb::DeleteScheduledActionRequest, view: &State) -> Accepted<()> {
    let group = &find(request.auto_scaling_group_name(), view)?.name;
    let actions = Changes::from([(resolve_name(request.scheduled_action_name(), group, view)?, None)]);
    Ok(((), log_command(Command::SetActions { group: group.clone(), actions })))
}

/// Validates BatchDeleteScheduledAction. Unknown actions are reported as failures.
pub fn delete_many(request: &pb::BatchDeleteScheduledActionRequest, view: &State) -> MaybeAccepted<Failures> {
    let group = &find(request.auto_scaling_group_name(), view)?.name;
    let (mut actions, mut failures) = (Changes::new(), Failures::new());
    for name in &request.scheduled_action_names {
        match resolve_name(name, group, view) {
            Ok(name) => drop(actions.insert(name, None)),
            Err(error) => failures.push(failure(name, error)),
        }
    }
    Ok((
        failures,
        (!actions.is_empty()).then(|| log_command(Command::SetActions { group: group.clone(), actions })),
    ))
}

/// Returns a page of actions for DescribeScheduledActions. `StartTime` and `EndTime` filter on each action's next run,
/// and are ignored if names are given.
pub fn describe(
    request: &pb::DescribeScheduledActionsRequest,
    view: &State,
) -> ListResult<pb::ScheduledUpdateGroupAction> {
    let names = &request.scheduled_action_names;
    let [start, end] =
        [&request.start_time, &request.end_time].map(|time| time.as_ref().map(Timestamp::from_message));
    let groups = listed(request.auto_scaling_group_name(), view)?;
    let all = groups
        .flat_map(|(group, scaling)| scaling.actions.iter().map(move |(name, action)| (group, name, action)));
    let found = all.filter(|(group, name, action)| {
        if names.is_empty() {
            return start.is_none_or(|start| start <= action.next)
                && end.is_none_or(|end| action.next <= end);
        }
        names.contains(name) || names.contains(&action.arn(group, name, view.scope()))
    });
    let bounds = bounds(request.next_token.as_deref(), request.max_records)?;
    let page = bounds.paginate(found, Order::Ascending, |(group, name, _)| page_key(group, name));
    let items = page.items.into_iter().map(|(group, name, action)| pb::ScheduledUpdateGroupAction {
        auto_scaling_group_name: Some(group.to_owned()),
        scheduled_action_name: Some(name.clone()),
        scheduled_action_arn: Some(action.arn(group, name, view.scope())),
        time: Some(action.next.to_message()),
        ..action.spec.to_owned_message()
    });
    Ok(Page { items: items.collect(), next_token: page.next_token })
}

/// Validates one scheduled action and adds it to `changes`.
fn add(
    request: &pb::ScheduledUpdateGroupActionRequest,
    group: &str,
    changes: &mut Changes,
    view: &State,
    admission: &mut Admission,
) -> Result<(), ApiError> {
    let name = request.scheduled_action_name();
    check_name("ScheduledActionName", name)?;
    check_sizes(request)?;
    let none = BTreeMap::new();
    let stored = view.asg().scaling.of(group).map_or(&none, |scaling| &scaling.actions);
    let count = stored.len() + changes.keys().filter(|name| !stored.contains_key(*name)).count();
    if !stored.contains_key(name) && !changes.contains_key(name) && count >= ACTIONS_PER_GROUP {
        let text = format!("A group can have at most {ACTIONS_PER_GROUP} scheduled actions.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    let spec = Wire::new(pb::ScheduledUpdateGroupAction {
        start_time: request.start_time,
        end_time: request.end_time,
        recurrence: request.recurrence.clone(),
        min_size: request.min_size,
        max_size: request.max_size,
        desired_capacity: request.desired_capacity,
        time_zone: request.time_zone.clone(),
        ..pb::ScheduledUpdateGroupAction::default()
    });
    let id = stored.get(name).map_or_else(|| uuid(admission.ids.number()), |known| known.id.clone());
    let mut action = Action { id, spec, next: admission.now };
    action.next = first_run(&action, admission.now)?;
    changes.insert(name.to_owned(), Some(action));
    Ok(())
}

/// Returns when a scheduled action first runs. As on AWS, an action with both a `StartTime` and a `Recurrence` runs at
/// its start time and then on its recurrence.
fn first_run(action: &Action, now: Timestamp) -> Result<Timestamp, ApiError> {
    let spec = &action.spec;
    let [start, end] =
        [&spec.start_time, &spec.end_time].map(|time| time.as_ref().map(Timestamp::from_message));
    if start.zip(end).is_some_and(|(start, end)| end <= start) {
        return Err(ApiError::invalid("EndTime must be later than StartTime."));
    }
    let schedule = action.schedule().map_err(|error| ApiError::invalid(format!("{error}.")))?;
    match (start, schedule) {
        (Some(start), _) if now.since(start) <= SKEW => Ok(start),
        // A recurring action may have a StartTime in the past, because Terraform resends the original StartTime with
        // every change.
        (_, Some(schedule)) => action.next_after(&schedule, now).ok_or_else(|| {
            ApiError::invalid(
                "The action would never run: its Recurrence has no time between now and its EndTime.",
            )
        }),
        (Some(_), None) => Err(ApiError::invalid("Given start time is in the past.")),
        (None, None) => Err(ApiError::invalid("A scheduled action needs a StartTime or a Recurrence.")),
    }
}

fn check_sizes(request: &pb::ScheduledUpdateGroupActionRequest) -> Result<(), ApiError> {
    let sizes = [
        ("MinSize", request.min_size),
        ("DesiredCapacity", request.desired_capacity),
        ("MaxSize", request.max_size),
    ];
    let given = sizes.into_iter().filter_map(|(field, size)| Some(number(field, size?, 0..=GROUP_SIZE)));
    let given = given.collect::<Result<Vec<_>, _>>()?;
    if given.is_empty() {
        return Err(ApiError::invalid("At least one of MinSize, MaxSize and DesiredCapacity is required."));
    }
    if !given.is_sorted() {
        return Err(ApiError::invalid("The sizes must satisfy MinSize <= DesiredCapacity <= MaxSize."));
    }
    Ok(())
}

/// Resolves the name or ARN of one of the group's scheduled actions to its name.
fn resolve_name(reference: &str, group: &str, view: &State) -> Result<String, ApiError> {
    let mut actions = view.asg().scaling.of(group).into_iter().flat_map(|scaling| &scaling.actions);
    let found = actions
        .find(|(name, action)| *name == reference || action.arn(group, name, view.scope()) == reference);
    let missing = || ApiError::invalid(format!("Scheduled action {reference} not found."));
    found.map(|(name, _)| name.clone()).ok_or_else(missing)
}

fn failure(name: &str, error: ApiError) -> pb::FailedScheduledUpdateGroupActionRequest {
    let code = if error.exception == Exception::LimitExceeded { "LimitExceeded" } else { "ValidationError" };
    pb::FailedScheduledUpdateGroupActionRequest {
        scheduled_action_name: Some(name.to_owned()),
        error_code: Some(code.to_owned()),
        error_message: Some(error.message),
    }
}
