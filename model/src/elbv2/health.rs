//! Which proxies check a target group, and what their majority has decided.

use core::net::SocketAddrV4;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Tables;
use crate::core::id::TaskId;

/// The feature level from which checkers and verdicts are stored. Below it, every proxy checks every target.
pub const LEVEL: u32 = 17;

/// The health checks of one target group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupHealth {
    /// The ids of the proxies that run them, sorted.
    pub checkers: Vec<String>,
    /// A target without a verdict is in its initial health checks.
    pub verdicts: BTreeMap<SocketAddrV4, Verdict>,
}

/// The decision on one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The task that had the address. The verdict does not apply to another task that gets it later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskId>,
    /// Why it is unhealthy. `None` if it is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

/// A change to the health of one target group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthNote {
    /// The name of the group.
    pub group: String,
    /// Its id.
    pub id: u64,
    /// All of its checkers.
    pub checkers: Vec<String>,
    /// The verdicts that change. `None` removes one.
    pub verdicts: Vec<(SocketAddrV4, Option<Verdict>)>,
}

// === impl GroupHealth ===

impl GroupHealth {
    /// The verdict on a task, or with `None` on a manually registered target.
    pub fn verdict(&self, address: SocketAddrV4, task: Option<TaskId>) -> Option<&Verdict> {
        self.verdicts.get(&address).filter(|verdict| verdict.task == task)
    }
}

// === impl Verdict ===

impl Verdict {
    /// Whether the target gets requests.
    pub const fn is_healthy(&self) -> bool {
        self.failure.is_none()
    }
}

// === impl Tables ===

impl Tables {
    /// The checkers and verdicts of a target group, by its name.
    pub fn health(&self, group: &str) -> Option<&GroupHealth> {
        self.health.get(group).map(AsRef::as_ref)
    }
}
