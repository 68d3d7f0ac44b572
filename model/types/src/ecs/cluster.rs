//! The stored type of ECS clusters.

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::id::ClusterName;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// The value of the cluster setting `berth.isolation` that requires Fargate tasks to run in a sandbox. The other value
/// is `shared`.
pub const SANDBOX: &str = "sandbox";

/// An ECS cluster: a named group of services, tasks and container instances.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    pub name: ClusterName,
    pub status: ClusterStatus,
    pub created_at: Timestamp,
    /// The settings, configuration, tags and other fields that are returned as given. The message's counters and ARN
    /// are left empty.
    pub spec: Wire<pb::Cluster>,
}

/// The lifecycle status of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterStatus {
    /// The cluster can be used.
    Active,
    /// The cluster was deleted, but can still be described.
    Inactive,
}

// === impl Cluster ===

impl Cluster {
    /// Returns whether Fargate tasks may run only on hosts that sandbox them from the host's kernel.
    pub fn requires_sandbox(&self) -> bool {
        let isolation = pb::ClusterSettingName::Isolation;
        self.spec.settings.iter().any(|one| one.name() == isolation && one.value() == SANDBOX)
    }
}

// === impl ClusterStatus ===

impl ClusterStatus {
    /// Returns the status as the ECS API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "ACTIVE",
            Self::Inactive => "INACTIVE",
        }
    }
}
