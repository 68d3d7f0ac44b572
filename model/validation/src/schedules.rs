//! Validates EventBridge Scheduler requests for schedules.

use std::sync::Arc;
use std::time::Duration;

use berth_proto::schedules::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::{self, DEFAULT_RESULTS, Order};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::schedules::limits::{ALWAYS_RUNS_WITHIN, SCHEDULES};
use berth_types::schedules::timing::Timing;
use berth_types::schedules::{Command as Change, DEFAULT_GROUP, JobKey, Schedule};

use crate::{Accepted, Admission, MaybeAccepted};

pub mod group;
pub mod job;
mod target;

pub use target::universal;

/// The maximum lengths of a schedule's name, expression and description. Source: EventBridge Scheduler API.
const NAME_LENGTH: usize = 64;
const EXPRESSION_LENGTH: usize = 256;
const DESCRIPTION_LENGTH: usize = 512;

/// When a `rate(...)` schedule without a start date first fires.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FirstRun {
    /// The schedule first runs immediately, as on AWS.
    Now,
    AfterOnePeriod,
}

/// Validates a `CreateSchedule` request. Returns the schedule's ARN.
pub fn create(
    request: &pb::CreateScheduleRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let (group, name) = (group_name(request.group_name()), request.name());
    let arn = JobKey::Schedule(group.to_owned(), name.to_owned()).arn(view.scope());
    if let Some(known) = view.schedules.schedule(group, name) {
        let is_retry =
            !request.client_token().is_empty() && request.client_token() == known.spec.client_token();
        return if is_retry { Ok((arn, None)) } else { Err(already_exists(name)) };
    }
    target::require_role(request.target.as_ref())?;
    check_key(request, admission)?;
    let schedule = build(request.clone(), None, FirstRun::Now, view, admission.now)?;
    Ok((arn, Some(command(Change::PutSchedule(schedule)))))
}

/// Validates an `UpdateSchedule` request. It replaces every field of the schedule, but not the run policy.
pub fn update(
    request: &pb::UpdateScheduleRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let known = find(request.group_name(), request.name(), view)?;
    target::require_role(request.target.as_ref())?;
    let request = request.clone();
    let spec = pb::CreateScheduleRequest {
        name: request.name,
        group_name: request.group_name,
        schedule_expression: request.schedule_expression,
        start_date: request.start_date,
        end_date: request.end_date,
        description: request.description,
        schedule_expression_timezone: request.schedule_expression_timezone,
        state: request.state,
        kms_key_arn: request.kms_key_arn,
        target: request.target,
        flexible_time_window: request.flexible_time_window,
        client_token: known.spec.client_token.clone(),
        action_after_completion: request.action_after_completion,
    };
    check_key(&spec, admission)?;
    let schedule = build(spec, Some(known), FirstRun::Now, view, admission.now)?;
    Ok((known.key().arn(view.scope()), command(Change::PutSchedule(schedule))))
}

/// Returns the response to `GetSchedule`.
pub fn get(request: &pb::GetScheduleRequest, view: &State) -> Result<pb::GetScheduleResponse, ApiError> {
    let schedule = find(request.group_name(), request.name(), view)?;
    let spec = schedule.spec.to_owned_message();
    Ok(pb::GetScheduleResponse {
        arn: Some(schedule.key().arn(view.scope())),
        group_name: spec.group_name,
        name: spec.name,
        schedule_expression: spec.schedule_expression,
        start_date: spec.start_date,
        end_date: spec.end_date,
        description: spec.description,
        schedule_expression_timezone: spec.schedule_expression_timezone,
        state: spec.state,
        creation_date: Some(schedule.created_at.to_message()),
        last_modification_date: Some(schedule.updated_at.to_message()),
        kms_key_arn: spec.kms_key_arn.filter(|arn| !arn.is_empty()),
        target: spec.target,
        flexible_time_window: spec.flexible_time_window,
        action_after_completion: spec.action_after_completion,
    })
}

