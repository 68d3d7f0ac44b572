//! Read-only queries on which tasks and services use which persistent volumes.

use std::collections::BTreeSet;
use std::path::Path;

use berth_types::core::id::{ClusterName, InstanceId, ServiceKey};
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::{Facts, TaskDefinitionStatus};
use berth_types::volume::{Claim, Kind, Source, Volume};

use crate::state::State;

pub mod host_name;
pub mod placement;
pub mod writers;

// === impl State ===

impl State {
    /// Returns the persistent volume `name` of a cluster.
    pub fn volume(&self, cluster: &ClusterName, name: &str) -> Option<&Volume> {
        self.volumes.get(&(cluster.clone(), name.to_owned())).map(AsRef::as_ref)
    }

    /// Returns all persistent volumes, ordered by cluster and name.
    pub fn volumes(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.values().map(AsRef::as_ref)
    }

    /// Returns the persistent volumes of a cluster, ordered by name.
    pub fn volumes_in<'a>(&'a self, cluster: &'a ClusterName) -> impl Iterator<Item = &'a Volume> {
        let from = self.volumes.range((cluster.clone(), String::new())..);
        from.map(|(_, volume)| volume.as_ref()).take_while(move |volume| volume.cluster == *cluster)
    }
}

/// Returns the tasks that mount a volume on its host and have not been observed to stop.
pub fn users<'a>(view: &'a State, volume: &'a Volume) -> impl Iterator<Item = (&'a Task, &'a Claim)> {
    let tasks = volume.host.into_iter().flat_map(|host| view.tasks_on(host));
    tasks.filter(|task| !task.is_stopped() && task.cluster == volume.cluster).filter_map(|task| {
        let attachment = task.scheduling.volumes.iter().find(|it| it.claim.name == volume.name)?;
        Some((task.as_ref(), &attachment.claim))
    })
}

/// Returns whether an instance's agent can back up to a repository, and copy a volume in use.
pub fn can_back_up(view: &State, host: InstanceId) -> bool {
    view.instance(host)
        .is_some_and(|instance| instance.attributes.has(berth_types::volume::BACKUP_CAPABILITY))
}

/// Returns whether the volume's tasks have stopped, so that the volume operation may start copying. Tasks on a lost
/// host count as stopped only for a restore to another instance.
pub fn is_ready_to_copy(view: &State, volume: &Volume) -> bool {
    let abandons_host =
        volume.active_operation().is_some_and(|it| it.kind == Kind::Restore && it.from != Some(it.to));
    users(view, volume).all(|(task, _)| abandons_host && !view.is_reachable(task))
}

/// Returns the persistent volumes that a task uses. `facts` holds the requirements and settings derived from its task
/// definition.
///
/// A service keeps using a volume for as long as it mounts the volume's source, with or without the `berth.volume`
/// label. Otherwise a rollback to a revision from before the label would start on an empty copy.
pub fn claims(view: &State, service: Option<&Service>, facts: &Facts) -> Vec<Claim> {
    let mut claims = facts.volumes.clone();
    let Some(service) = service.filter(|service| !view.volumes.is_empty() && !service.is_daemon()) else {
        return claims;
    };
    let Some(definition) = view.task_definition(&service.task_definition) else { return claims };
    for source in definition.definition.volumes.iter().filter_map(Source::of) {
        if claims.iter().all(|claim| claim.source != source) {
            let mut volumes = view.volumes_in(&service.key.cluster);
            let used = volumes.find(|it| it.source == source && it.services.contains(&service.key.name));
            claims.extend(used.and_then(|volume| Claim::of(&definition.definition, &volume.name, &source)));
        }
    }
    claims
}

/// Returns the persistent volumes that a service's current task definition uses.
pub fn claims_of(view: &State, service: &Service) -> Vec<Claim> {
    let definition = view.task_definition(&service.task_definition);
    definition.map(|definition| claims(view, Some(service), &definition.facts)).unwrap_or_default()
}

