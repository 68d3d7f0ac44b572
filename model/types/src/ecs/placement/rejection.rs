//! The reasons why an instance cannot run a task. Services store these reasons.

use serde::{Deserialize, Serialize};

use crate::core::id::{InstanceId, ServiceName};
use crate::core::time::Timestamp;
use crate::ecs::container_instance::InstanceStatus;
use crate::ecs::instance_health::Impairment;
use crate::ecs::quota::QuotaExcess;
use crate::ecs::resource::Shortage;
use crate::volume::obstacle::Obstacle;

mod describe;

pub use describe::{Distance, Failure};

/// A reason why an instance cannot run a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reason {
    /// The instance does not exist.
    Missing,
    /// The persistent volume with this name prevents the placement.
    Volume(String, Obstacle),
    /// The instance is not ACTIVE, for example because it is DRAINING.
    NotActive(InstanceStatus),
    /// The instance was declared lost, or its agent has shut down.
    Disconnected,
    /// The instance's container runtime or proxy is unresponsive.
    Impaired(Impairment),
    /// The instance lacks an attribute that the task definition requires.
    Attribute(String),
    /// The instance does not match this `memberOf` expression.
    MemberOf(String),
    /// The instance already has a task of the service or group, which the `distinctInstance` constraint forbids.
    DistinctInstance,
    /// The instance already has the maximum number of tasks.
    Full(u32),
    /// The instance has too little left of a resource.
    Short(Shortage),
    /// The instance has a different CPU architecture than the task needs.
    Architecture {
        /// The architecture that the task definition requires.
        needed: String,
        /// The instance's architecture. Empty if the instance does not report one.
        has: String,
    },
    /// The instance has just joined, and a task of this DAEMON service must start on it first.
    AwaitsDaemon(ServiceName),
    /// An image in the built-in registry is not built for the instance's CPU architecture.
    ImagePlatform {
        /// The image's repository.
        image: String,
        /// The image's architectures, as text.
        built_for: String,
        /// The instance's architecture.
        has: String,
    },
    /// The task would be a load balancer's target at the address of a host that is behind NAT.
    BehindNat,
    /// The task would exceed its cluster's quota, on any instance.
    Quota(QuotaExcess),
    /// The instance has a task or a volume of this other member of the service's group.
    GroupMember(ServiceName),
}

/// An instance, and the reasons why it cannot run a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceRejection {
    pub instance: InstanceId,
    /// Every reason that prevents the placement, in the order in which the conditions are checked.
    pub reasons: Vec<Reason>,
}

/// The summary of a failed placement that is stored with the service: the instances' reasons, grouped and counted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementFailure {
    /// The time of the latest placement attempt.
    pub at: Timestamp,
    /// The number of tasks that could not be placed.
    pub unplaced: u32,
    /// Each reason with the number of instances that it excluded, most frequent first. At most
    /// [`crate::ecs::limits::REJECTION_GROUPS`].
    pub groups: Vec<(String, u32)>,
    /// The instance that came closest to fitting the task, and a description of all the reasons why it was rejected.
    pub closest: Option<(InstanceId, String)>,
}

// === impl Reason ===

impl Reason {
    /// Returns the resource shortage if that is the reason, otherwise `None`.
    pub fn shortage(&self) -> Option<Shortage> {
        match self {
            Self::Short(shortage) => Some(*shortage),
            Self::Missing
            | Self::NotActive(_)
            | Self::Disconnected
            | Self::Impaired(_)
            | Self::Attribute(_)
            | Self::MemberOf(_)
            | Self::BehindNat
            | Self::GroupMember(_)
            | Self::Quota(_)
            | Self::DistinctInstance
            | Self::Volume(..)
            | Self::Full(_)
            | Self::Architecture { .. }
            | Self::ImagePlatform { .. }
            | Self::AwaitsDaemon(_) => None,
        }
    }
}

// === impl PlacementFailure ===

impl PlacementFailure {
    /// Returns whether two summaries of placement failures are equal apart from their timestamps.
    pub fn eq_ignoring_time(&self, other: &Self) -> bool {
        (self.unplaced, &self.groups, &self.closest) == (other.unplaced, &other.groups, &other.closest)
    }

    /// Formats grouped reasons, such as `5 instances: memory; 2: port 8080 taken`.
    pub fn text(groups: &[(String, u32)]) -> String {
        let mut text = String::new();
        for (place, (reason, instances)) in groups.iter().enumerate() {
            let unit = match (place, instances) {
                (0, 1) => " instance",
                (0, _) => " instances",
                _ => "",
            };
            let join = if place == 0 { "" } else { "; " };
            text.push_str(&format!("{join}{instances}{unit}: {reason}"));
        }
        text
    }
}
