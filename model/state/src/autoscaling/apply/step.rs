//! Applies the lifecycle steps of a machine, and the backoff after failed steps.

use std::sync::Arc;
use std::time::Duration;

use berth_types::autoscaling::Step;
use berth_types::autoscaling::activity::ActivityStatus;
use berth_types::autoscaling::driver::{ErrorCode, Failure};
use berth_types::autoscaling::group::{Backoff, Profile};
use berth_types::autoscaling::limits::FAILED_LAUNCHES;
use berth_types::autoscaling::machine::{Cause, Machine, Phase, Retirement};
use berth_types::core::backoff::exponential;
use berth_types::core::time::Timestamp;
use berth_types::ecs::capacity_provider::ATTRIBUTE;
use berth_types::ecs::command::SetInstanceStatus;
use berth_types::ecs::container_instance::InstanceStatus;

use super::{end_activity, find, last_activity, put_machine, record_event, status, store};
use crate::apply::{APPLIED, Context, UNCHANGED};
use crate::autoscaling::view::{host, is_connected, pinned_by, protected_task};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::ecs::apply::container_instance;

/// The initial and maximum delay before a failed driver call is retried.
const RETRY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(300));
/// The initial and maximum time that a group pauses launches after failed launches.
const PAUSE: (Duration, Duration) = (Duration::from_secs(120), Duration::from_secs(1800));
/// How long scale-in is paused after a driver rejects a deletion.
const DELETE_PAUSE: Duration = Duration::from_secs(1800);
/// The feature level from which a volume also keeps a machine that is reported gone or has no container instance.
const DISK_PIN_LEVEL: u32 = 20;

pub(super) fn apply(context: &mut Context<'_>, group: &str, id: &str, step: &Step) -> Reply {
    let Some(known) = context.state.asg.machines.get(&(group.to_owned(), id.to_owned())) else {
        return UNCHANGED;
    };
    let mut machine = Machine::clone(known);
    if !is_allowed(context, &machine, step) {
        return UNCHANGED;
    }
    let now = context.now;
    match step {
        Step::Creating { join_token } => {
            machine.join_tokens.push(join_token.clone());
            enter(&mut machine, Phase::Creating, now);
        }
        Step::Created { driver_id, address } => {
            (machine.driver_id, machine.address) = (Some(driver_id.clone()), address.clone());
            if machine.phase == Phase::Creating {
                enter(&mut machine, Phase::Running, now);
            }
        }
        Step::CreateFailed(failure) => create_failed(context, &mut machine, failure)?,
        Step::LaunchFailed(reason) => launch_failed(context, &mut machine, reason)?,
        Step::Console(output) => attach_console(context, &machine, output),
        Step::Joined { instance, provider } => {
            (machine.instance, machine.joined_at) = (Some(*instance), Some(now));
            enter(&mut machine, Phase::Joined, now);
            assign(context, &machine, provider.as_deref());
            record_profile(context, &machine);
            if machine.is_active() {
                status(context, group).failures = 0;
                end_activity(context, &machine, ActivityStatus::Successful, None);
            }
        }
        Step::Assign(provider) => assign(context, &machine, provider.as_deref()),
        Step::Drain { deadline } => {
            set_status(context, &machine, Some(*deadline))?;
            record_profile(context, &machine);
            enter(&mut machine, Phase::Draining, now);
        }
        Step::Keep(reason) => return_to_service(context, &mut machine, ActivityStatus::Cancelled, reason)?,
        Step::Delete => enter(&mut machine, Phase::Deleting, now),
        Step::DeleteFailed(failure) => delete_failed(context, &mut machine, failure)?,
        Step::Gone => return gone(context, &machine),
    }
    put_machine(context, machine);
    APPLIED
}

fn is_allowed(context: &Context<'_>, machine: &Machine, step: &Step) -> bool {
    let (phase, is_active) = (machine.phase, machine.is_active());
    match step {
        Step::Creating { .. } => is_active && phase <= Phase::Creating,
        // Allowed in any phase, because the machine's agent can register before `create` returns.
        Step::Created { .. } => machine.driver_id.is_none(),
        Step::CreateFailed(_) => is_active && phase <= Phase::Creating,
        Step::LaunchFailed(_) => machine.is_starting(),
        Step::Console(_) => machine.cause() == Some(Cause::FailedLaunch),
        Step::Joined { .. } => matches!(phase, Phase::Creating | Phase::Running),
        Step::Assign(_) => phase == Phase::Joined,
        Step::Drain { .. } | Step::Keep(_) => !is_active && matches!(phase, Phase::Joined | Phase::Draining),
        // Check again that nothing prevents the machine's removal: a volume may have been moved to the machine since
        // the plan was made.
        Step::Delete => !is_active && phase < Phase::Deleting && is_free(context, machine),
        Step::DeleteFailed(_) | Step::Gone => phase == Phase::Deleting,
    }
}

