//! Why an instance cannot run a task. Services store these reasons.

use serde::{Deserialize, Serialize};

use crate::core::id::{InstanceId, ServiceName};
use crate::core::time::Timestamp;
use crate::ecs::container_instance::InstanceStatus;
use crate::ecs::instance_health::Impairment;
use crate::ecs::resource::Shortage;
use crate::volume::obstacle::Obstacle;

/// Why an instance cannot take a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reason {
    /// There is no such instance.
    Missing,
    /// The persistent volume of this name does not allow it.
    Volume(String, Obstacle),
    /// It is DRAINING.
    NotActive(InstanceStatus),
    /// It was declared lost, or its agent ended.
    Disconnected,
    /// Its container runtime or its proxy hangs.
    Impaired(Impairment),
    /// It lacks an attribute that the task definition requires.
    Attribute(String),
    /// An expression does not hold for it.
    MemberOf(String),
    /// It has a task of the service or group already, and each should have an instance of its own.
    DistinctInstance,
    /// It has as many tasks as an instance may have.
    Full(u32),
    /// Too little is left of a resource.
    Short(Shortage),
    /// Its processor is of another architecture.
    Architecture {
        /// What the task definition asks for.
        needed: String,
        /// What the instance is; empty when it does not say.
        has: String,
    },
    /// It has just come, and a task of this DAEMON service is to start on it first.
    AwaitsDaemon(ServiceName),
}

/// An instance that cannot take a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The instance.
    pub instance: InstanceId,
    /// All that is in the way, in the order of the conditions.
    pub reasons: Vec<Reason>,
}

/// Tasks that found no place, as it is kept with their service: what the instances said, counted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refused {
    /// When they were tried last.
    pub at: Timestamp,
    /// How many found no place.
    pub unplaced: u32,
    /// What was in the way, and on how many instances; the most frequent first. At most
    /// [`crate::ecs::limits::REFUSAL_GROUPS`].
    pub groups: Vec<(String, u32)>,
    /// The instance that came closest, and all that was in the way there.
    pub closest: Option<(InstanceId, String)>,
}

// === impl Reason ===

impl Reason {
    /// The resource that is short, if that is what it is.
    pub fn shortage(&self) -> Option<Shortage> {
        match self {
            Self::Short(shortage) => Some(*shortage),
            Self::Missing
            | Self::NotActive(_)
            | Self::Disconnected
            | Self::Impaired(_)
            | Self::Attribute(_)
            | Self::MemberOf(_)
            | Self::DistinctInstance
            | Self::Volume(..)
            | Self::Full(_)
            | Self::Architecture { .. }
            | Self::AwaitsDaemon(_) => None,
        }
    }
}

// === impl Refused ===

impl Refused {
    /// Whether another refusal says the same, if later.
    pub fn says_the_same(&self, other: &Self) -> bool {
        (self.unplaced, &self.groups, &self.closest) == (other.unplaced, &other.groups, &other.closest)
    }

    /// `5 instances: memory; 2: port 8080 taken`.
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
