//! Container instances: hosts that run tasks.

// Import the address type from `core::net`, which contains no I/O.
use core::net::Ipv4Addr;

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::id::{ClusterName, InstanceId, Revision};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;
use crate::ec2::network;
use crate::ecs::attribute::{AVAILABILITY_ZONE, Attributes};
use crate::ecs::boot::{Boot, Phase};
use crate::ecs::identity::Identity;
use crate::ecs::instance_health::{Health, Withdrawal};
use crate::ecs::resource::{Capacity, Requirements};

/// A container instance: the ECS record of a host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ContainerInstance {
    /// The id, which the instance's agent chooses.
    pub id: InstanceId,
    pub cluster: ClusterName,
    /// Desired state, set by operators: whether the instance may get tasks.
    pub status: InstanceStatus,
    /// Observed state: `false` from the moment the leader declares the instance lost until it returns. An instance that
    /// has only missed some heartbeats is still connected.
    pub connected: bool,
    /// When `connected` last changed.
    pub connected_at: Timestamp,
    /// The resources that the agent registered.
    pub capacity: Capacity,
    /// The resources reserved by the instance's tasks: the sum of their `held`, maintained by `apply`.
    pub held: Requirements,
    /// The attributes that the agent registered.
    pub attributes: Attributes,
    /// The attributes that operators set with `PutAttributes`. They override the agent's.
    pub custom_attributes: Attributes,
    /// The fields that the API returns unchanged, such as the versions, the host name (as `ec2InstanceId`) and the
    /// tags.
    pub spec: Wire<pb::ContainerInstance>,
    /// The time of the instance's first registration.
    pub registered_at: Timestamp,
    /// The state revision at which the agent's manifest, the set of tasks that it should run, last changed.
    pub manifest_generation: Revision,
    /// The number of tasks on the instance whose last status is RUNNING.
    pub running_count: u32,
    /// The number of tasks on the instance that have not reached RUNNING yet.
    pub pending_count: u32,
    /// Incremented on every change.
    pub version: u64,
    /// The drain's options and start time, while the instance is DRAINING.
    #[serde(default)]
    pub drain: Option<Drain>,
    /// The instance's settings in the task network. `None` if it cannot give tasks their own IP addresses.
    #[serde(default)]
    pub network: Option<network::InstanceNetwork>,
    /// The address at which other hosts reach this host, if its agent reports one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
    /// The time at which the agent shut down gracefully, if it has not returned since. The instance's tasks keep
    /// running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_ended_at: Option<Timestamp>,
    /// Observed state: the health of the instance's container runtime and proxy.
    #[serde(default, skip_serializing_if = "Health::is_initial")]
    pub health: Health,
    #[serde(default, skip_serializing_if = "Boot::is_unknown")]
    pub boot: Box<Boot>,
    #[serde(default, skip_serializing_if = "Identity::is_unknown")]
    pub identity: Box<Identity>,
}

/// The options and starting point of an instance's drain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// The time at which the drain began.
    pub started_at: Timestamp,
    /// The time at which any remaining service tasks are stopped, regardless of their deployment configuration. `None`
    /// means no deadline.
    pub deadline: Option<Timestamp>,
    /// Whether standalone tasks are also stopped at the deadline.
    pub stop_standalone: bool,
    /// The number of tasks on the instance when the drain began.
    pub tasks: u32,
}

/// The status of a container instance, which decides whether it may get tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum InstanceStatus {
    /// The instance may get new tasks.
    Active,
    /// The instance gets no new tasks, and its service tasks are replaced on other instances.
    Draining,
    /// The instance was deregistered.
    Inactive,
}

// === impl InstanceStatus ===

impl InstanceStatus {
    /// Returns the status as the ECS API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "ACTIVE",
            Self::Draining => "DRAINING",
            Self::Inactive => "INACTIVE",
        }
    }
}

// === impl ContainerInstance ===

/// Lets [`crate::core::diff`] skip unchanged values by their address.
impl Eq for ContainerInstance {}

impl ContainerInstance {
    /// Returns whether the instance's agent gives tasks IP addresses, but is too old to isolate VPCs.
    pub fn predates_vpcs(&self) -> bool {
        self.network.is_some() && !self.has_attribute(crate::ec2::network::VPC_CAPABILITY)
    }

    /// Returns whether the agent or an operator has set this attribute.
    pub fn has_attribute(&self, name: &str) -> bool {
        self.custom_attributes.has(name) || self.attributes.has(name)
    }

    /// Returns an attribute's value. An operator's custom attribute overrides the agent's.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        if self.custom_attributes.has(name) {
            self.custom_attributes.value(name)
        } else {
            self.attributes.value(name)
        }
    }

    /// Returns the instance's availability zone, or an empty string if it has none.
    pub fn zone(&self) -> &str {
        self.attribute(AVAILABILITY_ZONE).unwrap_or_default()
    }

    /// Returns whether the instance has a live agent: one that has neither shut down nor been declared lost.
    pub fn has_agent(&self) -> bool {
        self.connected && self.agent_ended_at.is_none()
    }

    /// Returns whether the instance has a live agent that also sends its heartbeats.
    pub fn is_heard(&self) -> bool {
        self.has_agent() && !self.health.is_silent
    }

    pub fn host_name(&self) -> &str {
        self.spec.ec2_instance_id()
    }

    /// Returns the status that placement obeys. A reboot drains a host without changing `status`, which is the
    /// operator's.
    pub fn placement_status(&self) -> InstanceStatus {
        if self.status == InstanceStatus::Active && self.boot.has_reached(Phase::Draining) {
            return InstanceStatus::Draining;
        }
        self.status
    }

    /// Returns whether clients should be sent to the proxies of other hosts.
    pub fn is_withdrawn(&self) -> bool {
        self.is_leaving() || self.health.verdict.withdrawal >= Withdrawal::Ingress
    }

    /// Returns whether requests should go to the tasks of other hosts.
    pub fn are_tasks_withdrawn(&self) -> bool {
        self.health.verdict.withdrawal == Withdrawal::Tasks
    }

    /// Returns whether the host is draining, or is being taken through a reboot.
    pub fn is_leaving(&self) -> bool {
        self.status == InstanceStatus::Draining || self.boot.has_reached(Phase::Withdrawing)
    }

    /// Returns whether new tasks may be placed on the instance: it is ACTIVE, is heard and is not impaired.
    /// Whether a fault of its network or of its starts keeps a task away depends on the task and on the other instances.
    pub fn takes_tasks(&self) -> bool {
        self.placement_status() == InstanceStatus::Active
            && self.is_heard()
            && self.health.impairment().is_none()
    }
}
