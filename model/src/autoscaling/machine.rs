//! The machines of groups. A machine is an EC2 instance; once it has joined, it is also a container instance.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, InstanceId};
use crate::core::time::Timestamp;
use crate::ecs::attribute::Attributes;

/// A machine, from the decision to launch it until its driver reports it gone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// `i-` and 17 hexadecimal digits. It is the EC2 instance id, the host name and the driver's idempotency token.
    pub id: String,
    /// Its group.
    pub group: String,
    /// What it is launched with.
    pub spec: Spec,
    /// When its launch was decided.
    pub created_at: Timestamp,
    /// How far it is.
    pub phase: Phase,
    /// When it entered that phase.
    pub since: Timestamp,
    /// The ids of its join tokens, one for each `create` call.
    pub join_tokens: Vec<String>,
    /// The driver's id of it.
    pub driver_id: Option<String>,
    /// Its address, if the driver reports one.
    pub address: Option<String>,
    /// Its container instance.
    pub instance: Option<InstanceId>,
    /// When it joined.
    pub joined_at: Option<Timestamp>,
    /// Set by `SetInstanceProtection`. See `view::is_protected` for the value in effect.
    pub is_protected: bool,
    /// Why it is being removed. It no longer counts towards the desired capacity.
    pub retirement: Option<Retirement>,
    /// Driver calls that have failed in this phase.
    pub failed_calls: u32,
    /// The earliest time of the next driver call.
    pub retry_at: Option<Timestamp>,
}

/// What a machine is launched with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spec {
    /// The driver.
    pub driver: String,
    /// The cluster that it joins.
    pub cluster: ClusterName,
    /// Its zone.
    pub zone: String,
    /// The instance type, as the template or the group names it.
    pub instance_type: String,
    /// The driver's shape for it.
    pub shape: String,
    /// The AMI id.
    pub image_id: String,
    /// The driver's image for it. Empty if the driver has no images.
    pub image: String,
    /// The id and version number of the launch template, which has its user data.
    pub template: Option<(String, u32)>,
    /// The attributes that its agent registers with, besides its zone.
    pub attributes: Attributes,
    /// The tags from the template and the group.
    pub tags: BTreeMap<String, String>,
}

/// How far a machine is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    /// The driver has not been called.
    Planned,
    /// `create` may have been called.
    Creating,
    /// The driver has created it. Its agent has not registered.
    Running,
    /// It is a container instance.
    Joined,
    /// Its tasks are moving away.
    Draining,
    /// `delete` may have been called.
    Deleting,
}

/// Why a machine is being removed, and since when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retirement {
    /// The kind of reason.
    pub cause: Cause,
    /// The reason, as a sentence.
    pub reason: String,
    /// When it was decided.
    pub at: Timestamp,
}

/// The kinds of reasons to remove a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The group has more machines than it needs.
    ScaleIn,
    /// A caller terminated it or deleted its group.
    Requested,
    /// It is stopped, its host is lost, or a caller marked it unhealthy.
    Unhealthy,
    /// Its driver reports it gone, and its host is lost.
    Gone,
    /// It did not start or join.
    FailedLaunch,
    /// An instance refresh replaces it.
    Refresh,
    /// It is older than `MaxInstanceLifetime`, or in a zone that the group no longer has.
    Outdated,
    /// Its driver announced an interruption or maintenance.
    Notice,
}

// === impl Machine ===

impl Machine {
    /// Whether it counts towards the desired capacity.
    pub fn is_active(&self) -> bool {
        self.retirement.is_none()
    }

    /// Whether it is active and has not joined yet.
    pub fn is_starting(&self) -> bool {
        self.is_active() && self.phase < Phase::Joined
    }

    /// Why it is being removed.
    pub fn cause(&self) -> Option<Cause> {
        self.retirement.as_ref().map(|retirement| retirement.cause)
    }

    /// `LifecycleState`, as the Auto Scaling API spells it.
    pub fn lifecycle_state(&self) -> &'static str {
        match self.phase {
            Phase::Planned | Phase::Creating | Phase::Running if self.is_active() => "Pending",
            Phase::Joined => "InService",
            Phase::Draining => "Terminating:Wait",
            Phase::Planned | Phase::Creating | Phase::Running | Phase::Deleting => "Terminating",
        }
    }

    /// `HealthStatus`: whether it is not being removed for a fault.
    pub fn is_healthy(&self) -> bool {
        !matches!(self.cause(), Some(Cause::Unhealthy | Cause::Gone | Cause::FailedLaunch))
    }
}
