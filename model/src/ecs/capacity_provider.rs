//! Capacity providers: where a cluster's instances come from.

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::id::ClusterName;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// The providers that every account has and nobody makes.
pub const BUILT_IN: [&str; 2] = ["FARGATE", SPOT];

/// That of tasks which an owner of hosts may interrupt.
pub const SPOT: &str = "FARGATE_SPOT";

/// One that somebody made. It is kept and shown; nothing scales by it yet, so whatever would need it to is refused.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CapacityProvider {
    /// Its name, unique in the account.
    pub name: String,
    /// The cluster that it belongs to; only one of managed instances has one.
    pub cluster: Option<ClusterName>,
    /// When it was made.
    pub created_at: Timestamp,
    /// What was asked for, with tags; ARN, name, cluster and status are empty in it.
    pub spec: Wire<pb::CapacityProvider>,
}
