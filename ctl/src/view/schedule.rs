//! Scheduled jobs and their runs as tables and text.

use berth_proto::jobs::v1::{Job, Run, Target};

use crate::details::Details;
use crate::names::short_id;
use crate::table::{Cell, Table, Tone, Visibility};
use crate::time::{date_time, span_ms, unix_ms};

pub(crate) fn table(jobs: &[Job]) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("SCHEDULE", Visibility::Always),
        ("TARGET", Visibility::IfRoom(2)),
        ("NEXT RUN", Visibility::Always),
        ("LAST RUN", Visibility::IfRoom(1)),
        ("RESULT", Visibility::Always),
    ]);
    for job in jobs {
        let last = job.last_run.as_ref();
        table.row([
            job.name.as_str().into(),
            expression(job).into(),
            targets(job).into(),
            next_run(job).into(),
            date_time(last.and_then(|run| run.scheduled_at.as_ref())).into(),
            last.map_or_else(|| "".into(), status),
        ]);
    }
    table
}

pub(crate) fn details(job: &Job, runs: &[Run], now_unix_ms: i64) -> Details {
    let policy = job.policy.clone().unwrap_or_default();
    let timeout = (policy.timeout_seconds > 0).then(|| format!("{}s", policy.timeout_seconds));
    let mut details = Details::new();
    details
        .field("Name", &job.name)
        .field("Description", &job.description)
        .field("Schedule", expression(job))
        .field("Target", targets(job))
        .field("Next run", next_run(job))
        .field("Overlap", policy.overlap)
        .optional("Run timeout", timeout)
        .optional("Reruns", Some(policy.reruns).filter(|reruns| *reruns > 0))
        .table("Runs", history(runs, now_unix_ms));
    details
}

/// Formats a run's status and reason, such as `FAILED: container job exited with code 3`.
pub(crate) fn outcome(run: &Run) -> String {
    if run.reason.is_empty() { run.status.clone() } else { format!("{}: {}", run.status, run.reason) }
}

/// Formats the time of a job's next run, or the reason why no run is scheduled.
pub(crate) fn next_run(job: &Job) -> String {
    match &job.next_run_at {
        Some(time) => date_time(Some(time)),
        None if job.state == "ENABLED" => "never".to_owned(),
        None => job.state.to_lowercase(),
    }
}

fn history(runs: &[Run], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("RUN", Visibility::Always),
        ("SCHEDULED", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("EXIT", Visibility::Always),
        ("DURATION", Visibility::IfRoom(2)),
        ("ATTEMPTS", Visibility::IfRoom(3)),
        ("TASK", Visibility::IfRoom(1)),
        ("REASON", Visibility::Always),
    ]);
    for run in runs {
        let end = run.ended_at.as_ref().map_or(now_unix_ms, unix_ms);
        table.row([
            format!("{}{}", run.id, if run.is_manual { " (manual)" } else { "" }).into(),
            date_time(run.scheduled_at.as_ref()).into(),
            status(run),
            super::count(run.exit_code).into(),
            run.started_at.as_ref().map(|start| span_ms(end - unix_ms(start))).unwrap_or_default().into(),
            run.attempts.to_string().into(),
            run.task_arns.iter().map(|arn| short_id(arn)).collect::<Vec<_>>().join(",").into(),
            run.reason.as_str().into(),
        ]);
    }
    table
}

fn status(run: &Run) -> Cell {
    let tone = match run.status.as_str() {
        "SUCCEEDED" => Tone::Good,
        "WAITING" | "STARTING" | "RUNNING" => Tone::Busy,
        "OVERLAP" | "REPLACED" => Tone::Quiet,
        _ => Tone::Bad,
    };
    Cell::with_tone(&run.status, tone)
}

fn expression(job: &Job) -> String {
    format!("{} {}", job.expression, job.timezone).trim_end().to_owned()
}

fn targets(job: &Job) -> String {
    let one = |target: &Target| match target.task_definition.as_str() {
        "" => target.arn.clone(),
        definition => definition.to_owned(),
    };
    job.targets.iter().map(one).collect::<Vec<_>>().join(", ")
}