/// Returns the response to `ListSchedules`.
pub fn list(request: &pb::ListSchedulesRequest, view: &State) -> Result<pb::ListSchedulesResponse, ApiError> {
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, DEFAULT_RESULTS)?;
    if !request.group_name().is_empty() {
        group::find(request.group_name(), view)?;
    }
    one_of("State", request.state(), &["", "ENABLED", "DISABLED"])?;
    let fits = |wanted: &str, value: &str| wanted.is_empty() || wanted == value;
    let matching = view.schedules.schedules.values().filter(|it| {
        fits(request.group_name(), &it.group)
            && fits(request.state(), it.spec.state())
            && it.name.starts_with(request.name_prefix())
    });
    let page = bounds.paginate(matching, Order::Ascending, |it| format!("{}/{}", it.group, it.name));
    let summary = |it: &Arc<Schedule>| pb::ScheduleSummary {
        arn: Some(it.key().arn(view.scope())),
        name: Some(it.name.clone()),
        group_name: Some(it.group.clone()),
        state: it.spec.state.clone(),
        creation_date: Some(it.created_at.to_message()),
        last_modification_date: Some(it.updated_at.to_message()),
        target: Some(pb::TargetSummary { arn: Some(it.target.destination.arn().to_owned()) }),
    };
    Ok(pb::ListSchedulesResponse {
        next_token: page.next_token,
        schedules: page.items.into_iter().map(summary).collect(),
    })
}

/// Validates a `DeleteSchedule` request.
pub fn delete(request: &pb::DeleteScheduleRequest, view: &State, _: &mut Admission) -> Accepted<()> {
    Ok(((), deletion(find(request.group_name(), request.name(), view)?)))
}

/// Returns the schedule group name from a request, or the default group if it is empty.
pub fn group_name(given: &str) -> &str {
    if given.is_empty() { DEFAULT_GROUP } else { given }
}

fn find<'a>(group: &str, name: &str, view: &'a State) -> Result<&'a Schedule, ApiError> {
    let found = view.schedules.schedule(group_name(group), name);
    found
        .ok_or_else(|| ApiError::new(Exception::ResourceNotFound, format!("Schedule {name} does not exist.")))
}

fn deletion(schedule: &Schedule) -> Command {
    let (group, name) = (schedule.group.clone(), schedule.name.clone());
    command(Change::DeleteSchedule { group, name, generation: schedule.generation })
}

/// Checks a schedule and fills in its defaults.
fn build(
    mut spec: pb::CreateScheduleRequest,
    known: Option<&Schedule>,
    first_run: FirstRun,
    view: &State,
    now: Timestamp,
) -> Result<Schedule, ApiError> {
    check_name(spec.name())?;
    let group = group::find(group_name(spec.group_name()), view)?.name;
    if known.is_none() && view.schedules.schedules.len() >= SCHEDULES {
        return Err(ApiError::new(
            Exception::LimitExceeded,
            format!("A region can have at most {SCHEDULES} schedules."),
        ));
    }
    let defaults = [
        (&mut spec.group_name, group.as_str()),
        (&mut spec.state, "ENABLED"),
        (&mut spec.schedule_expression_timezone, "UTC"),
        (&mut spec.action_after_completion, "NONE"),
    ];
    for (field, default) in defaults {
        *field = field.take().filter(|given| !given.is_empty()).or_else(|| Some(default.to_owned()));
    }
    check_settings(&spec)?;
    let timing = timing(&spec, known, first_run, now)?;
    let target = target::parse(spec.target.as_mut().ok_or_else(|| invalid("Target is required."))?, view)?;
    Ok(Schedule {
        group,
        name: spec.name().to_owned(),
        spec: Wire::new(spec),
        timing,
        target: Arc::new(target),
        created_at: known.map_or(now, |known| known.created_at),
        updated_at: now,
        generation: known.map_or(0, |known| known.generation) + 1,
    })
}

