//! Queries on projects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_types::core::id::{ClusterName, TaskDefinitionKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::project::limits::EMPTY_RETENTION;
use berth_types::project::{Key, Project, Release};

use crate::state::State;
use crate::volume::view::claims;

/// Finds a project by its name, or else by that of its service, Copilot application or Compose project.
pub fn find<'a>(view: &'a State, cluster: &ClusterName, name: &str) -> Option<(&'a Key, &'a Arc<Project>)> {
    let key = |name: String| Key { cluster: cluster.clone(), name };
    let named = ["", "service/", "copilot/"]
        .into_iter()
        .find_map(|kind| view.projects.get_key_value(&key(format!("{kind}{name}"))));
    named.or_else(|| {
        let mut all = view
            .projects
            .range(key(String::new())..)
            .take_while(|(key, _)| !name.is_empty() && key.cluster == *cluster);
        all.find(|(_, project)| project.releases.last().is_some_and(|it| it.compose_project == name))
    })
}

pub fn active<'a>(view: &'a State, key: &Key, service: &str) -> Option<&'a Service> {
    view.service(&key.service(service)).filter(|it| it.status == ServiceStatus::Active).map(AsRef::as_ref)
}

/// Returns whether nothing is left of a project, not even a service that was deleted recently.
pub fn is_abandoned(view: &State, key: &Key, project: &Project, now: Timestamp) -> bool {
    project.releases.iter().rev().all(|release| {
        release.ending.as_ref().is_some_and(|it| now.since(it.at) >= EMPTY_RETENTION)
            && release
                .members()
                .chain(release.definitions.keys())
                .all(|name| view.service(&key.service(name)).is_none())
            && release.stacks.iter().all(|name| !view.stacks.stacks.contains_key(name))
    })
}

/// Returns the digest that the primary deployment has pinned for each container.
pub fn images(service: &Service) -> Option<&BTreeMap<String, String>> {
    Some(&service.records.revisions.get(&service.primary()?.id)?.images).filter(|it| !it.is_empty())
}

/// Returns the digests of a release for those containers whose tag has been deployed with another digest since.
pub fn moved_images(view: &State, release: &Release, service: &Service) -> Option<BTreeMap<String, String>> {
    let tag = |definition: &TaskDefinitionKey, container: &str| {
        let containers = &view.task_definition(definition)?.definition.container_definitions;
        containers.iter().find(|it| it.name() == container)?.image().split('@').next()
    };
    let name = service.key.name.as_str();
    let (mut then, now, definition) =
        (release.images.get(name)?.clone(), images(service)?, release.definitions.get(name)?);
    then.retain(|container, digest| {
        now.get(container).is_some_and(|it| it != digest)
            && tag(definition, container) == tag(&service.task_definition, container)
    });
    Some(then)
}

/// Returns the volumes on which a service may have started another version than that of `good`. That version may have migrated
/// the data, so it is not rolled back unasked.
pub fn touched_volumes(view: &State, good: &Release, service: &Service) -> BTreeSet<String> {
    let own = good.definitions.get(service.key.name.as_str());
    let has_moved = moved_images(view, good, service).is_some_and(|it| !it.is_empty());
    let ended_at = good.ending.as_ref().map_or(good.created_at, |it| it.at);
    // A task on a lost host may have started without a report.
    let started = view
        .tasks_of(&service.key)
        .filter(|task| task.observed.has_run() || !(task.is_stopped() || task.scheduling.is_standby));
    let of_tasks =
        started.filter(|task| task.created_at >= ended_at || !task.is_stopped()).map(|task| &task.definition);
    // Stopped tasks are forgotten sooner than deployments, and a release command has the volumes too.
    let deployments = service.records.deployments.iter().filter(|it| it.created_at >= ended_at);
    let of_deployments = deployments.filter_map(|record| {
        let revision = service.records.revisions.get(&record.target)?;
        (!revision.images.is_empty() || record.hooks.iter().any(|it| it.task.is_some()))
            .then_some(&revision.task_definition)
    });
    let others = of_tasks.chain(of_deployments).filter(|it| has_moved || Some(*it) != own);
    others.flat_map(|definition| written_volumes(view, service, definition)).collect()
}

pub fn written_volumes(view: &State, service: &Service, definition: &TaskDefinitionKey) -> BTreeSet<String> {
    let all =
        view.task_definition(definition).into_iter().flat_map(|it| claims(view, Some(service), &it.facts));
    all.filter(|it| it.is_writable).map(|it| it.name).collect()
}

/// Returns whether a task definition writes to one of `volumes`, also if its service no longer exists.
pub fn writes_to(view: &State, definition: &TaskDefinitionKey, volumes: &BTreeSet<String>) -> bool {
    let mut all = view.task_definition(definition).into_iter().flat_map(|it| claims(view, None, &it.facts));
    all.any(|it| it.is_writable && volumes.contains(&it.name))
}
