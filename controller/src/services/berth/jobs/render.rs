//! Renders jobs and their runs as API messages.

use berth_proto::jobs::v1 as pb;
use berth_state::schedules::view;
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use berth_types::schedules::JobKey;
use berth_types::schedules::run::Run;

/// Renders a job. A deleted job has only its name and its run history.
pub(super) fn job(key: &JobKey, state: &State) -> pb::Job {
    let history = state.schedules().history(key);
    let policy = history.map(|history| history.policy).unwrap_or_default();
    let deleted = pb::Job {
        name: key.to_string(),
        arn: key.arn(state.scope()),
        kind: if matches!(key, JobKey::Rule(_)) { "rule" } else { "schedule" }.to_owned(),
        state: "DELETED".to_owned(),
        policy: Some(pb::RunPolicy {
            overlap: policy.overlap.as_str().to_owned(),
            timeout_seconds: policy.timeout_seconds.cast_signed(),
            reruns: policy.reruns.cast_signed(),
        }),
        last_run: history.and_then(|history| history.runs.get_max()).map(|(_, last)| run(last)),
        ..pb::Job::default()
    };
    let Some(job) = view::job(key, state) else { return deleted };
    let targets = job.targets.iter().map(|(_, target)| pb::Target {
        arn: target.destination.arn().to_owned(),
        cluster: view::cluster_of(target).map(|cluster| cluster.to_string()).unwrap_or_default(),
        task_definition: view::definition_of(target).unwrap_or_default(),
    });
    pb::Job {
        state: if job.is_enabled { "ENABLED" } else { "DISABLED" }.to_owned(),
        description: job.description.to_owned(),
        targets: targets.collect(),
        next_run_at: job
            .next_time(history.and_then(|history| history.fired_through))
            .map(Timestamp::to_message),
        expression: job.timing.expression,
        timezone: job.timing.zone,
        ..deleted
    }
}

pub(super) fn run(run: &Run) -> pb::Run {
    pb::Run {
        id: run.id.cast_signed(),
        scheduled_at: Some(run.scheduled_at.to_message()),
        status: run.status.as_str().to_owned(),
        reason: run.reason.clone(),
        started_at: run.started_at.map(Timestamp::to_message),
        ended_at: run.ended_at.map(Timestamp::to_message),
        task_arns: run.tasks.clone(),
        exit_code: run.exit_code,
        attempts: run.attempts.cast_signed(),
        is_manual: run.is_manual,
        fire_times: run.fire_times.cast_signed(),
    }
}
