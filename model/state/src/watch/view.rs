//! Finds the watched resources of a state, and those that may differ between two states.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::admin::v1::ResourceKind as Kind;
use berth_types::condition::{Record, Resource};
use berth_types::core::diff::changes;
use berth_types::core::id::{ClusterName, ServiceKey, TaskId};
use berth_types::watch::{Key, Subject};

use crate::state::{Installation, State};

/// Returns whether [`candidates`] can find anything. It runs for every log entry, so it compares the tables by address.
pub fn may_differ(before: &Installation, after: &Installation) -> bool {
    let is_same = |(old, new): (&State, &State)| {
        old.tasks.ptr_eq(&new.tasks)
            && old.services.ptr_eq(&new.services)
            && old.instances.ptr_eq(&new.instances)
            && old.task_definitions.ptr_eq(&new.task_definitions)
            && old.autoscaling.lifetimes.ptr_eq(&new.autoscaling.lifetimes)
            && !affects_all_services(old, new)
    };
    !before.conditions.records.ptr_eq(&after.conditions.records)
        || before.every_region().count() != after.every_region().count()
        || !before.every_region().zip(after.every_region()).all(is_same)
}

/// Returns all keys of a kind in a region.
pub fn keys(kind: Kind, whole: &Installation, region: &State) -> Vec<Key> {
    let services = || region.services.keys().cloned();
    match kind {
        Kind::Task => region.tasks.keys().copied().map(Key::Task).collect(),
        Kind::Service => services().map(Key::Service).collect(),
        Kind::Deployment => services().map(Key::Deployments).collect(),
        Kind::Host => region.instances.keys().copied().map(Key::Host).collect(),
        Kind::Condition => {
            whole.conditions.records.iter().map(|(id, _)| Key::Condition(id.clone())).collect()
        }
        Kind::Unspecified => Vec::new(),
    }
}

/// Returns the keys of a kind whose descriptions may differ. A description also shows other resources: a service counts its
/// tasks, and a task says whether its host is connected.
pub fn candidates(
    kind: Kind,
    (before, old): (&Installation, &State),
    (after, new): (&Installation, &State),
) -> BTreeSet<Key> {
    match kind {
        Kind::Task => tasks(old, new).into_iter().map(Key::Task).collect(),
        Kind::Service => services(old, new).into_iter().map(Key::Service).collect(),
        Kind::Deployment => services(old, new).into_iter().map(Key::Deployments).collect(),
        Kind::Host => {
            let of_tasks =
                changes(&old.tasks, &new.tasks).flat_map(|(_, old, new)| old.into_iter().chain(new));
            let own = changes(&old.instances, &new.instances).map(|(id, ..)| *id);
            own.chain(of_tasks.map(|task| task.instance)).map(Key::Host).collect()
        }
        Kind::Condition => changes(&before.conditions.records, &after.conditions.records)
            .map(|(id, ..)| Key::Condition(id.clone()))
            .collect(),
        Kind::Unspecified => BTreeSet::new(),
    }
}

/// Returns `None` if the key names nothing that watchers of the region get.
pub fn subject(key: &Key, whole: &Installation, region: &State) -> Option<Subject> {
    let resource = match key {
        Key::Task(id) => Resource::Task(region.task(*id)?.cluster.clone(), *id),
        Key::Service(key) | Key::Deployments(key) => {
            region.service(key).filter(|_| key.name.daemon().is_none())?;
            Resource::Service(key.clone())
        }
        Key::Host(id) => Resource::Host(region.instance(*id)?.cluster.clone(), *id),
        Key::Condition(id) => {
            let holds = |it: &&Record| it.ended_at.is_none() && it.region.as_ref() == region.region();
            whole.conditions.records.get(id).filter(holds)?.details.as_ref()?.resource.clone()
        }
    };
    let (cluster, service): (Option<&ClusterName>, _) = match (&resource, key) {
        (Resource::Service(key), _) => (Some(&key.cluster), Some(key.clone())),
        (Resource::Task(cluster, _), Key::Task(id)) => (Some(cluster), region.task(*id)?.service()),
        (Resource::Task(cluster, _) | Resource::Host(cluster, _) | Resource::Volume(cluster, _), _) => {
            (Some(cluster), None)
        }
        _ => (None, None),
    };
    Some(Subject { region: region.region().cloned(), cluster: cluster.cloned(), service, resource })
}

fn tasks(old: &State, new: &State) -> BTreeSet<TaskId> {
    let mut found: BTreeSet<TaskId> = changes(&old.tasks, &new.tasks).map(|(id, ..)| *id).collect();
    let mut hosts = BTreeSet::new();
    for (id, old, new) in changes(&old.instances, &new.instances) {
        let [old, new] = [old, new]
            .map(|host| host.map(|it| (it.connected, it.connected_at, &it.attributes, &it.cluster)));
        hosts.extend((old != new).then_some(*id));
    }
    let deleted = changes(&old.task_definitions, &new.task_definitions).filter(|(.., new)| new.is_none());
    let deleted: BTreeSet<_> = deleted.map(|(key, ..)| key).collect();
    // Stopped tasks show their host and their definition too, so this looks at all tasks.
    if !hosts.is_empty() || !deleted.is_empty() {
        found.extend(
            new.tasks()
                .filter(|it| hosts.contains(&it.instance) || deleted.contains(&it.definition))
                .map(|it| it.id),
        );
    }
    found
}

fn services(old: &State, new: &State) -> BTreeSet<ServiceKey> {
    let mut found: BTreeSet<ServiceKey> =
        changes(&old.services, &new.services).map(|(key, ..)| key.clone()).collect();
    found
        .extend(changes(&old.autoscaling.lifetimes, &new.autoscaling.lifetimes).map(|(key, ..)| key.clone()));
    found.extend(
        tasks(old, new)
            .into_iter()
            .flat_map(|id| [old.task(id), new.task(id)])
            .filter_map(|task| task?.service()),
    );
    if affects_all_services(old, new) {
        found.extend(new.services.keys().cloned());
    }
    found
}

/// Services show parts of these tables, which seldom change.
fn affects_all_services(old: &State, new: &State) -> bool {
    let (before, after) = (&old.codedeploy.deployments, &new.codedeploy.deployments);
    // A short vector is stored inline, so its copies have different addresses.
    let is_same = before.ptr_eq(after) || before.iter().map(Arc::as_ptr).eq(after.iter().map(Arc::as_ptr));
    !is_same || !old.gateways.routes.ptr_eq(&new.gateways.routes)
}
