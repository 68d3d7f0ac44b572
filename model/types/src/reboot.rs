//! Reboots of hosts, one at a time (docs/design/stopping-tasks.md). Each host's progress is in [`crate::ecs::boot`].

use berth_proto::agent::v1::BootReport;
use serde::{Deserialize, Serialize};

use crate::core::id::InstanceId;
use crate::core::wire::Wire;
use crate::ecs::boot::{LEVEL, LOCK_LEVEL, Phase, Reboot};

pub mod window;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    pub host: InstanceId,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    Report(Wire<BootReport>),
    /// Replaces the host's reboot and its failure. Rejected unless the reboot is in the phase `from`.
    Advance {
        from: Option<Phase>,
        to: Option<Reboot>,
        failure: Option<String>,
    },
}

impl Command {
    pub fn level(&self) -> u32 {
        let has_lock = matches!(&self.action, Action::Report(report) if !report.blocked_by.is_empty());
        if has_lock { LOCK_LEVEL } else { LEVEL }
    }
}
