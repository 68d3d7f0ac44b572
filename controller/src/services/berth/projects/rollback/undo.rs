//! The automatic rollback. It undoes the changes of one failed release, and leaves alone what others have changed.

use std::collections::BTreeSet;

use berth_proto::convention::phrase::WARNING;
use berth_release::rollback::{self, Target};
use berth_state::project::view::running::left_by;
use berth_state::project::view::{active, touched_volumes, writes_to, written_volumes};
use berth_state::state::State;
use berth_state::volume::view::writers::PROJECT_TAG;
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::rollout::HookStatus;
use berth_types::ecs::service::trial::Outcome;
use berth_types::project::{Deployed, Key, Project, Release, Rollback, Snapshot};

use super::super::record::Opened;
use super::{Jobs, candidates, describe, desired};

/// Why a failed release is not undone.
#[derive(Debug, thiserror::Error)]
pub(in crate::services::berth::projects) enum Refusal {
    #[error("release {0} follows it")]
    Followed(i32),
    #[error("the project has no earlier good release")]
    NothingBefore,
    #[error("{}", held_reason(.0))]
    Held(BTreeSet<String>),
    #[error("the service has been changed since, and a rollback would undo that")]
    ChangedSince,
    #[error(transparent)]
    Unreadable(#[from] ApiError),
}

/// Returns whether a failed release has to be undone although nobody has asked for that. A service returns to its earlier
/// version by itself, but without the ports, secrets and other services that the release has taken from it.
pub(in crate::services::berth::projects) fn is_needed(view: &State, key: &Key, failed: &Release) -> bool {
    let Some(record) = failed.record.as_ref().filter(|_| failed.rollback.is_none()) else { return false };
    let has_deleted = deleted(view, key, failed, &record.found).next().is_some();
    let mut lost = failed
        .deployed
        .iter()
        .filter(|(name, deployed)| active(view, key, name).is_some_and(|service| is_lost(service, deployed)));
    (has_deleted && !failed.is_applied) || lost.any(|(name, _)| has_deleted || record.fragile.contains(name))
}

/// Returns whether [`is_needed`] could still become true in the release's bake time.
pub(in crate::services::berth::projects) fn may_be_needed(release: &Release) -> bool {
    let has_taken =
        release.record.as_ref().is_some_and(|record| record.removes || !record.fragile.is_empty());
    has_taken && release.rollback.is_none()
}

/// Returns the release that undoes `failed`.
pub(in crate::services::berth::projects) fn of(
    opened: &Opened<'_>,
    failed: &Release,
) -> Result<Release, Refusal> {
    let Opened { view, key, project, .. } = opened;
    if project.newest_number() != failed.number {
        return Err(Refusal::Followed(project.newest_number()));
    }
    let (found, is_recorded) = found_by(project, failed.number);
    if found.is_empty() {
        return Err(Refusal::NothingBefore);
    }
    let own = opened.content(failed)?;
    let earlier = match rollback::before_express(&own) {
        Some(earlier) => earlier,
        None => opened.settings_before(failed.number)?,
    };
    let jobs = Jobs::new(opened, [&earlier, &own]);
    let mut undone = changed_by(view, key, failed, &found);
    let current_jobs: BTreeSet<&str> = jobs.current().collect();
    undone.retain(|name| match found.get(name) {
        Some(then) => !jobs.is_job(name, then),
        None => !current_jobs.contains(name.as_str()),
    });

    let touched = touched_by(view, key, project, failed);
    let mut held = writers_of(view, key, found.keys().chain(failed.deployed.keys()), &touched);
    held.retain(|name| !active(view, key, name).is_some_and(is_rolled_back));
    let overwritten: BTreeSet<String> =
        undone.iter().filter(|name| is_changed_since(view, key, failed, &found, name)).cloned().collect();
    if own.express.is_some() && !held.is_empty() {
        return Err(Refusal::Held(held));
    }
    if own.express.is_some() && !overwritten.is_empty() {
        return Err(Refusal::ChangedSince);
    }
    // A renamed writer must not return beside its successor.
    let wrote_there =
        |name: &String| found.get(name).is_some_and(|then| writes_to(view, &then.task_definition, &touched));
    undone.retain(|name| !held.contains(name) && !overwritten.contains(name) && !wrote_there(name));

    let mut returning = found.clone();
    returning.retain(|name, _| undone.contains(name) || own.express.is_some());
    let kept = members(view, key).filter(|name| !undone.contains(name)).collect();
    let target = Target { services: describe(opened, &returning, is_recorded)?, kept };
    let mut content = rollback::content(earlier.clone(), &own, &target);
    rollback::limit_to(&mut content, &own, opened.replaced_secrets(failed)?);
    let to = candidates(opened).first().copied().map(AsRef::as_ref);
    let notes = overwritten
        .iter()
        .map(|name| format!("{WARNING}{name} is not rolled back, because it has been changed since"));
    Ok(Release {
        actor: failed.actor.clone(),
        created_by: failed.created_by.clone(),
        origin: failed.origin.clone().map(|mut origin| {
            origin.commit_subject = to.and_then(Release::commit_subject).unwrap_or_default().to_owned();
            origin
        }),
        notes: notes.collect(),
        rollback: Some(Rollback {
            to: to.map_or(0, |to| to.number),
            after_failure_of: Some(failed.number),
            held,
        }),
        ..opened.draft(&desired(opened, content), None, to)?
    })
}

/// Returns what ran before a release, and whether that was recorded. If not, the last good release stands in for it.
pub(in crate::services::berth::projects) fn found_by(project: &Project, number: i32) -> (Snapshot, bool) {
    match project.release(number).and_then(|release| release.record.as_ref()) {
        Some(record) => (record.found.clone(), true),
        None => (stand_in(project, number).map(left_by).unwrap_or_default(), false),
    }
}

/// Returns the volumes on which a service may have started another version than the one that `failed` found.
pub(in crate::services::berth::projects) fn touched_in(
    view: &State,
    project: &Project,
    failed: &Release,
    service: &Service,
) -> BTreeSet<String> {
    let name = service.key.name.as_str();
    if let Some(record) = &failed.record {
        return touched_volumes(view, service, record.found.get(name), record.began_at);
    }
    let good = stand_in(project, failed.number);
    let since =
        good.and_then(|good| good.ending.as_ref()).map_or_else(Timestamp::default, |ending| ending.at);
    touched_volumes(view, service, good.map(left_by).unwrap_or_default().get(name), since)
}

pub(in crate::services::berth::projects) fn held_reason(services: &BTreeSet<String>) -> String {
    let names = Vec::from_iter(services.iter().cloned()).join(", ");
    format!("the new version has started on a volume of {names}, and may have migrated its data")
}

fn stand_in(project: &Project, number: i32) -> Option<&Release> {
    project.good().into_iter().find(|release| release.number < number).map(AsRef::as_ref)
}

/// Returns whether a service has returned to its earlier version by itself, so that nothing can hold it back any more.
fn is_rolled_back(service: &Service) -> bool {
    service.verdict().is_some_and(|verdict| matches!(verdict.outcome, Outcome::RolledBack(_)))
}

/// Returns whether the version that a release has deployed has failed, and is not meant to stay.
fn is_lost(service: &Service, deployed: &Deployed) -> bool {
    let has_returned = service.primary().is_some_and(|primary| primary.created_at < deployed.created_at);
    let own = service.records.deployments.back().filter(|record| record.target == deployed.id);
    let has_failed_command = own.is_some_and(|record| {
        record.hooks.iter().any(|run| matches!(run.status, HookStatus::Failed | HookStatus::TimedOut))
    });
    match service.verdict().map(|verdict| &verdict.outcome) {
        Some(Outcome::RolledBack(_) | Outcome::KeptAsOnlyVersion) => true,
        Some(Outcome::KeptBySetting | Outcome::KeptForVolume(_)) => false,
        None => has_returned || has_failed_command,
    }
}

/// Returns the services that a release has deployed or deleted, or from which it may have taken a port or a domain.
fn changed_by(view: &State, key: &Key, failed: &Release, found: &Snapshot) -> BTreeSet<String> {
    let has_taken_over = failed.record.as_ref().is_some_and(|record| !record.fragile.is_empty());
    let due = failed.plan.iter().flat_map(|plan| &plan.due).filter(|_| has_taken_over);
    let is_as_found = |name: &&String| {
        let primary = active(view, key, name).and_then(Service::primary);
        primary.zip(found.get(*name)).is_some_and(|(primary, then)| primary.id == then.deployment)
    };
    // A service that the user has deleted since stays deleted.
    let deployed = failed.deployed.keys().filter(|name| active(view, key, name).is_some());
    deployed.chain(deleted(view, key, failed, found)).chain(due.filter(is_as_found)).cloned().collect()
}

fn deleted<'a>(
    view: &'a State,
    key: &'a Key,
    failed: &'a Release,
    found: &'a Snapshot,
) -> impl Iterator<Item = &'a String> {
    let members: BTreeSet<&String> = failed.members().collect();
    let due = failed.plan.iter().flat_map(|plan| &plan.due);
    due.filter(move |name| {
        !members.contains(name) && found.contains_key(*name) && active(view, key, name).is_none()
    })
}