/// Returns the active services of a cluster that use persistent volumes, each with the volumes that it uses.
pub fn services<'a>(
    view: &'a State,
    cluster: &'a ClusterName,
) -> impl Iterator<Item = (&'a Service, Vec<Claim>)> {
    let active = view.services_in(cluster).filter(|service| service.status == ServiceStatus::Active);
    active
        .map(|service| (service.as_ref(), claims_of(view, service)))
        .filter(|(_, claims)| !claims.is_empty())
}

/// Returns the active services that have mounted a volume and still do, each with its claim.
pub fn mounting_services<'a>(view: &'a State, volume: &Volume) -> impl Iterator<Item = (&'a Service, Claim)> {
    let keys =
        volume.services.iter().map(|name| ServiceKey { cluster: volume.cluster.clone(), name: name.clone() });
    let active = keys.filter_map(|key| view.service(&key)).filter(|it| it.status == ServiceStatus::Active);
    active.filter_map(|service| {
        Some((
            service.as_ref(),
            claims_of(view, service).into_iter().find(|claim| claim.name == volume.name)?,
        ))
    })
}

/// Returns those of [`mounting_services`] that write to the volume.
pub fn writing_services<'a>(view: &'a State, volume: &Volume) -> impl Iterator<Item = &'a Service> {
    mounting_services(view, volume).filter(|(_, claim)| claim.is_writable).map(|(service, _)| service)
}

/// Returns the volumes in `names`, plus all volumes that must be on the same host because a task mounts them together.
///
/// The latest revision of each task definition family counts too, because its service may be about to be created.
pub fn colocated(view: &State, cluster: &ClusterName, mut names: BTreeSet<String>) -> BTreeSet<String> {
    let latest = view.families.keys().filter_map(|family| view.family(family).next_back());
    let latest =
        latest.filter(|it| it.status == TaskDefinitionStatus::Active).map(|it| it.facts.volumes.clone());
    let all = latest.chain(services(view, cluster).map(|(_, claims)| claims));
    let mut sets: Vec<Vec<Claim>> = all.filter(|claims| claims.len() > 1).collect();
    while let Some(at) = sets.iter().position(|set| set.iter().any(|claim| names.contains(&claim.name))) {
        names.extend(sets.swap_remove(at).into_iter().map(|claim| claim.name));
    }
    names
}

/// Returns the volumes of active clusters that are bound to a host without a connected agent.
pub fn unreachable(view: &State) -> impl Iterator<Item = &Volume> {
    view.volumes().filter(|volume| {
        view.active_cluster(&volume.cluster).is_some()
            && volume.host.is_some_and(|id| !view.instance(id).is_some_and(|host| host.has_agent()))
    })
}

/// Returns whether both sources are host paths, and `inner` lies below `outer`.
pub fn encloses(outer: &Source, inner: &Source) -> bool {
    let (Source::Path(outer), Source::Path(inner)) = (outer, inner) else { return false };
    Path::new(inner).parent().is_some_and(|parent| parent.starts_with(outer))
}

/// Returns whether a task mounts `source`, whether or not as a persistent volume.
pub fn mounts(view: &State, task: &Task, source: &Source) -> bool {
    let definition = view.task_definition(&task.definition);
    definition.is_some_and(|definition| Claim::of(&definition.definition, "", source).is_some())
}

/// Returns the host on which any of `tasks` last mounted the given Docker volume or host path, before it became a
/// persistent volume.
///
/// Several Compose projects may mount a Docker volume or host path of the same name. To choose among them, this prefers
/// the task whose task definition family shares the longest prefix with the persistent volume's name.
pub fn earlier_host<'a>(
    view: &State,
    tasks: impl Iterator<Item = &'a Task>,
    claim: &Claim,
) -> Option<InstanceId> {
    let likeness = |task: &Task| {
        task.definition
            .family
            .as_str()
            .bytes()
            .zip(claim.name.bytes())
            .take_while(|(one, other)| one == other)
            .count()
    };
    tasks
        .filter(|task| task.observed.started_at.is_some() && !task.scheduling.had_deleted_volume)
        .filter(|task| mounts(view, task, &claim.source))
        .max_by_key(|task| (likeness(task), !task.is_stopped(), task.observed.started_at))
        .map(|task| task.instance)
}
