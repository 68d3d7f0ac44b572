//! What is stored about a host's operating system: its current boot, and the progress of its reboot
//! (docs/design/stopping-tasks.md).

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::agent::v1::BootReport;
use serde::{Deserialize, Serialize};

use crate::core::id::ServiceKey;
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// The feature level of reboots, service groups and ingress.
pub const LEVEL: u32 = 25;
/// The feature level from which a report can name the holder of a lock.
pub const LOCK_LEVEL: u32 = 30;

/// How long a host that went down on purpose is waited for. Its volumes are not recovered from backups before that.
pub const RETURN_TIMEOUT: Duration = Duration::from_secs(15 * 60);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Boot {
    /// Observed state: the agent's latest report.
    pub report: Wire<BootReport>,
    /// When the boot id last changed. Zero for the first one that was reported.
    pub booted_at: Timestamp,
    pub required_since: Option<Timestamp>,
    /// Desired state.
    pub reboot: Option<Reboot>,
    /// When and why the last reboot failed.
    pub failure: Option<(Timestamp, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reboot {
    pub cause: Cause,
    pub phase: Phase,
    /// When the phase began.
    pub since: Timestamp,
    /// When the host's traffic was withdrawn, once it is no longer queued.
    pub withdrawn_at: Timestamp,
    /// The boot that is to end.
    pub boot_id: String,
    /// Whether the host had a proxy before the reboot, and so must have one afterwards.
    pub had_proxy: bool,
    /// The services that were healthy before the reboot, and so must be afterwards.
    pub services: BTreeSet<ServiceKey>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// A request, or the window.
    Planned,
    /// A request that waits for nothing but other reboots.
    Forced,
    /// The host goes down without having asked, and may not come back.
    Shutdown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Phase {
    Queued,
    /// Clients are being sent to other hosts.
    Withdrawing,
    /// Tasks without volumes move.
    Draining,
    /// The remaining tasks stop.
    Stopping,
    /// The host may go down, or is down.
    Rebooting,
    /// The host is back and takes tasks and traffic. The next one waits until that works.
    Starting,
}

// === impl Boot ===

impl Boot {
    pub fn is_unknown(&self) -> bool {
        *self == Self::default()
    }

    pub fn phase(&self) -> Option<Phase> {
        self.reboot.as_ref().map(|reboot| reboot.phase)
    }

    /// Returns whether a reboot has reached `phase`, and the host is not back yet.
    pub fn has_reached(&self, phase: Phase) -> bool {
        self.phase().is_some_and(|current| (phase..=Phase::Rebooting).contains(&current))
    }

    /// Returns what on the host must end before it reboots.
    pub fn lock(&self) -> Option<String> {
        Some(self.report.blocked_by.clone()).filter(|it| !it.is_empty())
    }

    /// Returns whether the controllers have let the host reboot.
    pub fn is_rebooting_as_planned(&self) -> bool {
        self.reboot.as_ref().is_some_and(|it| it.phase == Phase::Rebooting && it.cause != Cause::Shutdown)
    }

    /// Returns for how long after its loss the host is expected to come back by itself.
    pub fn expected_absence(&self) -> Duration {
        if self.report.is_shutting_down || self.has_reached(Phase::Rebooting) {
            RETURN_TIMEOUT
        } else {
            Duration::ZERO
        }
    }
}

// === impl Reboot ===

impl Reboot {
    pub fn queued(boot: &Boot, cause: Cause, now: Timestamp) -> Self {
        Self {
            cause,
            phase: Phase::Queued,
            since: now,
            withdrawn_at: now,
            boot_id: boot.report.boot_id.clone(),
            had_proxy: false,
            services: BTreeSet::new(),
        }
    }
}

// === impl Phase ===

impl Phase {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Queued => "QUEUED",
            Self::Withdrawing => "WITHDRAWING",
            Self::Draining => "DRAINING",
            Self::Stopping => "STOPPING",
            Self::Rebooting => "REBOOTING",
            Self::Starting => "STARTING",
        }
    }
}
