//! What was decided about a task when it was placed.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::core::id::TaskId;
use crate::core::time::Timestamp;
use crate::ec2::network::Interface;
use crate::ecs::placement::{Decision, PlacementRules};
use crate::volume::Attachment;

/// What the placer was asked for a task, and what it chose besides the instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scheduling {
    /// Constraints and strategies of the call; those of a service's task are its service's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Arc<PlacementRules>>,
    /// The task that it takes the place of, which stays until this one is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<TaskId>,
    /// The GPUs that its containers have to themselves, in the order of the containers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpu_ids: Vec<String>,
    /// Why it was placed where it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decision: Option<Arc<Decision>>,
    /// How it may wait for a place, if it may.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<Queueing>,
    /// Its persistent volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Attachment>,
    /// It may run only while its host holds a lease.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_fenced: bool,
    /// Its place in a VPC. None for an ordinary task of the default VPC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<Arc<Interface>>,
}

/// How a task waits for a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queueing {
    /// Those of a higher one come first.
    pub priority: i32,
    /// When it is given up; never when there is none.
    pub deadline: Option<Timestamp>,
    /// Since when instances are kept free for it, because others have been passing it.
    #[serde(default)]
    pub claimed_at: Option<Timestamp>,
}

// === impl Scheduling ===

impl Scheduling {
    /// Whether the task must have exited before its replacement starts.
    pub fn is_exclusive(&self) -> bool {
        self.is_fenced || self.volumes.iter().any(|attachment| attachment.claim.is_writable)
    }
}