/// Returns whether another call has given a service a task definition since the release deployed it.
fn is_changed_since(view: &State, key: &Key, failed: &Release, found: &Snapshot, name: &str) -> bool {
    let primary = active(view, key, name).and_then(Service::primary);
    let Some((primary, deployed)) = primary.zip(failed.deployed.get(name)) else { return false };
    primary.created_at > deployed.created_at
        && primary.task_definition != deployed.task_definition
        && found.get(name).is_none_or(|then| then.task_definition != primary.task_definition)
}

fn touched_by(view: &State, key: &Key, project: &Project, failed: &Release) -> BTreeSet<String> {
    let services = failed.deployed.keys().filter_map(|name| view.service(&key.service(name)));
    services.flat_map(|service| touched_in(view, project, failed, service)).collect()
}

fn writers_of<'a>(
    view: &State,
    key: &Key,
    names: impl Iterator<Item = &'a String>,
    volumes: &BTreeSet<String>,
) -> BTreeSet<String> {
    let writes =
        |service: &Service| !written_volumes(view, service, &service.task_definition).is_disjoint(volumes);
    names.filter(|name| active(view, key, name).is_some_and(writes)).cloned().collect()
}

/// Returns the services that a release with `prune` would take for the project's own.
fn members<'a>(view: &'a State, key: &'a Key) -> impl Iterator<Item = String> {
    let is_tagged = |service: &Service| {
        service.spec.tags.iter().any(|tag| tag.key() == PROJECT_TAG && tag.value() == key.name)
    };
    let own = view.services().filter(move |service| service.key.cluster == key.cluster && is_tagged(service));
    own.map(|service| service.key.name.to_string())
}
