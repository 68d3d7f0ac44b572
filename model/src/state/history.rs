//! What was: things that are over, and lines that tell of them.

use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, InstanceId, Revision, ServiceKey, ServiceName, TaskId};
use crate::core::time::Timestamp;

/// Something that is over and still describable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ended {
    /// A cluster.
    Cluster(ClusterName),
    /// A service.
    Service(ServiceKey),
    /// An instance.
    Instance(InstanceId),
    /// A task.
    Task(TaskId),
}

/// One line of what happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEntry {
    /// Revision at which it happened.
    pub revision: Revision,
    /// When.
    pub at: Timestamp,
    /// In which cluster.
    pub cluster: ClusterName,
    /// Of which service, if of one.
    pub service: Option<ServiceName>,
    /// `cluster`, `service`, `task` or `container-instance`.
    pub kind: String,
    /// Name or id.
    pub id: String,
    /// For people.
    pub message: String,
}
