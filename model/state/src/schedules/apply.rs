//! Applies the commands of schedules.

use std::sync::Arc;

use berth_types::core::id::Generation;
use berth_types::events::inbox::{EventPayload, Kind};
use berth_types::schedules::run::{History, Run, RunPolicy, Status};
use berth_types::schedules::{Attempt, Command, DEFAULT_GROUP, HistoryUpdate, JobKey, Schedule};
use serde_json::json;

use crate::apply::{APPLIED, Context, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let tables = &mut context.state.schedules;
    match command {
        Command::PutGroup(group) => {
            let current = tables.groups.get(&group.name).map_or(0, |known| known.generation);
            check(group.generation.saturating_sub(1), current)?;
            tables.groups.insert(group.name.clone(), Arc::new(group.clone()));
        }
        Command::DeleteGroup(name) => {
            tables.groups.remove(name).ok_or_else(|| gone("schedule group", name))?;
            let members: Vec<_> = tables.schedules.values().filter(|it| it.group == *name).cloned().collect();
            for schedule in members {
                delete(context, &schedule);
            }
        }
        Command::PutSchedule(schedule) => put(context, schedule)?,
        Command::DeleteSchedule { group, name, generation } => {
            let schedule = tables.schedule(group, name).ok_or_else(|| gone("schedule", name))?.clone();
            check(*generation, schedule.generation)?;
            delete(context, &schedule);
        }
        Command::SetPolicy(job, policy) => touch(context, job).policy = *policy,
        Command::Advance(advance) => advance_runs(context, advance)?,
        Command::DeleteHistory { job, generation } => {
            check(*generation, tables.history(job).ok_or_else(|| gone("job", job))?.generation)?;
            tables.histories.remove(job);
        }
    }
    APPLIED
}

fn check(seen: Generation, current: Generation) -> Result<(), Rejection> {
    if seen == current { Ok(()) } else { Err(Rejection::Stale { seen, current }) }
}

/// Increments the generation of a job's history and returns the history. Commands planned from the previous generation
/// become stale.
fn touch<'a>(context: &'a mut Context<'_>, job: &JobKey) -> &'a mut History {
    context.changed(Change::Job(job.clone()));
    let history = Arc::make_mut(context.state.schedules.histories.entry(job.clone()).or_default());
    history.generation += 1;
    history
}

fn put(context: &mut Context<'_>, schedule: &Schedule) -> Result<(), Rejection> {
    let tables = &mut context.state.schedules;
    let known = tables.schedule(&schedule.group, &schedule.name);
    check(schedule.generation.saturating_sub(1), known.map_or(0, |known| known.generation))?;
    if schedule.group != DEFAULT_GROUP && !tables.groups.contains_key(&schedule.group) {
        return Err(gone("schedule group", &schedule.group));
    }
    let is_new = known.is_none();
    let has_same_times = known.is_some_and(|known| known.timing.has_expression_of(&schedule.timing));
    tables.schedules.insert((schedule.group.clone(), schedule.name.clone()), Arc::new(schedule.clone()));
    let history = touch(context, &schedule.key());
    history.deleted_at = None;
    if is_new {
        history.policy = RunPolicy::default();
    }
    if !has_same_times {
        history.fired_through = None;
    }
    Ok(())
}

fn delete(context: &mut Context<'_>, schedule: &Schedule) {
    context.state.schedules.schedules.remove(&(schedule.group.clone(), schedule.name.clone()));
    context.state.events.outbox.remove_origin(&schedule.origin());
    touch(context, &schedule.key());
}

fn advance_runs(context: &mut Context<'_>, history_update: &HistoryUpdate) -> Result<(), Rejection> {
    let (job, now) = (&history_update.job, context.now);
    check(
        history_update.generation,
        context.state.schedules.history(job).map_or(0, |history| history.generation),
    )?;
    let history = touch(context, job);
    history.fired_through = history_update.fired_through;
    if !history_update.is_deleted && history.deleted_at.is_some() {
        history.policy = RunPolicy::default();
    }
    history.deleted_at = history.deleted_at.or(Some(now)).filter(|_| history_update.is_deleted);
    let mut failures = Vec::new();
    for run in &history_update.runs {
        if run.status.is_failure() && !history_update.is_deleted {
            let mut ended = history
                .runs
                .values()
                .rev()
                .filter(|it| it.status.is_failure() || it.status == Status::Succeeded);
            failures.push((run, ended.next().is_some_and(|previous| previous.status.is_failure())));
        }
        history.put(run.clone());
    }
    for (run, is_repeated) in failures {
        report_run(context, job, run, is_repeated);
    }
    for (origin, delivery) in &history_update.deliveries {
        if let Err(problem) = context.state.events.outbox.enqueue(origin, delivery.clone(), now) {
            let attempt = Attempt::Failed { code: problem.code, message: problem.message };
            context.state.schedules.record_attempt(origin, &delivery.token, attempt, now);
        }
    }
    Ok(())
}

fn report_run(context: &mut Context<'_>, job: &JobKey, run: &Run, is_repeated: bool) {
    let resources = vec![job.arn(context.state.scope())];
    context.state.events.emit(Kind::Notice, context.revision, context.now, || {
        let detail = json!({
            "eventName": if is_repeated { "RUN_FAILED_AGAIN" } else { "RUN_FAILED" },
            "job": job.to_string(),
            "run": run.id,
            "scheduledAt": run.scheduled_at.to_message().to_string(),
            "status": run.status.as_str(),
            "reason": run.reason,
            "exitCode": run.exit_code,
            "taskArns": run.tasks,
        });
        EventPayload::Notice {
            detail_type: "Scheduled Run Failed".to_owned(),
            resources,
            detail: detail.to_string(),
        }
    });
}
