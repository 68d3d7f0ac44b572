//! What is stored to tell a host's machine from a copy of it, and its disk from an older one (docs/design/agents.md).

use core::net::Ipv4Addr;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::core::id::InstanceId;
use crate::core::time::Timestamp;
use crate::volume::Rollback;

pub const LEVEL: u32 = 30;

/// A copy that has not tried to connect for this long is taken to be off.
pub const COPY_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Rises with every change. Challenges are numbered by it.
    pub version: u64,
    /// The boot that acts for the host. Empty if its agent is too old to say.
    pub boot_id: String,
    /// The `version` at which that boot was admitted. Earlier challenges are void.
    pub admitted: u64,
    /// A value that the counter on the host's disk is known to have reached.
    pub counter: u64,
    /// The latest request for a sign of life, and the latest one that the host has answered.
    pub challenge: u64,
    pub answered: u64,
    pub challenged_at: Timestamp,
    pub address: Option<Ipv4Addr>,
    /// The address before that one, and when it changed.
    pub former_address: Option<(Ipv4Addr, Timestamp)>,
    /// The machines that are refused, by boot id.
    pub copies: BTreeMap<String, RefusedCopy>,
    /// The counter of the disk that the latest rollback has replaced, or 0.
    pub replaced_counter: u64,
    pub rolled_back_at: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedCopy {
    pub address: Option<Ipv4Addr>,
    pub seen_at: Timestamp,
    /// Whether it is the original, whose place an older disk took while it was away.
    pub has_replaced_disk: bool,
}

/// Replaces a host's identity, provided that the stored one is the version before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub host: InstanceId,
    pub identity: Identity,
    /// Also marks the host's volumes.
    pub rollback: Option<Rollback>,
}

// === impl Identity ===

impl Identity {
    pub fn is_unknown(&self) -> bool {
        self.version == 0
    }

    /// Returns whether a boot other than this one acts for the host.
    pub fn excludes(&self, boot_id: &str) -> bool {
        !self.boot_id.is_empty() && self.boot_id != boot_id
    }
}

// === impl RefusedCopy ===

impl RefusedCopy {
    pub fn is_running(&self, now: Timestamp) -> bool {
        now.since(self.seen_at).max(self.seen_at.since(now)) < COPY_TIMEOUT
    }
}
