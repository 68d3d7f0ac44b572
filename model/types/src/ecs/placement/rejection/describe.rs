//! Describes the reasons of a rejection in ECS's wording, and ranks them by how hard they are to resolve.

use super::{InstanceRejection, Reason};
use crate::core::id::InstanceId;
use crate::ec2::network::TASK_ENI;
use crate::ecs::resource::Shortage;
use crate::volume::obstacle::Obstacle;

/// An entry of `failures` in the response to RunTask and StartTask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The instance that rejected the task. `None` if there was no ACTIVE instance.
    pub instance: Option<InstanceId>,
    /// The ECS failure reason, such as `RESOURCE:CPU`.
    pub reason: String,
    /// A human-readable explanation.
    pub detail: String,
}

/// How far an instance is from fitting a task; lower is closer. Fields are compared in order, so their order sets the
/// ranking.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Distance {
    /// The severity of the most severe rejection reason.
    severity: u8,
    /// The number of rejection reasons.
    reasons: usize,
    /// How much of the task's requirements the instance lacks: the missing fraction of each resource, in millionths,
    /// summed over all resources.
    missing_ppm: u64,
    instance: InstanceId,
}

// === impl InstanceRejection ===

impl InstanceRejection {
    /// Returns the API failure for this instance. Its reason is the first rejection reason, and its detail lists them
    /// all.
    pub fn failure(&self) -> Failure {
        let reason = self.reasons.first().map_or("AGENT", Reason::failure_code);
        Failure { instance: Some(self.instance), reason: reason.to_owned(), detail: self.detail() }
    }

    /// Describes all rejection reasons, with the needed and available amounts.
    pub fn detail(&self) -> String {
        let details: Vec<String> = self.reasons.iter().map(Reason::detail).collect();
        details.join("; ")
    }

    pub fn is_active(&self) -> bool {
        !self.reasons.iter().any(|reason| matches!(reason, Reason::NotActive(_)))
    }

    pub fn event_text(&self) -> String {
        let mut texts: Vec<&'static str> = self.reasons.iter().map(Reason::event_text).collect();
        texts.dedup();
        texts.join(" and ")
    }

    pub fn distance(&self) -> Distance {
        Distance {
            severity: self.reasons.iter().map(Reason::severity).max().unwrap_or(0),
            reasons: self.reasons.len(),
            missing_ppm: self.reasons.iter().map(Reason::missing_ppm).sum(),
            instance: self.instance,
        }
    }
}

// === impl Reason ===

