//! Queries on managed daemons: resolves their ARNs, and counts the hosts that they run on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_types::core::arn::resource_part;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, DeploymentId, Family, ServiceKey, ServiceName, TaskDefinitionKey};
use berth_types::ecs::capacity_provider::ATTRIBUTE;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::DesiredStatus;
use berth_types::ecs::task_definition::{TaskDefinition, TaskDefinitionStatus};

use super::name::{self, DefinitionReference};
use crate::state::State;

/// The host counts of one daemon revision within one capacity provider.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HostCounts {
    /// The number of hosts on which the revision's task is running.
    pub running: u32,
    /// The number of hosts on which the revision's task is stopping.
    pub draining: u32,
    /// The number of hosts on which no task of the daemon is running. Counted only for the daemon's primary revision.
    pub without_daemon: u32,
}

/// Returns the key of the service that a daemon's ARN refers to, whether or not the service exists.
pub fn key(arn: &str, view: &State) -> Option<ServiceKey> {
    let (cluster, daemon) = path("daemon", arn, view)?.split_once('/')?;
    key_of(cluster, daemon)
}

/// Parses the ARN of a `daemon-deployment` or `daemon-revision` into the key of the daemon's service and the id of the
/// deployment or revision.
pub fn parse_child_arn<'a>(kind: &str, arn: &'a str, view: &State) -> Option<(ServiceKey, &'a str)> {
    let (cluster, rest) = path(kind, arn, view)?.split_once('/')?;
    let (daemon, id) = rest.split_once('/')?;
    Some((key_of(cluster, daemon)?, id))
}

/// Returns the key of a daemon's service, or `None` if the cluster name or the daemon name is invalid.
pub fn key_of(cluster: &str, daemon: &str) -> Option<ServiceKey> {
    (name::is_name(cluster) && name::is_name(daemon))
        .then(|| ServiceKey { cluster: ClusterName::new(cluster), name: ServiceName::of_daemon(daemon) })
}

/// Returns the service of a daemon that is ACTIVE or being deleted.
pub fn service<'a>(key: &ServiceKey, view: &'a State) -> Option<&'a Service> {
    view.service(key).map(AsRef::as_ref).filter(|service| service.status != ServiceStatus::Inactive)
}

/// Returns the services of a cluster's daemons that are ACTIVE or being deleted, ordered by name.
pub fn services_in<'a>(cluster: &'a ClusterName, view: &'a State) -> impl Iterator<Item = &'a Service> {
    let keys = view.daemons().daemons.keys().filter(move |key| key.cluster == *cluster);
    keys.filter_map(|key| service(key, view))
}

/// Parses `family`, `family:revision` or the ARN of a daemon task definition.
pub fn definition_reference(reference: &str, view: &State) -> Result<DefinitionReference, ApiError> {
    name::check_scope(reference, view)?;
    let malformed = || {
        let expected = "a family, family:revision or the ARN of a daemon task definition";
        ApiError::client(format!("Invalid daemon task definition: {reference:?} is not {expected}."))
    };
    let text = resource_part("daemon-task-definition", reference).map_err(|_| malformed())?;
    Ok(match name::definition_reference(text, view).map_err(|_| malformed())? {
        DefinitionReference::Latest(family) => {
            DefinitionReference::Latest(Family::of_daemon(family.as_str()))
        }
        DefinitionReference::Exactly(TaskDefinitionKey { family, revision }) => {
            let family = Family::of_daemon(family.as_str());
            DefinitionReference::Exactly(TaskDefinitionKey { family, revision })
        }
    })
}

/// Resolves a reference to a daemon task definition. A family alone resolves to its latest ACTIVE revision.
pub fn definition<'a>(reference: &DefinitionReference, view: &'a State) -> Option<&'a Arc<TaskDefinition>> {
    match reference {
        DefinitionReference::Exactly(key) => view.task_definition(key),
        DefinitionReference::Latest(family) => {
            view.family(family).rev().find(|definition| definition.status == TaskDefinitionStatus::Active)
        }
    }
}

/// Returns the host counts for each capacity provider of a daemon revision, in the order in which the revision lists
/// the providers.
pub fn host_counts<'a>(
    service: &Service,
    revision: DeploymentId,
    view: &'a State,
) -> Vec<(&'a str, HostCounts)> {
    let Some(settings) = view.daemons().settings(&service.key, revision) else { return Vec::new() };
    let mut counts: BTreeMap<&str, HostCounts> = BTreeMap::new();
    let mut covered = BTreeSet::new();
    for task in view.tasks_of(&service.key).filter(|task| !task.is_stopped() && view.is_reachable(task)) {
        let is_running = task.is_running();
        covered.extend(is_running.then_some(task.instance));
        let provider = view.instance(task.instance).and_then(|instance| instance.attribute(ATTRIBUTE));
        if let Some(provider) = provider.filter(|_| task.deployment() == Some(revision)) {
            let hosts = counts.entry(provider).or_default();
            hosts.running += u32::from(is_running);
            hosts.draining += u32::from(task.desired == DesiredStatus::Stopped);
        }
    }
    if service.status == ServiceStatus::Active && service.primary().is_some_and(|it| it.id == revision) {
        let active = view.instances_in(&service.key.cluster).filter(|it| it.status == InstanceStatus::Active);
        let uncovered = active.filter(|instance| !covered.contains(&instance.id));
        for provider in uncovered.filter_map(|instance| instance.attribute(ATTRIBUTE)) {
            counts.entry(provider).or_default().without_daemon += 1;
        }
    }
    let providers = settings.providers.iter().map(String::as_str);
    providers.map(|provider| (provider, counts.get(provider).copied().unwrap_or_default())).collect()
}

/// Returns the part of an ARN after the resource type `kind`, or `None` if the ARN has another type, region or account.
fn path<'a>(kind: &str, arn: &'a str, view: &State) -> Option<&'a str> {
    resource_part(kind, arn).ok().filter(|_| arn.starts_with("arn:") && view.scope().check(arn).is_ok())
}
