//! Change notifications for watchers of the state. A change identifies the resource that a command modified, never an
//! action to take.

use berth_types::core::id::{ClusterName, InstanceId, ServiceKey, TaskDefinitionKey, TaskId};
use serde::{Deserialize, Serialize};

/// A resource that an applied command modified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A cluster was created, updated or deleted.
    Cluster(ClusterName),
    /// A task definition was registered or deleted, or changed its status.
    TaskDefinition(TaskDefinitionKey),
    /// A service's desired state or one of its deployments changed.
    Service(ServiceKey),
    /// A task was created, updated or deleted.
    Task {
        id: TaskId,
        /// The container instance that the task is placed on.
        instance: InstanceId,
        /// The service that owns the task, if any.
        service: Option<ServiceKey>,
    },
    /// A container instance was registered, updated or deleted.
    Instance {
        id: InstanceId,
        cluster: ClusterName,
        /// Whether the change made more room for tasks on the instance, for example by freeing resources or activating
        /// it. Tasks that did not fit before may fit now.
        offers_more: bool,
    },
    /// The manifest of an instance (the tasks that its agent should run) changed.
    Manifest(InstanceId),
    /// An access key changed.
    AccessKey(String),
    /// A security group changed.
    SecurityGroup(String),
    /// A VPC, one of its resources or the letter assigned to an availability zone changed.
    Vpc,
    /// An alarm or an alarm mute rule changed.
    Alarm(String),
    /// The history that `berth events` shows has new entries.
    History,
    /// A repository or one of its images changed.
    Repository(String),
    /// An Auto Scaling group or one of its machines changed. The name is empty for a machine driver.
    Group(String),
    /// A schedule, a scheduled rule or one of their runs changed.
    Job(berth_types::schedules::JobKey),
    /// GuardDuty's detector, findings, filters or coverage changed.
    GuardDuty,
}
