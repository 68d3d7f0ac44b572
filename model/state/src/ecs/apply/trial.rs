//! Records what happens in the trial of a new version. A step for another deployment than the one on trial changes nothing.

use std::sync::Arc;
use std::time::Duration;

use berth_types::core::id::{DeploymentId, ServiceKey};
use berth_types::ecs::service::Service;
use berth_types::ecs::service::rollout::ServiceDeploymentStatus;
use berth_types::ecs::service::trial::{Trial, TrialStep};
use berth_types::ecs::task::{StopCode, Task};

use super::rollout::run_time;
use crate::apply::Context;

/// A worker that exits with 0 after running this long has done its work, and has not crashed.
const CLEAN_RUN: Duration = Duration::from_secs(5);

pub(super) fn advance(
    context: &mut Context<'_>,
    key: &ServiceKey,
    deployment: DeploymentId,
    step: &TrialStep,
) {
    let now = context.now;
    let Ok(service) = context.service_mut(key) else { return };
    let Some(trial) = trial_of(service, deployment) else { return };
    match step {
        TrialStep::Suspect(cause) => trial.suspicion = cause.clone().map(|cause| (cause, now)),
        TrialStep::NotePredecessorErrors(percent) => trial.predecessor_error_percent = *percent,
        TrialStep::NoteFailedRequests => trial.has_failed_requests = true,
        TrialStep::NoteServerErrors(cause) => trial.server_errors = Some(cause.clone()),
        TrialStep::Fail { verdict, reason, hint } => {
            trial.verdict = Some(verdict.clone());
            if let Some(release) = trial.release.clone() {
                crate::project::apply::fail_after_success(context, &key.cluster, release, (reason, hint));
            }
        }
        TrialStep::Reopen => {
            let last = service.records.deployments.back_mut().filter(|record| record.target == deployment);
            if let Some(record) = last.map(Arc::make_mut) {
                record.status = ServiceDeploymentStatus::InProgress;
                record.finished_at = None;
            }
        }
        TrialStep::End => service.records.trial = None,
    }
}

fn trial_of(service: &mut Service, deployment: DeploymentId) -> Option<&mut Trial> {
    service.records.trial.as_deref_mut().filter(|trial| trial.deployment == deployment)
}

/// Forgets what went wrong at the start, because it did not keep the deployment from completing.
pub(super) fn note_completion(service: &mut Service) {
    let has_errors = |trial: &Trial| trial.server_errors.is_some();
    service.records.trial.take_if(|trial| trial.verdict.is_some() && !has_errors(trial));
    if let Some(trial) = &mut service.records.trial {
        trial.crashes = None;
    }
}

pub(super) fn note_crash(service: &mut Service, task: &Task, now: berth_types::core::time::Timestamp) {
    // An exit with 0 proves nothing about a version that has been ready.
    if service.baking_since().is_some() && has_exited_cleanly(task) {
        return;
    }
    if let Some(trial) = task.deployment().and_then(|id| trial_of(service, id)) {
        trial.count_crash(task.created_at, now);
    }
}

/// Records the exit of a project's worker that has finished a round of its work. Returns false for any other exit.
pub(super) fn note_clean_exit(context: &mut Context<'_>, task: &Task) -> bool {
    let has_done_work = run_time(task) >= Some(CLEAN_RUN) && has_exited_cleanly(task);
    if !has_done_work {
        return false;
    }
    let Some(key) = task.service() else { return false };
    let is_worker = |service: &Arc<Service>| service.has_project_defaults() && !service.is_balanced();
    if !context.state.service(&key).is_some_and(is_worker) {
        return false;
    }

    if let Ok(service) = context.service_mut(&key)
        && let Some(deployment) = task.deployment()
        && let Some(trial) = trial_of(service, deployment)
    {
        trial.has_clean_exit = true;
    }
    true
}

fn has_exited_cleanly(task: &Task) -> bool {
    task.observed.stop.as_ref().is_some_and(|stop| stop.code == StopCode::EssentialContainerExited)
        && task.observed.containers.iter().all(|container| container.exit_code == Some(0))
}
