//! Finds the images that a region's tasks, services, schedules and rules need, now, later or for a rollback.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::digest::Digest;
use berth_types::core::id::{ClusterName, ServiceKey, TaskDefinitionKey, TaskId};
use berth_types::ecr::{RETENTION_LEVEL, Reference, Repository};
use berth_types::ecs::service::rollout::ServiceRevision;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::Task;
use berth_types::events::RuleKey;

use super::{resolve, targets};
use crate::state::State;

/// Something that needs an image.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImageUser {
    /// A service that runs the image or is about to.
    Service(ServiceKey),
    /// A standalone task that has not stopped.
    Task(ClusterName, TaskId),
    /// A service that can be rolled back to a revision that uses the image.
    Rollback(ServiceKey),
    /// A schedule that runs the image, by group and name.
    Schedule(String, String),
    /// An EventBridge rule that runs the image.
    Rule(RuleKey),
}

/// The services and tasks that need each image of one repository. Those that need an image index also need the images
/// that it lists.
#[derive(Debug, Default)]
pub struct Usage(BTreeMap<Digest, BTreeSet<ImageUser>>);

/// The name and image reference of each of a task definition's containers whose image is in the repository.
type Containers<'a> = Vec<(&'a str, Reference)>;

struct Collector<'a> {
    repository: &'a Repository,
    region: &'a State,
    definitions: BTreeMap<&'a TaskDefinitionKey, Containers<'a>>,
    usage: Usage,
}

/// Returns the name of an image of a service revision that its repository no longer has.
pub fn deleted_image<'a>(revision: &ServiceRevision, region: &'a State) -> Option<&'a str> {
    let containers = &region.task_definition(&revision.task_definition)?.definition.container_definitions;
    containers.iter().find_map(|container| {
        // A cached image can be fetched again.
        let local = resolve(container.image(), region)
            .filter(|it| region.ecr.cache_rule(&it.repository).is_none())?;
        let repository = region.ecr.repositories.get(&local.repository)?;
        let pinned = revision.images.get(container.name()).and_then(|digest| digest.parse::<Digest>().ok());
        let exists = pinned.is_some_and(|digest| repository.images.contains_key(&digest))
            || repository.find(&local.reference).is_some();
        (!exists).then(|| container.image())
    })
}

// === impl Usage ===

impl Usage {
    /// Computes which images of a repository are in use. This scans every task and service revision of the region once.
    pub fn of(repository: &Repository, region: &State) -> Self {
        Self::at_level(repository, region, RETENTION_LEVEL)
    }

    /// Computes the usage by the rules of a feature level, so that old log entries keep their effect.
    pub fn at_level(repository: &Repository, region: &State, level: u32) -> Self {
        let mut collector =
            Collector { repository, region, definitions: BTreeMap::new(), usage: Self::default() };
        for service in region.services().filter(|service| service.status != ServiceStatus::Inactive) {
            collector.service(service);
            if level >= RETENTION_LEVEL {
                collector.recent_revisions(service);
            } else {
                for revision in service.records.revisions.values() {
                    collector.revision(revision, || ImageUser::Rollback(service.key.clone()));
                }
            }
        }
        if level >= RETENTION_LEVEL {
            for (definition, user) in targets::definitions(region) {
                collector.add(definition, |_| None, || user.clone());
            }
        }
        for (key, project) in region.projects.iter().filter(|_| repository.rollback_deployments() > 0) {
            let recent = project.restorable().rev().take(repository.rollback_deployments() + 1);
            for release in recent.chain(project.good().first().copied()) {
                for (name, definition) in &release.definitions {
                    let pinned = |container: &str| release.images.get(name)?.get(container)?.parse().ok();
                    collector.add(definition, pinned, || ImageUser::Rollback(key.service(name)));
                }
                // What the newest release found is what undoing it returns to.
                let is_newest = release.number == project.newest_number();
                let left = release.record.iter().flat_map(|record| &record.left);
                let found = release.record.iter().filter(|_| is_newest).flat_map(|record| &record.found);
                for (name, running) in left.chain(found) {
                    let pinned = |container: &str| running.images.get(container)?.parse().ok();
                    collector
                        .add(&running.task_definition, pinned, || ImageUser::Rollback(key.service(name)));
                }
            }
        }
        for task in region.tasks().filter(|task| !task.is_stopped()) {
            collector.task(task);
        }
        collector.usage
    }

    /// Returns whether any service or task needs the image.
    pub fn needs(&self, digest: &Digest) -> bool {
        self.0.contains_key(digest)
    }