impl Reason {
    /// Returns the ECS reason code used in `failures`. Source: ECS API failure reasons.
    pub fn failure_code(&self) -> &'static str {
        match self {
            Self::Missing => "MISSING",
            Self::NotActive(_) => "INACTIVE",
            Self::Disconnected | Self::Impaired(_) => "AGENT",
            Self::Attribute(_) | Self::Architecture { .. } | Self::ImagePlatform { .. } => "ATTRIBUTE",
            Self::MemberOf(_) => "MemberOf placement constraint unsatisfied.",
            Self::DistinctInstance => "DistinctInstance placement constraint unsatisfied.",
            Self::BehindNat | Self::GroupMember(_) => "ATTRIBUTE",
            Self::Quota(excess) => excess.resource.failure_code(),
            Self::Full(_) => "RESOURCE:TASKS",
            Self::Volume(..) => "VOLUME",
            Self::Short(Shortage::Cpu { .. }) => "RESOURCE:CPU",
            Self::Short(Shortage::Memory { .. }) => "RESOURCE:MEMORY",
            Self::Short(Shortage::TcpPort(_)) => "RESOURCE:PORTS",
            Self::Short(Shortage::UdpPort(_)) => "RESOURCE:PORTS_UDP",
            Self::Short(Shortage::Gpu { .. }) => "RESOURCE:GPU",
            Self::Short(Shortage::Disk { .. }) => "RESOURCE:DISK",
            Self::AwaitsDaemon(_) => "AGENT",
        }
    }

    /// Returns a short label for the rejection reason, without the amounts.
    pub fn label(&self) -> String {
        match self {
            Self::Missing => "missing".to_owned(),
            Self::NotActive(status) => status.as_str().to_owned(),
            Self::Disconnected => "agent not connected".to_owned(),
            Self::Impaired(impairment) => impairment.message().to_owned(),
            Self::Attribute(name) if name == TASK_ENI => "no task network".to_owned(),
            Self::Attribute(name) => format!("attribute {name} missing"),
            Self::Architecture { needed, .. } => format!("not {needed}"),
            Self::ImagePlatform { image, has, .. } => format!("image {image} not built for {has}"),
            Self::MemberOf(expression) => format!("memberOf {expression}"),
            Self::DistinctInstance => "distinctInstance".to_owned(),
            Self::BehindNat => "behind NAT".to_owned(),
            Self::GroupMember(_) => "has another member of the service group".to_owned(),
            Self::Quota(excess) => format!("cluster quota on {}", excess.resource.name()),
            Self::Full(_) => "number of tasks".to_owned(),
            Self::Volume(name, obstacle) => obstacle.summary(name),
            Self::Short(Shortage::Cpu { .. }) => "cpu".to_owned(),
            Self::Short(Shortage::Memory { .. }) => "memory".to_owned(),
            Self::Short(Shortage::Gpu { .. }) => "gpu".to_owned(),
            Self::Short(Shortage::Disk { .. }) => "disk".to_owned(),
            Self::Short(Shortage::TcpPort(port)) => format!("port {port} taken"),
            Self::Short(Shortage::UdpPort(port)) => format!("udp port {port} taken"),
            Self::AwaitsDaemon(service) => format!("waits for daemon {service}"),
        }
    }

    fn event_text(&self) -> &'static str {
        match self {
            Self::Missing => "encountered error \"MISSING\"",
            Self::NotActive(_) => "encountered error \"INACTIVE\"",
            Self::Disconnected => "doesn't have the agent connected",
            Self::Impaired(_) => "has the health status IMPAIRED",
            Self::Attribute(_) | Self::Architecture { .. } | Self::ImagePlatform { .. } => {
                "is missing an attribute required by your task"
            }
            Self::MemberOf(_) => "encountered error \"MemberOf placement constraint unsatisfied.\"",
            Self::DistinctInstance => {
                "encountered error \"DistinctInstance placement constraint unsatisfied.\""
            }
            Self::GroupMember(_) => "has another member of the service group",
            Self::BehindNat => "is behind NAT, where load balancers reach only awsvpc tasks",
            Self::Quota(_) => "cannot be used within the cluster's quota",
            Self::Full(_) => "encountered error \"RESOURCE:TASKS\"",
            Self::Volume(..) => "cannot provide a volume required by your task",
            Self::Short(Shortage::Cpu { .. }) => "has insufficient CPU units available",
            Self::Short(Shortage::Memory { .. }) => "has insufficient memory available",
            Self::Short(Shortage::Gpu { .. }) => "has insufficient GPU resource available",
            Self::Short(Shortage::Disk { .. }) => "has insufficient disk available",
            Self::AwaitsDaemon(_) => "is about to start a task of a daemon service",
            Self::Short(Shortage::TcpPort(_) | Shortage::UdpPort(_)) => {
                "is already using a port required by your task"
            }
        }
    }

    /// Describes the rejection reason, with the needed and available amounts.
    pub fn detail(&self) -> String {
        match self {
            Self::Missing => "there is no such container instance".to_owned(),
            Self::Quota(excess) => excess.detail(),
            Self::NotActive(status) => format!("the container instance is {}", status.as_str()),
            Self::Disconnected => "its agent is not connected".to_owned(),
            Self::Impaired(impairment) => format!("it is IMPAIRED: {}", impairment.message()),
            Self::Attribute(name) if name == TASK_ENI => format!(
                "it cannot give a task its own IP address, which network mode awsvpc needs (attribute {name} is \
                 missing). Only one agent on a machine can, as root and with nftables; its log has the cause"
            ),
            Self::Attribute(name) => format!("attribute {name} is missing"),
            Self::MemberOf(expression) => format!("memberOf {expression} is not satisfied"),
            Self::DistinctInstance => "it already has a task of this group".to_owned(),
            Self::GroupMember(name) => format!("it has {name}, which is in the same service group"),
            Self::BehindNat => "it is behind NAT, where load balancers reach only awsvpc tasks".to_owned(),
            Self::Full(tasks) => format!("it has reached its limit of {tasks} tasks"),
            Self::Volume(name, obstacle) => obstacle.detail(name),
            Self::Short(shortage) => shortage.to_string(),
            Self::ImagePlatform { image, built_for, has } => {
                format!("the image {image} is built only for {built_for}, but the instance is {has}")
            }
            Self::Architecture { needed, has } if has.is_empty() => {
                format!("the task requires {needed}, but the instance reports no architecture")
            }
            Self::Architecture { needed, has } => {
                format!("the task requires {needed}, but the instance is {has}")
            }
            Self::AwaitsDaemon(service) => {
                format!("a task of the daemon service {service} starts on it first")
            }
        }
    }

    /// Ranks how hard the rejection reason is to resolve. Reasons that end with time or when a task stops rank lowest.
    /// Next come those that need an operator, and then those that need another host.
    fn severity(&self) -> u8 {
        match self {
            Self::DistinctInstance | Self::Full(_) | Self::Short(_) | Self::AwaitsDaemon(_) => 0,
            Self::Attribute(_)
            | Self::MemberOf(_)
            | Self::Architecture { .. }
            | Self::ImagePlatform { .. } => 1,
            Self::Disconnected | Self::Impaired(_) => 2,
            Self::NotActive(_) | Self::GroupMember(_) | Self::BehindNat => 3,
            Self::Missing => 4,
            // Rank the hosts without the volume last, so that the host with the volume is reported as the closest
            // match, even if that host is unavailable.
            Self::Volume(_, Obstacle::Elsewhere(_)) => 5,
            Self::Volume(..) | Self::Quota(_) => 0,
        }
    }

    fn missing_ppm(&self) -> u64 {
        match self {
            Self::Short(
                Shortage::Cpu { needed, free }
                | Shortage::Memory { needed, free }
                | Shortage::Gpu { needed, free }
                | Shortage::Disk { needed, free },
            ) => u64::from(needed - free.min(needed)) * 1_000_000 / u64::from(*needed).max(1),
            Self::Short(Shortage::TcpPort(_) | Shortage::UdpPort(_)) => 1_000_000,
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
            | Self::Architecture { .. }
            | Self::ImagePlatform { .. }
            | Self::AwaitsDaemon(_)
            | Self::Full(_) => 0,
        }
    }
}