fn is_free(context: &Context<'_>, machine: &Machine) -> bool {
    if context.shared.level >= DISK_PIN_LEVEL {
        return pinned_by(context.state, machine, context.now).is_none();
    }
    host(context.state, machine).filter(|_| machine.cause() != Some(Cause::Gone)).is_none_or(|instance| {
        context.state.volumes().all(|volume| volume.host != Some(instance.id))
            && protected_task(context.state, machine, context.now).is_none()
    })
}

fn enter(machine: &mut Machine, phase: Phase, now: Timestamp) {
    if machine.phase != phase {
        (machine.phase, machine.since) = (phase, now);
        (machine.failed_calls, machine.retry_at) = (0, None);
    }
}

/// Returns the backoff delay after `count` earlier failures. It doubles from `first` up to `longest`, unless the driver
/// requested a longer delay.
fn backoff_delay((first, longest): (Duration, Duration), count: u32, failure: Option<&Failure>) -> Duration {
    let requested = failure.and_then(|failure| failure.retry_after_s).unwrap_or(0);
    let doubled = exponential(first, longest, count);
    doubled.max(Duration::from_secs(requested.into()).min(PAUSE.1))
}

/// Schedules a retry of the machine's failed driver call, and records the reason.
fn retry(context: &mut Context<'_>, machine: &mut Machine, failure: &Failure, reason: &str) {
    machine.retry_at = Some(context.now.plus(backoff_delay(RETRY, machine.failed_calls, Some(failure))));
    machine.failed_calls += 1;
    if let Some(activity) = last_activity(context, machine).filter(|activity| activity.ended_at.is_none()) {
        activity.message = Some(reason.to_owned());
    }
    // Record an event only when the failure count is a power of two, so that a broken driver does not push everything
    // else out of the event history.
    if machine.failed_calls.is_power_of_two() {
        record_event(context, &machine.group, &format!("backs off. {reason}"));
    }
}

fn create_failed(
    context: &mut Context<'_>,
    machine: &mut Machine,
    failure: &Failure,
) -> Result<(), Rejection> {
    let (now, code) = (context.now, failure.code);
    let reason =
        format!("Driver {} could not create {}: {}", machine.spec.driver, machine.id, failure.message);
    let backoff =
        |until| Backoff { code, reason: reason.clone(), until, template: machine.spec.template.clone() };
    let status = status(context, &machine.group);
    let is_paused = status.launch_backoff.as_ref().is_some_and(|known| known.is_active_at(now));
    let until = now.plus(backoff_delay(PAUSE, status.failures, Some(failure)));
    match code {
        // The machine may have been created, so retry `create` with the same idempotency token.
        ErrorCode::Unknown | ErrorCode::Throttled | ErrorCode::Conflict => {
            if !is_paused {
                let until = now.plus(backoff_delay(RETRY, machine.failed_calls, Some(failure)));
                status.launch_backoff = Some(backoff(Some(until)));
            }
            retry(context, machine, failure, &reason);
            return Ok(());
        }
        ErrorCode::Capacity => {
            let place = (machine.spec.shape.clone(), machine.spec.zone.clone());
            if status.sold_out.get(&place).is_none_or(|known| !known.is_active_at(now)) {
                status.sold_out.insert(place, backoff(Some(until)));
                status.failures += 1;
            }
        }
        ErrorCode::Quota | ErrorCode::Auth => {
            let is_known = status.launch_backoff.as_ref().is_some_and(|known| known.code == code);
            if !(is_paused && is_known) {
                status.launch_backoff = Some(backoff(Some(until)));
                status.failures += 1;
            }
        }
        ErrorCode::Invalid => {
            status.launch_backoff = Some(backoff(None));
            status.failures += 1;
        }
    }
    abandon_launch(context, machine, &reason)
}

fn launch_failed(context: &mut Context<'_>, machine: &mut Machine, reason: &str) -> Result<(), Rejection> {
    let now = context.now;
    let status = status(context, &machine.group);
    if status.launch_backoff.as_ref().is_none_or(|known| !known.is_active_at(now)) {
        status.failures += 1;
        if let Some(more) = status.failures.checked_sub(FAILED_LAUNCHES) {
            status.launch_backoff = Some(Backoff {
                code: ErrorCode::Unknown,
                reason: format!("{} launches in a row have failed. {reason}", status.failures),
                until: Some(now.plus(backoff_delay(PAUSE, more, None))),
                template: machine.spec.template.clone(),
            });
        }
    }
    abandon_launch(context, machine, reason)
}

/// Abandons a launch, and marks the machine for removal so that anything the driver created for it is deleted.
fn abandon_launch(context: &mut Context<'_>, machine: &mut Machine, reason: &str) -> Result<(), Rejection> {
    let group = find(context, &machine.group, None)?;
    machine.retirement =
        Some(Retirement { cause: Cause::FailedLaunch, reason: reason.to_owned(), at: context.now });
    end_activity(context, machine, ActivityStatus::Failed, Some(reason));
    record_event(context, &machine.group, &format!("failed to launch a machine. {reason}"));
    store(context, group);
    Ok(())
}

