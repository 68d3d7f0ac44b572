//! Stored target health: the proxies that check each target group, and their majority verdict on each target.

use core::net::{SocketAddr, SocketAddrV4, SocketAddrV6};
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Tables, TargetGroup};
use crate::core::id::TaskId;

/// The feature level from which health checkers and their verdicts are stored. Below it, every proxy checks every
/// target.
pub const LEVEL: u32 = 17;

/// The health check state of one target group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupHealth {
    /// The ids of the proxies that run the group's health checks, sorted.
    pub checkers: Vec<String>,
    /// The majority health check results, keyed by target address. A target without an entry is still in its initial
    /// health checks.
    pub verdicts: BTreeMap<SocketAddrV4, Verdict>,
    /// The results of IPv6 targets. They are separate, because the stored form of an address does not name its family.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub verdicts_v6: BTreeMap<SocketAddrV6, Verdict>,
}

/// The health checkers' majority decision on whether one target is healthy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The task that had the target's address at the time of the health check. The result does not apply to another
    /// task that gets the address later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskId>,
    /// The reason why the target is unhealthy, or `None` if it is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

/// A change to the health of one target group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthUpdate {
    /// The name of the target group.
    pub group: String,
    /// The id of the target group, which distinguishes it from a deleted group with the same name.
    pub id: u64,
    /// The complete list of the proxies that health-check the target group.
    pub checkers: Vec<String>,
    /// The changed health check results, by target address. `None` removes a target's result.
    pub verdicts: Vec<(SocketAddrV4, Option<Verdict>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verdicts_v6: Vec<(SocketAddrV6, Option<Verdict>)>,
}

// === impl GroupHealth ===

impl GroupHealth {
    /// Returns the majority health check result for the target at `address`. `task` is the target's task, or `None` for
    /// a manually registered target.
    pub fn verdict(&self, address: SocketAddr, task: Option<TaskId>) -> Option<&Verdict> {
        self.at(address).filter(|verdict| verdict.task == task)
    }

    /// Returns the result for an address, whichever task it was made for.
    pub fn at(&self, address: SocketAddr) -> Option<&Verdict> {
        match address {
            SocketAddr::V4(address) => self.verdicts.get(&address),
            SocketAddr::V6(address) => self.verdicts_v6.get(&address),
        }
    }

    pub fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let ipv6 = self.verdicts_v6.keys().copied().map(SocketAddr::V6);
        self.verdicts.keys().copied().map(SocketAddr::V4).chain(ipv6)
    }
}

// === impl HealthUpdate ===

impl HealthUpdate {
    pub fn new(group: &TargetGroup, checkers: &[String], changes: &[(SocketAddr, Option<Verdict>)]) -> Self {
        let (mut verdicts, mut verdicts_v6) = (Vec::new(), Vec::new());
        for (address, verdict) in changes {
            match address {
                SocketAddr::V4(address) => verdicts.push((*address, verdict.clone())),
                SocketAddr::V6(address) => verdicts_v6.push((*address, verdict.clone())),
            }
        }
        Self { group: group.name.clone(), id: group.id, checkers: checkers.to_vec(), verdicts, verdicts_v6 }
    }
}

// === impl Verdict ===

impl Verdict {
    /// Returns whether the target passes its health checks, and so receives requests.
    pub const fn is_healthy(&self) -> bool {
        self.failure.is_none()
    }
}

// === impl Tables ===

impl Tables {
    /// Returns the health checkers and verdicts of the named target group.
    pub fn health(&self, group: &str) -> Option<&GroupHealth> {
        self.health.get(group).map(AsRef::as_ref)
    }
}
