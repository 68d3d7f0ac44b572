//! Follows a started run to its end: the exit codes of its tasks, its timeout, and its reruns.

use std::time::Duration;

use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::backoff::exponential;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::StopTasks;
use berth_types::ecs::task::memory_kill::MemoryKill;
use berth_types::ecs::task::{DesiredStatus, StopCode, Task};
use berth_types::schedules::run::{Run, RunPolicy, Status, truncate_reason};

use crate::Plan;

/// How often the tasks of a run are polled.
const POLL: Duration = Duration::from_millis(500);
/// The initial and the maximum delay before a rerun. The delay doubles with each rerun.
const RERUN_DELAY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// The outcome of the tasks of one run attempt.
#[derive(Default)]
struct Exit {
    code: Option<i32>,
    /// Why the attempt failed, or `None` if it succeeded.
    failure: Option<String>,
    is_stopped_by_user: bool,
}

/// Advances a run that has started at least one attempt.
pub(super) fn follow(run: &mut Run, policy: RunPolicy, view: &State, now: Timestamp, plan: &mut Plan) {
    let tasks: Vec<Option<&Task>> = run.tasks.iter().map(|arn| task(arn, view)).collect();
    let is_running = tasks.iter().flatten().any(|task| !has_ended(task, view));
    // Check the timeout only for unfinished runs: a task that stopped before its timeout has not timed out, even if the
    // leader notices late.
    if is_running || run.status == Status::Waiting || !run.pending.is_empty() {
        time_out(run, policy, now, plan);
    }
    if run.status == Status::Waiting {
        if let Some((status, reason)) = run.verdict.clone() {
            run.end(status, &reason, now);
        }
        return;
    }
    stop(run, &tasks, plan);
    if !run.pending.is_empty() {
        return;
    }
    if is_running {
        run.status = Status::Running;
        run.reason = run.verdict.as_ref().map(|(_, reason)| reason.clone()).unwrap_or_default();
        plan.wake_at(now.plus(POLL));
        return;
    }
    let exit = exit(&tasks, view);
    run.exit_code = exit.code;
    match (run.verdict.clone(), exit.failure) {
        (Some((status, reason)), _) => run.end(status, &reason, now),
        (None, None) => run.end(Status::Succeeded, "", now),
        (None, Some(reason)) if run.attempts <= policy.reruns && !exit.is_stopped_by_user => {
            let delay = exponential(RERUN_DELAY.0, RERUN_DELAY.1, run.attempts.saturating_sub(1));
            (run.status, run.due_at) = (Status::Waiting, now.plus(delay));
            run.reason = truncate_reason(&format!("Attempt {} failed. {reason}", run.attempts));
        }
        (None, Some(reason)) => run.end(Status::Failed, &reason, now),
    }
}

fn time_out(run: &mut Run, policy: RunPolicy, now: Timestamp, plan: &mut Plan) {
    let is_stopping = matches!(run.verdict, Some((Status::TimedOut | Status::Replaced, _)));
    let Some(started_at) = run.started_at.filter(|_| policy.timeout_seconds > 0 && !is_stopping) else {
        return;
    };
    let deadline = started_at.plus(Duration::from_secs(policy.timeout_seconds.into()));
    if now < deadline {
        plan.wake_at(deadline);
    } else {
        let reason = format!("The run exceeded its timeout of {} seconds.", policy.timeout_seconds);
        run.verdict = Some((Status::TimedOut, reason));
    }
}

/// Stops the tasks of a run that timed out or is replaced.
fn stop(run: &Run, tasks: &[Option<&Task>], plan: &mut Plan) {
    let Some((Status::TimedOut | Status::Replaced, reason)) = &run.verdict else { return };
    let running =
        tasks.iter().flatten().filter(|task| task.desired == DesiredStatus::Running && !task.is_stopped());
    let tasks: Vec<_> = running.map(|task| task.id).collect();
    if !tasks.is_empty() {
        let (code, reason) = (StopCode::UserInitiated, reason.clone());
        plan.commands.push(Command::StopTasks(StopTasks { service: None, tasks, code, reason }));
    }
}

fn task<'a>(arn: &str, view: &'a State) -> Option<&'a Task> {
    view.task(arn.rsplit('/').next()?.parse().ok()?).map(AsRef::as_ref)
}

/// Whether a task has ended. A task on a lost host may still be running, so it counts as ended only once its desired
/// status is STOPPED.
fn has_ended(task: &Task, view: &State) -> bool {
    let is_lost = || view.instance(task.instance).is_none_or(|instance| !instance.connected);
    task.is_stopped() || (task.desired == DesiredStatus::Stopped && is_lost())
}

/// Returns the outcome of an attempt: the first failure among its tasks, or else success.
fn exit(tasks: &[Option<&Task>], view: &State) -> Exit {
    let gone = || Exit { failure: Some("The task no longer exists.".to_owned()), ..Exit::default() };
    let mut exits = tasks.iter().map(|task| task.map_or_else(gone, |task| exit_of(task, view)));
    let succeeded = || Exit { code: (!tasks.is_empty()).then_some(0), ..Exit::default() };
    exits.find(|exit| exit.failure.is_some()).unwrap_or_else(succeeded)
}

fn exit_of(task: &Task, view: &State) -> Exit {
    let containers = view.task_definition(&task.definition).into_iter().flat_map(|it| &it.facts.containers);
    let observed = |name: &str| task.observed.containers.iter().find(|container| container.name == name);
    let essential = containers.filter(|it| it.essential).filter_map(|it| observed(&it.name));
    let exited: Vec<_> = essential.filter_map(|container| Some((container, container.exit_code?))).collect();
    // When one essential container exits, the other containers are stopped with a signal and exit with 137 or 143. So
    // these codes count as a failure only after an out-of-memory kill, or in the first listed essential container.
    let failed = exited.iter().find(|(container, code)| match code {
        137 | 143 => MemoryKill::of(&container.reason).is_some(),
        _ => *code != 0,
    });
    let deciding = failed.or_else(|| exited.first());
    let stop = task.stop_reason().filter(|stop| stop.code != StopCode::EssentialContainerExited);
    let failure = match (stop, deciding) {
        (Some(stop), _) => Some(stop.reason.to_string()),
        (None, Some((_, 0))) => None,
        (None, Some((container, code))) => Some(
            format!("Container {} exited with code {code}. {}", container.name, container.reason)
                .trim_end()
                .into(),
        ),
        (None, None) => Some("The task stopped without an exit code.".to_owned()),
    };
    Exit {
        code: deciding.map(|(_, code)| *code),
        failure,
        is_stopped_by_user: stop.is_some_and(|stop| stop.code == StopCode::UserInitiated),
    }
}