fn attach_console(context: &mut Context<'_>, machine: &Machine, output: &str) {
    let reason = machine.retirement.as_ref().map(|retirement| retirement.reason.as_str()).unwrap_or_default();
    if let Some(activity) = last_activity(context, machine) {
        activity.message = Some(format!("{reason} Its console output ends with:\n{output}"));
    }
}

fn delete_failed(
    context: &mut Context<'_>,
    machine: &mut Machine,
    failure: &Failure,
) -> Result<(), Rejection> {
    let reason =
        format!("Driver {} could not delete {}: {}", machine.spec.driver, machine.id, failure.message);
    let is_rejected = !matches!(failure.code, ErrorCode::Unknown | ErrorCode::Throttled);
    let is_optional = matches!(machine.cause(), Some(Cause::ScaleIn | Cause::Refresh | Cause::Outdated));
    // Return the machine to service only if its first `delete` was definitely rejected. After a `delete` with an
    // unknown outcome the machine may still disappear, so it must not get tasks again.
    if !(is_rejected && is_optional && machine.failed_calls == 0 && is_connected(context.state, machine)) {
        retry(context, machine, failure, &reason);
        return Ok(());
    }
    let until = Some(context.now.plus(DELETE_PAUSE));
    status(context, &machine.group).delete_backoff =
        Some(Backoff { code: failure.code, reason: reason.clone(), until, template: None });
    return_to_service(context, machine, ActivityStatus::Failed, &reason)
}

/// Returns a machine to service.
fn return_to_service(
    context: &mut Context<'_>,
    machine: &mut Machine,
    outcome: ActivityStatus,
    reason: &str,
) -> Result<(), Rejection> {
    let group = find(context, &machine.group, None)?;
    if machine.phase > Phase::Joined {
        set_status(context, machine, None)?;
    }
    machine.retirement = None;
    enter(machine, Phase::Joined, context.now);
    end_activity(context, machine, outcome, Some(reason));
    record_event(context, &machine.group, &format!("keeps machine {}. {reason}", machine.id));
    store(context, group);
    Ok(())
}

fn gone(context: &mut Context<'_>, machine: &Machine) -> Reply {
    if let Some(instance) = host(context.state, machine).map(|instance| instance.id) {
        container_instance::deregister(context, instance, true)?;
    }
    end_activity(context, machine, ActivityStatus::Successful, None);
    context.state.asg.machines.remove(&(machine.group.clone(), machine.id.clone()));
    let status = status(context, &machine.group);
    // Deleting the machine freed capacity at the driver, so clear the backoffs caused by capacity and quota errors.
    if machine.joined_at.is_some() {
        status.sold_out.retain(|(shape, _), _| *shape != machine.spec.shape);
        status.launch_backoff.take_if(|backoff| backoff.code == ErrorCode::Quota);
    }
    APPLIED
}

/// Drains the machine's container instance until `deadline`, or reactivates the instance if `deadline` is `None`.
fn set_status(
    context: &mut Context<'_>,
    machine: &Machine,
    deadline: Option<Timestamp>,
) -> Result<(), Rejection> {
    let Some(instance) = host(context.state, machine) else { return Ok(()) };
    let status = if deadline.is_some() { InstanceStatus::Draining } else { InstanceStatus::Active };
    let set = SetInstanceStatus { ids: vec![instance.id], status, deadline, stop_standalone: true };
    container_instance::set_status(context, &set).map(drop)
}

fn assign(context: &mut Context<'_>, machine: &Machine, provider: Option<&str>) {
    let Some(instance) = machine.instance.and_then(|id| context.state.instances.get_mut(&id)) else { return };
    let instance = Arc::make_mut(instance);
    match provider {
        Some(provider) => instance.custom_attributes.put(ATTRIBUTE, Some(provider)),
        None => _ = instance.custom_attributes.remove(ATTRIBUTE),
    }
    instance.version += 1;
    let (id, cluster) = (instance.id, instance.cluster.clone());
    context.wake_daemons(&cluster);
    context.changed(Change::Instance { id, cluster, offers_more: true });
}

/// Records the resources and attributes that a machine actually registered. The planner then stops launching this
/// machine type for tasks that do not fit on it.
fn record_profile(context: &mut Context<'_>, machine: &Machine) {
    let Some(instance) = host(context.state, machine) else { return };
    let profile = Profile {
        template: machine.spec.template.clone(),
        capacity: instance.capacity.clone(),
        attributes: instance.attributes.clone(),
    };
    status(context, &machine.group).profiles.insert(machine.spec.shape.clone(), profile);
}
