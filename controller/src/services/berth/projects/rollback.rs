//! Chooses what a rollback returns to, from what the project's releases have recorded. [`undo`] has the automatic rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::admin::v1::ProjectContent;
use berth_proto::convention::copy_of;
use berth_proto::ecs::v1 as ecs;
use berth_release::rollback::{self, Definition, Earlier, Target};
use berth_release::{Desired, content};
use berth_state::project::view::running::{has_completed, have_moved, left_by};
use berth_state::project::view::{active, images, is_good};
use berth_state::volume::view::claims_of;
use berth_types::core::error::ApiError;
use berth_types::core::id::DeploymentId;
use berth_types::ecs::task_definition::TaskDefinitionStatus;
use berth_types::project::{RECORD_LEVEL, Release, Rollback, Running, Snapshot, Status};
use berth_types::volume::Claim;
use berth_validation::volume::replacement;

use super::record::Opened;

mod caveats;
pub(super) mod undo;

/// A rollback that has not been submitted yet.
pub(super) struct Proposal {
    pub(super) desired: Desired,
    /// What it leaves alone or does not know.
    pub(super) notes: Vec<String>,
}

/// Tells jobs from servers. A rollback neither runs nor deletes a job, because a job's work is in the data.
struct Jobs<'a> {
    opened: &'a Opened<'a>,
    migrations: BTreeSet<&'a str>,
    one_shots: BTreeSet<&'a str>,
    /// The deployments that were seen to have completed, and those that a later release found running.
    completed: BTreeSet<DeploymentId>,
    outlasting: BTreeSet<DeploymentId>,
}

/// Returns the releases that a rollback without a number may choose, best first.
pub(super) fn candidates<'a>(opened: &'a Opened<'_>) -> Vec<&'a Arc<Release>> {
    let mut releases = opened.project.good();
    releases.sort_by_key(|release| (!is_good(opened.view, &opened.key, release), -release.number));
    releases
}

/// Returns the rollback to what ran after `target`.
pub(super) fn to(opened: &Opened<'_>, target: &Release) -> Result<Proposal, ApiError> {
    let earlier = opened.content(target)?;
    let current = opened.settings_before(i32::MAX)?;
    let jobs = Jobs::new(opened, [&earlier, &current]);
    let number = target.number;
    let mut notes = caveats::of_release(opened, target);
    // Stacks return by their templates.
    let mut returning = if target.stacks.is_empty() { left_by(target) } else { Snapshot::new() };
    let added_jobs = jobs.current().filter(|name| !returning.contains_key(*name));
    let mut kept: BTreeSet<String> = added_jobs.map(str::to_owned).collect();
    for (name, then) in &returning {
        if jobs.is_job(name, then) {
            kept.insert(name.clone());
        } else if jobs.may_be_job(name, then) {
            kept.insert(name.clone());
            notes.push(format!(
                "Service {name} is not created again, because it may be a job that has run already."
            ));
        } else if then.has_failed {
            kept.insert(name.clone());
            notes.push(format!(
                "Service {name} stays as it is, because its version after release {number} had failed."
            ));
        } else if is_doubtful(opened, target, name, then) {
            kept.insert(name.clone());
            notes.push(format!(
                "Service {name} stays as it is, because it is unknown what it ran after release {number}."
            ));
        }
    }
    returning.retain(|name, _| !kept.contains(name));
    notes.extend(returning.iter().flat_map(|(name, then)| caveats::of_service(opened, target, name, then)));
    let target = Target { services: describe(opened, &returning, target.record.is_some())?, kept };
    let content = rollback::content(earlier, &current, &target);
    for name in content.other_services.iter().filter(|name| returning.contains_key(*name)) {
        let now = active(opened.view, &opened.key, name).map(|service| &service.task_definition);
        if now != Some(&returning[name].task_definition) {
            notes.push(format!("Service {name} stays as it is, because no release has deployed it."));
        }
    }
    Ok(Proposal { desired: desired(opened, content), notes })
}

/// Returns the desired state of a rollback with the revisions that it returns to. They are looked up when the rollback is
/// planned, because a revision may be deregistered while the rollback waits for its turn.
pub(super) fn pinned(
    opened: &Opened<'_>,
    desired: &Desired,
    rollback: &Rollback,
) -> Result<Desired, ApiError> {
    let (mut snapshot, is_recorded) = match rollback.after_failure_of {
        Some(failed) => undo::found_by(&opened.project, failed),
        None => {
            let target = opened.project.release(rollback.to);
            let snapshot = target.map(|target| left_by(target)).unwrap_or_default();
            (snapshot, target.is_some_and(|target| target.record.is_some()))
        }
    };
    let names: BTreeSet<String> =
        content::services(desired).into_iter().map(|service| service.name).collect();
    snapshot.retain(|name, _| names.contains(name));
    for (name, then) in &snapshot {
        check_volumes(opened, name, then, &desired.options.replace_volumes)?;
    }
    let mut pinned = desired.clone();
    rollback::pin(&mut pinned, &describe(opened, &snapshot, is_recorded)?);
    Ok(pinned)
}

fn desired(opened: &Opened<'_>, content: ProjectContent) -> Desired {
    Desired {
        name: opened.key.name.clone(),
        options: rollback::options(&content),
        content,
        ..Default::default()
    }
}

/// A release without a record took the services that it left out from the release before it, even from one that had failed.
fn is_doubtful(opened: &Opened<'_>, target: &Release, name: &str, then: &Running) -> bool {
    let has_failed_with_it = |release: &Arc<Release>| {
        release.has(Status::Failed)
            && release
                .deployed
                .get(name)
                .is_some_and(|deployed| deployed.task_definition == then.task_definition)
    };
    target.record.is_none()
        && target.members().all(|member| member != name)
        && !target.images.contains_key(name)
        && opened
            .project
            .releases
            .iter()
            .filter(|release| release.number < target.number)
            .any(has_failed_with_it)
}