fn check_key(spec: &pb::CreateScheduleRequest, admission: &Admission) -> Result<(), ApiError> {
    if spec.kms_key_arn().is_empty() {
        return Ok(());
    }
    admission.installation.allow_hardening(invalid(
        "KmsKeyArn is not supported: Berth has no KMS, and does not encrypt schedules.",
    ))
}

fn check_settings(spec: &pb::CreateScheduleRequest) -> Result<(), ApiError> {
    one_of("State", spec.state(), &["ENABLED", "DISABLED"])?;
    one_of("ActionAfterCompletion", spec.action_after_completion(), &["NONE", "DELETE"])?;
    if spec.description().chars().count() > DESCRIPTION_LENGTH
        || spec.schedule_expression().len() > EXPRESSION_LENGTH
    {
        return Err(invalid(format!(
            "The description can have at most {DESCRIPTION_LENGTH} characters, and the expression {EXPRESSION_LENGTH}."
        )));
    }
    let window =
        spec.flexible_time_window.as_ref().ok_or_else(|| invalid("FlexibleTimeWindow is required."))?;
    match (window.mode(), window.maximum_window_in_minutes) {
        ("OFF", None) | ("FLEXIBLE", Some(1..=1_440)) => Ok(()),
        _ => Err(invalid(
            "FlexibleTimeWindow must have the Mode OFF, or the Mode FLEXIBLE and a MaximumWindowInMinutes from 1 to 1440.",
        )),
    }
}

/// Computes a schedule's timing. An update that does not change the fire times does not restart the period of a
/// `rate(...)`.
fn timing(
    spec: &pb::CreateScheduleRequest,
    known: Option<&Schedule>,
    first_run: FirstRun,
    now: Timestamp,
) -> Result<Timing, ApiError> {
    let start = spec.start_date.as_ref().map(Timestamp::from_message);
    let soon = if first_run == FirstRun::Now { now.plus(Duration::from_millis(1)) } else { now };
    let timing = Timing {
        expression: spec.schedule_expression().to_owned(),
        zone: spec.schedule_expression_timezone().to_owned(),
        start,
        end: spec.end_date.as_ref().map(Timestamp::from_message),
        origin: start.unwrap_or(soon),
        since: now,
    };
    let next = timing.times(None).map_err(|error| invalid(format!("Invalid schedule: {error}.")))?.next();
    // The AWS API accepts a one-time schedule in the past.
    let next = next.filter(|next| first_run == FirstRun::Now || now.since(*next) <= ALWAYS_RUNS_WITHIN);
    if start.zip(timing.end).is_some_and(|(start, end)| end <= start) {
        return Err(invalid("EndDate must be after StartDate."));
    }
    let Some(known) =
        known.filter(|known| known.timing.has_expression_of(&timing) && known.timing.start == start)
    else {
        let never = || invalid(format!("The schedule {} has no fire time in the future.", timing.expression));
        return next.ok_or_else(never).map(|_| timing.clone());
    };
    let is_continuous = known.is_enabled() && known.timing.end.is_none_or(|end| end >= now);
    Ok(Timing {
        origin: known.timing.origin,
        since: if is_continuous { known.timing.since } else { now },
        ..timing
    })
}

fn check_name(name: &str) -> Result<(), ApiError> {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "-_.".contains(char);
    if (1..=NAME_LENGTH).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(invalid(format!(
        "A name must have 1 to {NAME_LENGTH} letters, digits, hyphens, underscores and periods."
    )))
}

fn one_of(field: &str, value: &str, allowed: &[&str]) -> Result<(), ApiError> {
    if allowed.contains(&value) {
        return Ok(());
    }
    let names: Vec<&str> = allowed.iter().copied().filter(|name| !name.is_empty()).collect();
    Err(invalid(format!("{field} must be one of {}.", names.join(", "))))
}

fn already_exists(name: &str) -> ApiError {
    ApiError::new(Exception::Conflict, format!("Schedule {name} already exists."))
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(Exception::Validation, message)
}

fn command(change: Change) -> Command {
    Command::Schedules(Box::new(change))
}
