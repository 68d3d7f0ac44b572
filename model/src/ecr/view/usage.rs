//! Finds the images that a region's tasks and services need, either now or for a rollback.

use std::collections::{BTreeMap, BTreeSet};

use super::resolve;
use crate::core::digest::Digest;
use crate::core::id::{ClusterName, ServiceKey, TaskDefinitionKey, TaskId};
use crate::ecr::{Reference, Repository};
use crate::ecs::service::{Service, ServiceStatus};
use crate::ecs::task::Task;
use crate::state::State;

/// A service or task that needs an image.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImageUser {
    /// A service that runs the image or is about to.
    Service(ServiceKey),
    /// A standalone task that has not stopped.
    Task(ClusterName, TaskId),
    /// A service that can be rolled back to a revision that uses the image.
    Rollback(ServiceKey),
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

// === impl Usage ===

impl Usage {
    /// Computes which images of a repository are in use. This scans every task and service revision of the region once.
    pub fn of(repository: &Repository, region: &State) -> Self {
        let mut collector =
            Collector { repository, region, definitions: BTreeMap::new(), usage: Self::default() };
        for service in region.services().filter(|service| service.status != ServiceStatus::Inactive) {
            collector.service(service);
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
        for revision in revisions.values() {
            let pinned = |name: &str| revision.images.get(name)?.parse().ok();
            self.add(&revision.task_definition, pinned, || ImageUser::Rollback(service.key.clone()));
        }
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
                if self.usage.0.entry(digest).or_default().insert(user()) {
                    open.extend(image.into_iter().flat_map(|image| image.manifest.children.keys().cloned()));
                }
            }
        }
    }
}
