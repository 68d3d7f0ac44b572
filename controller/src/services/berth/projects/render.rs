//! Converts a release to its API form.

use berth_proto::admin::v1 as pb;
use berth_proto::ecs::v1 as ecs;
use berth_state::project::view::active;
use berth_state::state::State;
use berth_types::project::{Deployed, Key, PlannedStep, Release, Snapshot};

use crate::services::aws::ecs::diagnosis;
use crate::services::aws::ecs::diagnosis::Reader;

pub(super) fn release(key: &Key, release: &Release, view: &State) -> pb::Release {
    let service = |(name, goal): &(String, i32)| pb::ReleaseService {
        name: name.clone(),
        goal: *goal,
        deployment: release.deployed.get(name).map(|it| deployment(it, view)),
        task_definition: release
            .definitions
            .get(name)
            .map(|it| view.scope().task_definition(it))
            .unwrap_or_default(),
        diagnosis: None,
    };
    let ending = release.ending.as_ref();
    let record = release.record.as_deref();
    pb::Release {
        cluster: key.cluster.to_string(),
        project: key.name.clone(),
        number: release.number,
        generation: release.generation.try_into().unwrap_or(i64::MAX),
        status: ending.map_or("IN_PROGRESS", |it| it.status.name()).to_owned(),
        reason: ending.map_or(&release.waiting, |it| &it.reason).clone(),
        hint: ending.map(|it| it.hint.clone()).unwrap_or_default(),
        exit_code: ending.map_or(0, |it| it.exit_code.into()),
        applied: release.is_applied,
        created_by: release.created_by.clone(),
        created_at: Some(release.created_at.to_message()),
        finished_at: ending.map(|it| it.at.to_message()),
        commit: release.commit.clone(),
        rollback_to: release.rollback.as_ref().map_or(0, |it| it.to),
        successor: ending.and_then(|it| it.successor).unwrap_or(0),
        version: release.version,
        differences: release.differences.clone(),
        notes: release.notes.clone(),
        services: release.services.iter().map(service).collect(),
        rollback_on_failure: release.rolls_back_on_failure,
        baking: release.is_baking && ending.is_none(),
        plan: record.iter().flat_map(|record| &record.steps).map(step).collect(),
        commit_subject: release.commit_subject().unwrap_or_default().to_owned(),
        created_by_name: release.origin.as_ref().map(|origin| origin.caller_name.clone()).unwrap_or_default(),
        undoes: release.rollback.as_ref().and_then(|rollback| rollback.after_failure_of).unwrap_or(0),
        found: record.map(|record| snapshot(&record.found, view)).unwrap_or_default(),
        left: record.map(|record| snapshot(&record.left, view)).unwrap_or_default(),
    }
}

fn step(step: &PlannedStep) -> pb::ReleaseStep {
    let PlannedStep { phase, action, name, description } = step.clone();
    pb::ReleaseStep { phase, action, name, description }
}

fn snapshot(snapshot: &Snapshot, view: &State) -> Vec<pb::RunningService> {
    let services = snapshot.iter().map(|(name, running)| pb::RunningService {
        name: name.clone(),
        task_definition: view.scope().task_definition(&running.task_definition),
        image_digests: running.images.clone().into_iter().collect(),
        desired_count: running.desired_count.try_into().unwrap_or(i32::MAX),
        domains: running.domains.iter().cloned().collect(),
        completed: running.has_completed,
    });
    services.collect()
}

/// Like [`release`], with the diagnoses of the deployments that it began.
pub(super) fn diagnosed(key: &Key, stored: &Release, view: &State, reader: &Reader) -> pb::Release {
    let mut message = release(key, stored, view);
    for shown in &mut message.services {
        let Some((own, service)) = shown.deployment.as_ref().zip(active(view, key, &shown.name)) else {
            continue;
        };
        shown.diagnosis =
            diagnosis::render(service, view, reader).filter(|found| found.deployment == own.id());
    }
    message
}

pub(super) fn deployment(deployed: &Deployed, view: &State) -> ecs::Deployment {
    ecs::Deployment {
        id: Some(deployed.id.to_string()),
        created_at: Some(deployed.created_at.to_message()),
        task_definition: Some(view.scope().task_definition(&deployed.task_definition)),
        ..Default::default()
    }
}
