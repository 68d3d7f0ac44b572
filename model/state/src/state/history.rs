//! Records of the past: resources that have ended, and the entries of the event history.

use berth_types::core::id::{ClusterName, InstanceId, Revision, ServiceKey, ServiceName, TaskId};
use berth_types::core::time::Timestamp;
use serde::{Deserialize, Serialize};

/// A resource that was deleted or has stopped, but that the API can still describe.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EndedResource {
    Cluster(ClusterName),
    Service(ServiceKey),
    Instance(InstanceId),
    Task(TaskId),
}

/// One event in the history of a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// The state revision at which the event happened.
    pub revision: Revision,
    pub at: Timestamp,
    pub cluster: ClusterName,
    /// The service that the event concerns, if any.
    pub service: Option<ServiceName>,
    /// The type of the affected resource, such as `cluster`, `service`, `task`, `container-instance` or `volume`.
    pub kind: String,
    /// The name or id of the affected resource.
    pub id: String,
    /// A human-readable description of the event.
    pub message: String,
}