/// Fails if a service would return without its data.
fn check_volumes(
    opened: &Opened<'_>,
    name: &str,
    then: &Running,
    replaced: &[String],
) -> Result<(), ApiError> {
    let Opened { view, key, .. } = opened;
    let Some(definition) = view.task_definition(&then.task_definition) else { return Ok(()) };
    let service = active(view, key, name);
    // The model would see only a copy of a deregistered revision, and take it for a new version that drops a volume on purpose.
    if let Some(Err(refusal)) = service.map(|service| replacement::check(service, definition, replaced, view))
    {
        let message = format!("{} `berth rollback` also takes `--replace-volume`.", refusal.message);
        return Err(ApiError::invalid(message));
    }
    // To the model, a deleted volume is just like one that a service has never had.
    let mounted = service.map(|service| claims_of(view, service)).unwrap_or_default();
    let is_gone = |claim: &Claim| {
        claim.is_writable
            && !replaced.contains(&claim.name)
            && mounted.iter().all(|current| current.name != claim.name)
            && view.volume(&key.cluster, &claim.name).is_none_or(|volume| !volume.has_data)
    };
    match definition.facts.volumes.iter().find(|claim| is_gone(claim)) {
        None => Ok(()),
        Some(Claim { name: volume, .. }) => Err(ApiError::invalid(format!(
            "Service {name} had its data in volume {volume}, which has been deleted. Restore that volume, or add \
             `--replace-volume {volume}` to start on empty storage."
        ))),
    }
}

fn describe(
    opened: &Opened<'_>,
    snapshot: &Snapshot,
    is_recorded: bool,
) -> Result<BTreeMap<String, Earlier>, ApiError> {
    let mut described = BTreeMap::new();
    for (name, then) in snapshot {
        let earlier = Earlier {
            definition: definition(opened, name, then)?,
            images: then.images.clone(),
            desired_count: then.desired_count.try_into().ok().filter(|count| *count > 0),
            domains: is_recorded.then(|| then.domains.clone()),
        };
        described.insert(name.clone(), earlier);
    }
    Ok(described)
}

fn definition(opened: &Opened<'_>, name: &str, then: &Running) -> Result<Definition, ApiError> {
    let key = &then.task_definition;
    let stored = opened.view.task_definition(key).ok_or_else(|| {
        ApiError::invalid(format!(
            "Service {name} ran the task definition {key}, which has been deleted. Deploy the project from its files."
        ))
    })?;
    let service = active(opened.view, &opened.key, name);
    let has_moved = service.and_then(images).is_some_and(|now| have_moved(&then.images, now));
    let needs_digests_in_names = has_moved && opened.level() < RECORD_LEVEL;
    let is_express = opened.key.name.starts_with("service/");
    if is_express || (stored.status == TaskDefinitionStatus::Active && !needs_digests_in_names) {
        return Ok(Definition::Registered(opened.view.scope().task_definition(key)));
    }
    let task_definition = Some(stored.definition.to_owned_message());
    Ok(Definition::Copy(Box::new(copy_of(ecs::DescribeTaskDefinitionResponse {
        task_definition,
        tags: Vec::new(),
    }))))
}

// === impl Jobs ===

impl<'a> Jobs<'a> {
    fn new(opened: &'a Opened<'a>, contents: [&'a ProjectContent; 2]) -> Self {
        let mut jobs = Self {
            opened,
            migrations: BTreeSet::new(),
            one_shots: BTreeSet::new(),
            completed: BTreeSet::new(),
            outlasting: BTreeSet::new(),
        };
        for (migrations, one_shots) in contents.map(content::jobs) {
            jobs.migrations.extend(migrations);
            jobs.one_shots.extend(one_shots);
        }
        for release in &opened.project.releases {
            let completed = release.recorded().filter(|(_, running)| running.has_completed);
            jobs.completed.extend(completed.map(|(_, running)| running.deployment));
            let found = release.record.iter().flat_map(|record| record.found.values());
            jobs.outlasting.extend(found.map(|running| running.deployment));
        }
        jobs
    }

    /// Returns the services that are jobs now.
    fn current(&self) -> impl Iterator<Item = &'a str> {
        let finished = self.one_shots.iter().filter(|name| {
            let service = active(self.opened.view, &self.opened.key, name);
            service.is_some_and(|service| {
                service.desired_count == 0 || service.primary().is_some_and(has_completed)
            })
        });
        self.migrations.iter().chain(finished).copied()
    }

    fn is_job(&self, name: &str, then: &Running) -> bool {
        let primary = active(self.opened.view, &self.opened.key, name).and_then(|service| service.primary());
        let has_completed_since = primary.is_some_and(|primary| {
            has_completed(primary) && (primary.id == then.deployment || !self.is_recorded(name, then))
        });
        let has_exited = self.completed.contains(&then.deployment)
            || has_completed_since
            || (self.is_recorded(name, then) && then.desired_count == 0);
        self.migrations.contains(name) || (self.one_shots.contains(name) && has_exited)
    }

    /// A deleted service that was allowed to exit may have done so since.
    fn may_be_job(&self, name: &str, then: &Running) -> bool {
        self.one_shots.contains(name)
            && active(self.opened.view, &self.opened.key, name).is_none()
            && !self.outlasting.contains(&then.deployment)
    }

    fn is_recorded(&self, name: &str, then: &Running) -> bool {
        let mut records = self.opened.project.releases.iter().filter_map(|release| release.record.as_ref());
        records.any(|record| {
            [&record.found, &record.left].iter().any(|snapshot| snapshot.get(name) == Some(then))
        })
    }
}
