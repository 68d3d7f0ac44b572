//! What hosts find when they check each other, and what the leader concludes from all evidence on a host
//! (docs/design/host-failures.md).

use std::collections::BTreeSet;

use berth_proto::agent::v1::PeerCheck;
use serde::{Deserialize, Serialize};

use super::{Fault, FaultKind};
use crate::core::id::ServiceKey;
use crate::core::time::Timestamp;
use crate::ec2::network::Block;

/// The lowest feature level at which failed checks and verdicts are stored.
pub const LEVEL: u32 = 30;

/// The lowest feature level at which a verdict has exceptions.
pub const EXCEPTIONS_LEVEL: u32 = 36;

/// The leader's conclusion about a host. The default is a host that is well.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The faults that the checks between hosts show.
    pub faults: Vec<Fault>,
    pub withdrawal: Withdrawal,
    /// The services that are treated unlike the others, because of where their peers run. If the host's tasks are
    /// withdrawn, theirs keep their requests. Otherwise, requests avoid only theirs.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub exceptions: BTreeSet<ServiceKey>,
}

/// The traffic that goes around a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Withdrawal {
    #[default]
    None,
    /// Clients are sent to the proxies of other hosts.
    Ingress,
    /// Requests also avoid the host's tasks, where their service has others.
    Tasks,
}

/// A check of another host that keeps failing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedCheck {
    /// The other host's block of the task network.
    pub peer: Block,
    /// The public port, or `None` for the path of tasks.
    pub port: Option<u16>,
    pub message: String,
    pub has_passed: bool,
    /// For a public port, whether another one of that host answers.
    pub is_peer_alive: bool,
    pub since: Timestamp,
}

// === impl Verdict ===

impl Verdict {
    pub fn new(faults: Vec<Fault>, withdrawal: Withdrawal) -> Self {
        Self { faults, withdrawal, exceptions: BTreeSet::new() }
    }

    pub fn is_well(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether requests avoid the service's tasks on the host, where it has others.
    pub fn avoids(&self, service: &ServiceKey) -> bool {
        (self.withdrawal == Withdrawal::Tasks) != self.exceptions.contains(service)
    }

    /// Returns whether the host cannot do the work of some services, or of all.
    pub fn avoids_any(&self) -> bool {
        self.withdrawal == Withdrawal::Tasks || !self.exceptions.is_empty()
    }

    pub fn level(&self) -> u32 {
        if self.exceptions.is_empty() { LEVEL } else { EXCEPTIONS_LEVEL }
    }
}

// === impl FailedCheck ===

impl FailedCheck {
    /// More than any agent makes. Further checks in a report are ignored.
    pub const PER_HOST: usize = 32;

    pub fn key(&self) -> (Block, Option<u16>) {
        (self.peer, self.port)
    }

    /// Returns the failed checks after an agent's report. An agent forgets its results when it restarts, so `stored`
    /// remembers that a check has passed before. While the agent `is_starting`, it also supplies missing results.
    pub fn after(stored: &[Self], report: &[PeerCheck], is_starting: bool, now: Timestamp) -> Vec<Self> {
        let mut failed = if is_starting { stored.to_vec() } else { Vec::new() };
        let has_open_port = |block: &str| {
            report.iter().any(|check| check.block == block && check.port != 0 && check.failure.is_empty())
        };
        for check in report.iter().take(Self::PER_HOST) {
            let (Ok(peer), Ok(port)) = (check.block.parse(), u16::try_from(check.port)) else { continue };
            let port = Some(port).filter(|port| *port != 0);
            failed.retain(|it| it.key() != (peer, port));
            let known = stored.iter().find(|it| it.key() == (peer, port));
            let has_passed = check.has_passed || known.is_some_and(|it| it.has_passed);
            // A public port that was never open to other hosts is probably meant to be closed to them.
            if !check.failure.is_empty() && (has_passed || port.is_none()) {
                let message = Fault::new(FaultKind::Network, &check.failure).message;
                let since = known.map_or(now, |it| it.since);
                let is_peer_alive =
                    if port.is_some() { has_open_port(&check.block) } else { check.is_peer_alive };
                failed.push(Self { peer, port, message, has_passed, is_peer_alive, since });
            }
        }
        failed.sort_by_key(Self::key);
        failed.truncate(Self::PER_HOST);
        failed
    }
}
