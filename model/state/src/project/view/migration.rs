//! Whether a migration has to run again, because its project's data has been restored from before it ran.

use berth_types::core::time::Timestamp;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::rollout::HookStatus;
use berth_types::project::Key;
use berth_types::volume::Restore;

use super::active;
use super::running::has_completed;
use crate::state::State;
use crate::volume::view::claims_of;

/// Returns the latest restore of each volume that these services write to.
pub fn restores<'a>(view: &State, key: &Key, services: impl Iterator<Item = &'a String>) -> Vec<Restore> {
    let claims =
        services.filter_map(|name| active(view, key, name)).flat_map(|service| claims_of(view, service));
    let written = claims.filter(|claim| claim.is_writable);
    written.filter_map(|claim| view.volume(&key.cluster, &claim.name)?.restore).collect()
}

/// Returns whether one of `restores` has undone the last run of a job, or of a service's release command.
pub fn is_undone(service: &Service, restores: &[Restore]) -> bool {
    let (began_at, ended_at) = last_run(service).unwrap_or((service.created_at, service.created_at));
    restores.iter().any(|restore| restore.at > began_at && restore.data_at.is_none_or(|at| at < ended_at))
}

/// Returns when the run began, and a time by which it had ended.
fn last_run(service: &Service) -> Option<(Timestamp, Timestamp)> {
    if let Some(job) = service.primary().filter(|primary| has_completed(primary)) {
        return Some((job.created_at, job.updated_at));
    }
    service.records.deployments.iter().rev().find_map(|record| {
        let run =
            record.hooks.iter().find(|run| run.task.is_some() && run.status == HookStatus::Succeeded)?;
        Some((run.began_at, record.finished_at.unwrap_or(record.updated_at)))
    })
}
