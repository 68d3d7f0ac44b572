//! The machines of groups. A machine is an EC2 instance; once it has joined, it is also a container instance.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, InstanceId};
use crate::core::time::Timestamp;
use crate::ecs::attribute::Attributes;

/// A machine of an Auto Scaling group. The record exists from the decision to launch it until its driver reports it
/// deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// The machine's id: `i-` and 17 hexadecimal digits. It is also the EC2 instance id, the host name and the driver's
    /// idempotency token.
    pub id: String,
    /// The name of the machine's Auto Scaling group.
    pub group: String,
    /// The parameters with which the machine is launched.
    pub spec: Spec,
    /// When the planner decided to launch the machine.
    pub created_at: Timestamp,
    pub phase: Phase,
    /// When the machine entered its current phase.
    pub since: Timestamp,
    /// The ids of the machine's join tokens, one for each `create` call.
    pub join_tokens: Vec<String>,
    /// The id that the driver assigned to the machine, once `create` has succeeded.
    pub driver_id: Option<String>,
    /// The machine's address, if the driver reports one.
    pub address: Option<String>,
    /// The machine's container instance, once it has joined.
    pub instance: Option<InstanceId>,
    /// When the machine joined the cluster, or `None` if it has not.
    pub joined_at: Option<Timestamp>,
    /// Scale-in protection as set by `SetInstanceProtection`. See `view::is_protected` for the effective value.
    pub is_protected: bool,
    /// Set once the machine is marked for removal. From then on it does not count towards the desired capacity.
    pub retirement: Option<Retirement>,
    /// The number of driver calls that have failed in the current phase.
    pub failed_calls: u32,
    /// The earliest time of the next driver call.
    pub retry_at: Option<Timestamp>,
}

/// The parameters with which a machine is launched.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    /// The name of the driver that creates the machine.
    pub driver: String,
    /// The ECS cluster that the machine joins.
    pub cluster: ClusterName,
    pub zone: String,
    /// The instance type, as named in the launch template or the group.
    pub instance_type: String,
    /// The name of the driver's machine type for `instance_type`.
    pub shape: String,
    /// The AMI id.
    pub image_id: String,
    /// The name of the driver's image for `image_id`. Empty if the driver has no images.
    pub image: String,
    /// The id and version number of the launch template, which holds the machine's user data.
    pub template: Option<(String, u32)>,
    /// The attributes that the machine's agent registers, besides its zone.
    pub attributes: Attributes,
    /// The machine's tags, from its launch template and its Auto Scaling group.
    pub tags: BTreeMap<String, String>,
}

/// The lifecycle phase of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The launch is planned, but the driver has not been called yet.
    Planned,
    /// The machine is being created, and the driver's `create` may already have been called.
    Creating,
    /// The driver has created the machine, but its agent has not registered yet.
    Running,
    /// The machine's agent has registered it as a container instance.
    Joined,
    /// The machine's tasks are being moved to other hosts.
    Draining,
    /// The machine is being deleted, and the driver's `delete` may already have been called.
    Deleting,
}

/// Why a machine is being removed, and when it was marked for removal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retirement {
    /// The category of the reason for the removal.
    pub cause: Cause,
    /// A user-facing explanation of why the machine is being removed.
    pub reason: String,
    /// When the machine was marked for removal.
    pub at: Timestamp,
}

/// The category of the reason for removing a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The group has more machines than it needs.
    ScaleIn,
    /// A user terminated the machine or deleted its group.
    Requested,
    /// The machine has stopped, its host is lost, or a user marked it unhealthy.
    Unhealthy,
    /// The driver reports that the machine does not exist, and its host is lost.
    Gone,
    /// The machine failed to start or to join.
    FailedLaunch,
    /// An instance refresh is replacing the machine.
    Refresh,
    /// The machine is older than `MaxInstanceLifetime`, or its zone was removed from the group.
    Outdated,
    /// The driver announced an interruption or maintenance of the machine.
    Notice,
}

// === impl Machine ===

impl Machine {
    /// Returns whether the machine counts towards the desired capacity, which it does until it is marked for removal.
    pub fn is_active(&self) -> bool {
        self.retirement.is_none()
    }

    /// Returns whether the machine has not joined yet and is not marked for removal.
    pub fn is_starting(&self) -> bool {
        self.is_active() && self.phase < Phase::Joined
    }

    /// Returns why the machine is being removed, or `None` if it is active.
    pub fn cause(&self) -> Option<Cause> {
        self.retirement.as_ref().map(|retirement| retirement.cause)
    }

    /// Returns the machine's `LifecycleState`, as the Auto Scaling API spells it.
    pub fn lifecycle_state(&self) -> &'static str {
        match self.phase {
            Phase::Planned | Phase::Creating | Phase::Running if self.is_active() => "Pending",
            Phase::Joined => "InService",
            Phase::Draining => "Terminating:Wait",
            Phase::Planned | Phase::Creating | Phase::Running | Phase::Deleting => "Terminating",
        }
    }

    /// Returns the machine's `HealthStatus`: healthy unless it is being removed because of a fault.
    pub fn is_healthy(&self) -> bool {
        !matches!(self.cause(), Some(Cause::Unhealthy | Cause::Gone | Cause::FailedLaunch))
    }
}
