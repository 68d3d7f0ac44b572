//! Turns all evidence on the hosts of a region into one verdict for each (docs/design/host-failures.md).
//!
//! * A path is broken if both of its ends say so. One end is given up: the one with more broken paths, or else the one
//!   whose loss costs less.
//! * If the end that is given up runs what the other needs, traffic goes around both ([`detours`]).
//! * A public port is closed if every host that checks it says so. A side port withdraws no host, and neither do ports
//!   that are closed on all hosts.
//! * A check that has never passed withdraws nothing.
//! * No further host is withdrawn while most hosts of its cluster look ill, and the last one never is.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_state::command::Command;
use berth_state::ingress::view::ports::{self, ClosedPort};
use berth_state::state::State;
use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::instance_health::{EXCEPTIONS_LEVEL, Fault, FaultKind, Verdict, Withdrawal};

use self::paths::Paths;
use crate::Plan;

mod detours;
mod paths;

/// The hosts' reports of one fault arrive within this time, and so do their reports of its end.
const REPORTS_ARRIVE_WITHIN: Duration = Duration::from_secs(3);

/// Keeps a command far below the size of a log entry. Each exception counts as a verdict, and the next plan has the
/// other verdicts.
const VERDICTS_PER_COMMAND: usize = 200;

/// Returns whether there is anything to judge.
pub fn has_evidence(view: &State) -> bool {
    let mut all = view.instances().map(|host| &host.health);
    all.any(|it| it.is_impaired() || !it.failed_checks.is_empty() || !it.verdict.is_well())
}

/// `silent` has the hosts that miss their heartbeats, and have not been declared lost yet. A lost host keeps its
/// last verdict. `level` is the installation's feature level.
pub fn plan(view: &State, silent: &BTreeMap<InstanceId, Duration>, level: u32, now: Timestamp) -> Plan {
    let evidence = Evidence { view, silent, now };
    let (paths, mut closed_ports) = (Paths::judge(&evidence), evidence.closed_ports());
    let mut clusters: BTreeMap<&ClusterName, Vec<(&ContainerInstance, Verdict)>> = BTreeMap::new();
    for host in view.instances().filter(|host| host.connected) {
        let verdict = with_own_faults(host, paths.verdict(host.id), closed_ports.remove(&host.id));
        clusters.entry(&host.cluster).or_default().push((host, verdict));
    }
    clusters.values_mut().for_each(|hosts| limit_withdrawals(hosts));
    let mut all = Vec::from_iter(clusters.into_values().flatten());
    if level >= EXCEPTIONS_LEVEL {
        detours::add(&evidence, &paths, &mut all);
    }
    let mut plan = Plan::default();
    let mut verdicts = Vec::new();
    let mut size = 0;
    for (host, verdict) in all.into_iter().filter(|(host, new)| host.health.verdict != *new) {
        if size >= VERDICTS_PER_COMMAND {
            break;
        }
        size += 1 + verdict.exceptions.len();
        plan.notes.push(format!("the verdict on host {} is {verdict:?}", host.host_name()));
        verdicts.push((host.id, verdict));
    }
    plan.commands.extend((!verdicts.is_empty()).then_some(Command::SetVerdicts(verdicts)));
    plan
}

struct Evidence<'a> {
    view: &'a State,
    silent: &'a BTreeMap<InstanceId, Duration>,
    now: Timestamp,
}

// === impl Evidence ===

impl Evidence<'_> {
    /// Returns whether failed checks of a host can mean anything else than that it is down, or has just been.
    fn is_up(&self, host: &ContainerInstance) -> bool {
        host.has_agent()
            && !self.silent.contains_key(&host.id)
            && !host.boot.report.is_shutting_down
            && self.has_passed(REPORTS_ARRIVE_WITHIN, host.connected_at)
    }

    /// Returns whether `period` has passed. A `since` that far in the future counts too, because it was recorded by a
    /// wrong clock, and must not delay a verdict.
    fn has_passed(&self, period: Duration, since: Timestamp) -> bool {
        self.now.since(since).max(since.since(self.now)) >= period
    }

    fn closed_ports(&self) -> BTreeMap<InstanceId, (Fault, Withdrawal)> {
        let mut closed =
            ports::closed(self.view, &|check| self.has_passed(REPORTS_ARRIVE_WITHIN, check.since));
        closed.retain(|port| !port.is_side_port);
        let ring = Vec::from_iter(self.view.instances().filter(|host| ports::is_checker(host)));
        let accused = BTreeSet::from_iter(closed.iter().map(|port| port.host.id));
        let mut verdicts = BTreeMap::new();
        for ClosedPort { host, message, .. } in closed {
            if !self.is_up(host) && host.health.fault(FaultKind::PublicPort).is_none() {
                continue;
            }
            // Two hosts that accuse each other both stay. A dead public link fails the checks in both directions, and
            // no third host can say whose it is.
            let is_mutual = ring.len() == 2
                && host.health.failed_checks.iter().any(|check| check.port.is_some() && !check.is_peer_alive);
            let has_better_host = accused.len() < ring.len();
            let withdrawal =
                if has_better_host && !is_mutual { Withdrawal::Ingress } else { Withdrawal::None };
            verdicts
                .entry(host.id)
                .or_insert_with(|| (Fault::new(FaultKind::PublicPort, message), withdrawal));
        }
        verdicts
    }
}

/// Adds what a host reports about itself. A fault that explains a failed check takes that check's place.
fn with_own_faults(
    host: &ContainerInstance,
    mut verdict: Verdict,
    closed_port: Option<(Fault, Withdrawal)>,
) -> Verdict {
    let kinds = BTreeSet::from_iter(host.health.faults.iter().map(|fault| fault.kind));
    if kinds.contains(&FaultKind::Address) {
        return Verdict::new(Vec::new(), Withdrawal::Tasks);
    }
    if kinds.contains(&FaultKind::Writes) {
        verdict.withdrawal = Withdrawal::Tasks;
    }
    if host.health.checks.proxy.is_some() {
        verdict.withdrawal = verdict.withdrawal.max(Withdrawal::Ingress);
    } else if let Some((fault, withdrawal)) = closed_port {
        verdict.withdrawal = verdict.withdrawal.max(withdrawal);
        verdict.faults.push(fault);
    }
    verdict
}

/// `hosts` are the connected hosts of one cluster. Each step of withdrawal is limited by itself, so that a port that is
/// closed on all hosts does not keep requests on a host with a hung disk.
fn limit_withdrawals(hosts: &mut [(&ContainerInstance, Verdict)]) {
    for step in [Withdrawal::Tasks, Withdrawal::Ingress] {
        if 2 * hosts.iter().filter(|(_, verdict)| verdict.withdrawal >= step).count() > hosts.len() {
            for (host, verdict) in hosts.iter_mut().filter(|(_, verdict)| verdict.withdrawal == step) {
                verdict.withdrawal = step.min(host.health.verdict.withdrawal);
            }
        }
    }
    // The hosts with the mildest faults return first.
    for step in [Withdrawal::Ingress, Withdrawal::Tasks] {
        if hosts.iter().all(|(host, verdict)| host.is_leaving() || verdict.withdrawal != Withdrawal::None) {
            let mildest = hosts.iter_mut().filter(|(_, verdict)| verdict.withdrawal == step);
            mildest.for_each(|(_, verdict)| verdict.withdrawal = Withdrawal::None);
        }
    }
}