    /// Returns the services and tasks that need an image. A service that runs the image is listed only once, even if it
    /// also needs the image for a rollback.
    pub fn users(&self, digest: &Digest) -> impl Iterator<Item = &ImageUser> {
        self.0.get(digest).into_iter().flat_map(|users| {
            users.iter().filter(
                |user| !matches!(user, ImageUser::Rollback(key) if users.contains(&ImageUser::Service(key.clone()))),
            )
        })
    }
}

// === impl Collector ===

impl<'a> Collector<'a> {
    fn service(&mut self, service: &'a Service) {
        let revisions = &service.records.revisions;
        for deployment in
            service.deployments.iter().chain(service.task_sets.iter().map(|set| &set.deployment))
        {
            let pinned = |name: &str| revisions.get(&deployment.id)?.images.get(name)?.parse().ok();
            self.add(&deployment.task_definition, pinned, || ImageUser::Service(service.key.clone()));
        }
    }

    /// Records the revisions that a service is likely to be rolled back to.
    fn recent_revisions(&mut self, service: &'a Service) {
        let (records, count) = (&service.records, self.repository.rollback_deployments());
        let current = service.primary().map(|primary| primary.id);
        let mut earlier: Vec<_> = records.revisions.values().filter(|it| Some(it.id) != current).collect();
        // A rollback deploys an old revision again, which makes it recent.
        let deployed: BTreeMap<_, _> =
            records.deployments.iter().map(|it| it.target).zip(0_usize..).collect();
        earlier.sort_by_key(|it| (deployed.get(&it.id), it.created_at));
        for revision in earlier.into_iter().rev().take(count) {
            self.revision(revision, || ImageUser::Rollback(service.key.clone()));
        }
        // Failed deployments must not displace the last good one. A deployment in progress may return to it by itself.
        let Some(last_good) = current.and_then(|current| records.last_good(current)) else { return };
        if records.current().is_some() {
            self.revision(last_good, || ImageUser::Service(service.key.clone()));
        } else if count > 0 {
            self.revision(last_good, || ImageUser::Rollback(service.key.clone()));
        }
    }

    fn revision(&mut self, revision: &'a ServiceRevision, user: impl Fn() -> ImageUser) {
        self.add(&revision.task_definition, |name| revision.images.get(name)?.parse().ok(), user);
    }

    fn task(&mut self, task: &'a Task) {
        let pinned = |name: &str| {
            let observed = task.observed.containers.iter().find(|container| container.name == name);
            let running = observed.and_then(|container| container.image_digest.parse().ok());
            running.or_else(|| task.images.as_ref()?.get(name)?.parse().ok())
        };
        let user = || {
            task.service().map_or_else(|| ImageUser::Task(task.cluster.clone(), task.id), ImageUser::Service)
        };
        self.add(&task.definition, pinned, user);
    }

    /// Records that a service or task needs the containers' images. `pinned` returns the digest that a container's tag
    /// was resolved to, if it has been resolved.
    fn add(
        &mut self,
        key: &'a TaskDefinitionKey,
        pinned: impl Fn(&str) -> Option<Digest>,
        user: impl Fn() -> ImageUser,
    ) {
        let (repository, region) = (self.repository, self.region);
        let containers = self.definitions.entry(key).or_insert_with(|| {
            let all =
                region.task_definition(key).into_iter().flat_map(|it| &it.definition.container_definitions);
            all.filter_map(|container| {
                let local =
                    resolve(container.image(), region).filter(|local| local.repository == repository.name)?;
                Some((container.name(), local.reference))
            })
            .collect()
        });
        for (name, reference) in containers.iter() {
            let known = pinned(name).filter(|digest| repository.images.contains_key(digest));
            let named = || repository.find(reference).map(|(digest, _)| digest.clone());
            let mut open: Vec<Digest> = match reference {
                Reference::Tag(_) => known.or_else(named).into_iter().collect(),
                Reference::Digest(_) => known.into_iter().chain(named()).collect(),
            };
            while let Some(digest) = open.pop() {
                let image = repository.images.get(&digest);
                if image.is_some_and(|image| image.gives_up_rollbacks)
                    && matches!(user(), ImageUser::Rollback(_))
                {
                    continue;
                }
                if self.usage.0.entry(digest).or_default().insert(user()) {
                    open.extend(image.into_iter().flat_map(|image| image.manifest.children.keys().cloned()));
                }
            }
        }
    }
}
