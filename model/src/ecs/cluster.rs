//! Clusters.

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::id::ClusterName;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// What a cluster may demand of its hosts for tasks of Fargate, beside nothing more than they all have.
pub const SANDBOX: &str = "sandbox";

/// A name that groups services, tasks and container instances.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    /// Its name.
    pub name: ClusterName,
    /// Whether it can be used.
    pub status: ClusterStatus,
    /// When it was made.
    pub created_at: Timestamp,
    /// Settings, configuration, tags and the rest that is only echoed; counters and ARN are empty in it.
    pub spec: Wire<pb::Cluster>,
}

/// Whether a cluster can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterStatus {
    /// In use.
    Active,
    /// Deleted, and still describable.
    Inactive,
}

// === impl Cluster ===

impl Cluster {
    /// Whether tasks of Fargate may only run where they are kept from the kernel of their host.
    pub fn demands_sandboxes(&self) -> bool {
        let isolation = pb::ClusterSettingName::Isolation;
        self.spec.settings.iter().any(|one| one.name() == isolation && one.value() == SANDBOX)
    }
}

// === impl ClusterStatus ===

impl ClusterStatus {
    /// As the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "ACTIVE",
            Self::Inactive => "INACTIVE",
        }
    }
}
