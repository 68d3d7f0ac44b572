//! The host health that an agent has reported in one session, and the commands that store it.

use std::time::Duration;

use berth_proto::agent::v1::{BootReport, HostHealth, PeerCheck};
use berth_state::command::Command;
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::instance_health::{self, Checks, FailedCheck, Fault, Health};
use tokio::time::Instant;

/// The shortest time between log entries that change only the message of a fault, such as a number in it.
const REWORDING_INTERVAL: Duration = Duration::from_secs(60);

/// After this many heartbeats, an agent that has just started has a result for each of its checks of other hosts.
const STARTING_HEARTBEATS: u32 = 30;

/// An agent's latest report on its host's health.
#[derive(Default)]
pub(super) struct ReportedHealth {
    /// `None` until the agent has had its chance to report.
    latest: Option<(Checks, Vec<Fault>)>,
    faults_proposed_at: Option<Instant>,
    peer_checks: Vec<PeerCheck>,
    heartbeats: u32,
    /// Empty for an agent that sends no such report before its first heartbeat.
    pub(super) boot: Option<BootReport>,
}

// === impl ReportedHealth ===

impl ReportedHealth {
    pub(super) fn set(&mut self, report: &HostHealth) {
        self.latest = Some((Checks::from(report), Fault::all_of(report)));
        self.peer_checks = report.peer_checks.iter().take(FailedCheck::PER_HOST).cloned().collect();
    }

    /// An agent reports failed health checks before its first heartbeat. If it has reported none by then, it is healthy.
    pub(super) fn note_heartbeat(&mut self) {
        self.latest.get_or_insert_default();
        self.boot.get_or_insert_default();
        self.heartbeats = self.heartbeats.saturating_add(1);
    }

    /// Returns the command that stores the failed checks of other hosts, if they have changed.
    pub(super) fn checks_command(
        &self,
        id: InstanceId,
        stored: &Health,
        level: u32,
        now: Timestamp,
    ) -> Option<Command> {
        let is_starting = self.heartbeats < STARTING_HEARTBEATS;
        let failed = FailedCheck::after(&stored.failed_checks, &self.peer_checks, is_starting, now);
        (level >= instance_health::LEVEL && failed != stored.failed_checks)
            .then(|| Command::SetFailedChecks(id, failed))
    }

    /// Returns a command that brings `stored` closer to the report, if one is due and feature `level` allows it.
    pub(super) fn next_command(&mut self, id: InstanceId, stored: &Health, level: u32) -> Option<Command> {
        let (checks, faults) = self.latest.as_ref()?;
        if stored.checks != *checks {
            let command = Command::SetInstanceHealth(id, *checks);
            return (command.level() <= level).then_some(command);
        }

        let faults = Vec::from_iter(faults.iter().filter(|fault| fault.kind.level() <= level).cloned());
        let is_recent = self.faults_proposed_at.is_some_and(|at| at.elapsed() < REWORDING_INTERVAL);
        if stored.faults == faults || (is_recent && stored.has_kinds_of(&faults)) {
            return None;
        }
        self.faults_proposed_at = Some(Instant::now());
        Some(Command::SetInstanceFaults(id, faults))
    }
}

#[cfg(test)]
mod tests {
    use berth_proto::agent::v1::{HostFault, host_fault};
    use berth_types::ecs::instance_health::FaultKind;

    use super::*;

    fn full_disk(message: &str) -> HostHealth {
        let fault = HostFault { kind: host_fault::Kind::Disk.into(), message: message.to_owned() };
        HostHealth { faults: vec![fault], ..HostHealth::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_fault_is_stored_at_once_and_its_new_wording_later() {
        let id = InstanceId::new(1);
        let mut reported = ReportedHealth::default();
        let mut stored = Health::default();
        reported.set(&full_disk("9 MiB left"));
        assert!(reported.next_command(id, &stored, 18).is_none(), "an older controller would stop");
        assert!(matches!(reported.next_command(id, &stored, 19), Some(Command::SetInstanceFaults(..))));
        stored.faults = vec![Fault::new(FaultKind::Disk, "9 MiB left")];

        reported.set(&full_disk("8 MiB left"));
        assert!(reported.next_command(id, &stored, 19).is_none());
        tokio::time::advance(REWORDING_INTERVAL).await;
        assert!(reported.next_command(id, &stored, 19).is_some());

        reported.set(&HostHealth::default());
        assert!(reported.next_command(id, &stored, 19).is_some(), "the end of a fault does not wait");
    }
}
