//! The resources that clients can watch (docs/design/api.md).

use berth_proto::admin::v1::ResourceEvent;

use crate::condition::Resource;
use crate::core::id::{ClusterName, InstanceId, Region, ServiceKey, TaskId};

pub mod limits;

/// Where resources are in the state of a region. Each key but `Deployments` stands for at most one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Task(TaskId),
    Service(ServiceKey),
    Deployments(ServiceKey),
    Host(InstanceId),
    Condition(String),
}

/// What decides whether a watcher gets a resource.
#[derive(Clone, Debug, PartialEq)]
pub struct Subject {
    pub region: Option<Region>,
    pub cluster: Option<ClusterName>,
    pub service: Option<ServiceKey>,
    pub resource: Resource,
}

/// The events of one kind in one revision.
pub type Events = Vec<(Subject, ResourceEvent)>;
