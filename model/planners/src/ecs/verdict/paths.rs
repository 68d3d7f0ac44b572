//! Finds the broken paths of the task network, and chooses the hosts to give up so that all others reach each other.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::instance_health::{FailedCheck, Fault, FaultKind, Verdict, Withdrawal};

use super::{Evidence, REPORTS_ARRIVE_WITHIN};

/// A host stays given up for this long after its paths last changed. They heal one by one, and the last of them must not
/// be blamed on its other end.
const SETTLES_AFTER: Duration = Duration::from_secs(10);

pub(super) struct Paths {
    /// The verdicts that follow from the paths alone.
    verdicts: BTreeMap<InstanceId, Verdict>,
    /// For each host with a broken path, the other ends that say so too.
    pub(super) unreachable: BTreeMap<InstanceId, BTreeSet<InstanceId>>,
}

/// A host with its broken paths.
struct End<'a> {
    host: &'a ContainerInstance,
    broken: Vec<Broken<'a>>,
}

#[derive(Clone, Copy)]
struct Broken<'a> {
    peer: &'a ContainerInstance,
    message: &'a str,
    has_passed: bool,
    is_confirmed: bool,
    is_mutual: bool,
}

/// What it costs to give up a host. The fields are compared in order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    is_usable: bool,
    /// Whether this is the only ingress host, without which no client reaches any task. That outweighs a volume,
    /// because a withdrawn host still gets the requests for a service's last tasks.
    is_only_ingress: bool,
    has_volume_in_use: bool,
    has_volume: bool,
    /// Whether the host has not been given up yet. This keeps the choice from changing with the number of tasks.
    is_unblamed: bool,
    is_in_service: bool,
    services_without_replica: usize,
    tasks: u32,
}

// === impl Paths ===

impl Paths {
    pub(super) fn judge(evidence: &Evidence<'_>) -> Self {
        let (view, mut verdicts) = (evidence.view, BTreeMap::new());
        let mut ends = broken_paths(evidence);
        for host in view.instances().filter(|host| host.connected) {
            let changed_at = host.health.paths_changed_at.unwrap_or_default();
            if let Some(fault) = blamed(host).filter(|_| !evidence.has_passed(SETTLES_AFTER, changed_at)) {
                verdicts.insert(host.id, verdict(fault.clone(), host.are_tasks_withdrawn()));
            }
        }
        let with_volumes = BTreeSet::from_iter(view.volumes().filter_map(|volume| volume.host));
        ends.sort_by_cached_key(|end| (Reverse(end.broken.len()), cost(view, end.host, &with_volumes)));
        // A host that is about to be blamed for all its paths must not leave the first of them to the other end.
        let mut given_up = BTreeSet::from_iter(verdicts.keys().copied());
        for end in &ends {
            if end.broken.iter().any(|path| !given_up.contains(&path.peer.id)) {
                given_up.insert(end.host.id);
            }
        }
        // If most hosts would be given up, all hosts with a broken path get the fault. None is better than another, and
        // placement must not crowd the few that were not chosen.
        let is_widespread =
            2 * given_up.len() > view.instances().filter(|it| it.connected && it.network.is_some()).count();
        for end in ends.iter().filter(|end| is_widespread || given_up.contains(&end.host.id)) {
            let Some(first) = end.broken.iter().find(|path| path.is_confirmed) else { continue };
            let peers = BTreeSet::from_iter(end.broken.iter().map(|path| path.peer.host_name()));
            let message = format!(
                "the task network between {} and {} fails: {}",
                end.host.host_name(),
                Vec::from_iter(peers).join(", "),
                first.message
            );
            let has_passed = end.broken.iter().any(|path| path.has_passed);
            verdicts.insert(end.host.id, verdict(Fault::new(FaultKind::Network, &message), has_passed));
        }
        let peers = |end: &End<'_>| {
            let certain = end.broken.iter().filter(|path| path.is_mutual && path.is_confirmed);
            certain.map(|path| path.peer.id).collect()
        };
        Self { verdicts, unreachable: ends.iter().map(|end| (end.host.id, peers(end))).collect() }
    }

    pub(super) fn verdict(&self, host: InstanceId) -> Verdict {
        self.verdicts.get(&host).cloned().unwrap_or_default()
    }
}

fn verdict(fault: Fault, withdraws: bool) -> Verdict {
    Verdict::new(vec![fault], if withdraws { Withdrawal::Tasks } else { Withdrawal::None })
}

fn blamed(host: &ContainerInstance) -> Option<&Fault> {
    host.health.verdict.faults.iter().find(|fault| fault.kind == FaultKind::Network)
}

fn broken_paths<'a>(evidence: &Evidence<'a>) -> Vec<End<'a>> {
    let connected = evidence.view.instances().filter(|host| host.connected);
    let hosts = BTreeMap::from_iter(connected.filter_map(|host| Some((host.network?.block, &**host))));
    let mut ends = Vec::new();
    for (block, host) in &hosts {
        let judge = |check: &'a FailedCheck| {
            let peer = *hosts.get(&check.peer).filter(|peer| check.port.is_none() && peer.id != host.id)?;
            let reverse = peer.health.failed_checks.iter().find(|it| it.key() == (*block, None));
            // A host's own word is enough to keep the blame, also while an agent restarts.
            let is_known = blamed(host).is_some();
            let is_agreed = reverse.is_some() && evidence.is_up(host) && evidence.is_up(peer);
            let both = || reverse.into_iter().chain([check]);
            let has_passed = both().any(|it| it.has_passed);
            // A path counts as broken only if it has worked before, or its peer is known to be alive. Otherwise a
            // firewall may be dropping only the probes.
            let is_real = has_passed || both().any(|it| it.is_peer_alive);
            let is_confirmed =
                is_known || both().all(|it| evidence.has_passed(REPORTS_ARRIVE_WITHIN, it.since));
            let is_mutual = reverse.is_some();
            let path = Broken { peer, message: &check.message, has_passed, is_confirmed, is_mutual };
            ((is_known || is_agreed) && is_real).then_some(path)
        };
        let broken = Vec::from_iter(host.health.failed_checks.iter().filter_map(judge));
        ends.extend((!broken.is_empty()).then_some(End { host, broken }));
    }
    ends
}

fn cost(view: &State, host: &ContainerInstance, with_volumes: &BTreeSet<InstanceId>) -> Cost {
    let tasks = || view.tasks_on(host.id).filter(|task| !task.is_stopped());
    let services = BTreeSet::from_iter(tasks().filter_map(|task| task.service()));
    let has_replica = |key| view.tasks_of(key).any(|it| it.instance != host.id && view.gets_requests(it));
    Cost {
        is_usable: [FaultKind::Writes, FaultKind::Address].iter().all(|it| host.health.fault(*it).is_none()),
        is_only_ingress: view.ingress.chosen == [host.id],
        has_volume_in_use: tasks().any(|task| !task.scheduling.volumes.is_empty()),
        has_volume: with_volumes.contains(&host.id),
        is_unblamed: blamed(host).is_none(),
        is_in_service: !host.is_withdrawn(),
        services_without_replica: services.iter().filter(|key| !has_replica(*key)).count(),
        tasks: host.running_count,
    }
}
