//! Managed daemons, which run one task on each host of selected capacity providers.
//!
//! A daemon is a DAEMON service under a reserved name (`ServiceName::of_daemon`). That service holds the daemon's
//! tasks, tags, revisions and deployments, and these tables hold the rest. A daemon task definition is a task
//! definition in a reserved family. Neither name is valid in a request, so the service and task definition operations
//! can never reach them.

use std::sync::Arc;
use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::core::id::{DeploymentId, ServiceKey, TaskDefinitionKey};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::ecs::command::ServiceUpdate;
use crate::ecs::placement::{Constraint, PlacementRules};
use crate::ecs::service::Service;
use crate::ecs::service::rollout::ServiceRevision;
use crate::ecs::task_definition::TaskDefinition;

/// The managed daemons of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// The daemons, by the key of their service. An entry is removed together with its service.
    #[serde(default)]
    pub daemons: OrdMap<ServiceKey, Arc<Daemon>>,
}

/// The state of a managed daemon that its underlying DAEMON service does not hold.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Daemon {
    /// The time at which the daemon was last created, updated or deleted.
    pub updated_at: Timestamp,
    /// A hash of the request that created the daemon, used to recognise a retry.
    pub request_hash: String,
    /// The daemon's settings for each revision of its service.
    pub revisions: OrdMap<DeploymentId, Arc<Settings>>,
}

/// The settings of a daemon revision that are not stored in the underlying service revision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// The names of the capacity providers.
    pub providers: Vec<String>,
    /// Whether a host accepts other tasks only while the daemon runs on it.
    pub is_critical: bool,
    /// The revision's deployment configuration, with defaults filled in.
    pub configuration: Wire<pb::DaemonDeploymentConfiguration>,
}

/// A change to the managed daemons of a region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Registers a daemon task definition.
    Register(Box<TaskDefinition>),
    /// Creates a daemon and its service.
    Create(Box<Service>, Daemon),
    /// Starts the deployment of a new revision.
    Update(Box<ServiceUpdate>, Settings),
    /// Stops a daemon's tasks. The daemon is deleted once they have stopped.
    Delete(ServiceKey),
}

/// The placement rules of a daemon's service, which has only `memberOf` constraints.
pub fn placement(spec: &pb::Service) -> PlacementRules {
    let constraints = spec.placement_constraints.iter();
    let constraints = constraints.map(|constraint| Constraint::MemberOf(constraint.expression().to_owned()));
    PlacementRules { constraints: constraints.collect(), strategy: Vec::new() }
}

/// Rolls a daemon's service back to a revision. Unlike the rollback of an ordinary service, this restores every setting
/// except the tags.
pub fn restore(service: &mut Service, revision: &ServiceRevision) {
    let spec = pb::Service { tags: service.spec.tags.clone(), ..revision.spec.to_owned_message() };
    service.placement = placement(&spec);
    service.spec = Wire::new(spec);
}

/// Returns the task definition that a daemon's deployment would roll back to. That definition counts as in use even if
/// it has been deleted.
pub fn rollback_definition(service: &Service) -> Option<&TaskDefinitionKey> {
    let deployment = service.key.name.daemon().and_then(|_| service.records.current())?;
    service.records.last_good(deployment.target).map(|revision| &revision.task_definition)
}

// === impl Tables ===

impl Tables {
    /// Whether there are no daemons.
    pub fn is_empty(&self) -> bool {
        self.daemons.is_empty()
    }

    /// The daemon that owns a service.
    pub fn get(&self, key: &ServiceKey) -> Option<&Daemon> {
        self.daemons.get(key).map(AsRef::as_ref)
    }

    /// The settings of a revision, if the service is a managed daemon.
    pub fn settings(&self, key: &ServiceKey, revision: DeploymentId) -> Option<&Settings> {
        self.get(key)?.revisions.get(&revision).map(AsRef::as_ref)
    }
}

// === impl Settings ===

impl Settings {
    /// Returns the time that a deployment waits after each batch of hosts.
    pub fn bake_time(&self) -> Duration {
        Duration::from_secs(60 * u64::from(self.configuration.bake_time_in_minutes().unsigned_abs()))
    }
}
