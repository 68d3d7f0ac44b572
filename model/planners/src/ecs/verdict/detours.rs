//! Leads traffic around a broken path whose withdrawn end has services that run nowhere else, such as a database.
//!
//! The end that was kept cannot reach those *stranded* services. So requests avoid its tasks that may call them, and
//! clients are sent to the hosts that reach both ends. On the withdrawn end, the same callers keep their requests,
//! unless they also need something on the other end. Nothing changes if no host reaches both.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_state::state::State;
use berth_types::core::id::{InstanceId, ServiceKey};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::instance_health::{FaultKind, Verdict, Withdrawal};
use berth_types::ecs::limits::{PROBE_NEIGHBOURS, VERDICT_EXCEPTIONS};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;

use super::paths::Paths;
use super::{Evidence, REPORTS_ARRIVE_WITHIN};

/// The last task of a service leaves a withdrawn host at once if it can. One without a volume is taken to be stranded
/// only after this time, so that its move causes no other.
const MOVES_WITHIN: Duration = Duration::from_secs(30);

/// The network of all services that have no network aliases. Nothing says which of them call each other.
const PLAIN_NETWORK: &str = "";

type Services = BTreeSet<ServiceKey>;
type Hosts = BTreeSet<InstanceId>;

struct Detours<'a> {
    evidence: &'a Evidence<'a>,
    paths: &'a Paths,
    /// The hosts whose tasks are withdrawn in this plan.
    withdrawn: Hosts,
    members: BTreeMap<&'a str, Vec<&'a Service>>,
}

/// Refines `verdicts`, which are those on all connected hosts.
pub(super) fn add(evidence: &Evidence<'_>, paths: &Paths, verdicts: &mut [(&ContainerInstance, Verdict)]) {
    let is_given_up = |host: &ContainerInstance, verdict: &Verdict| {
        let is_usable =
            [FaultKind::Writes, FaultKind::Address].iter().all(|kind| host.health.fault(*kind).is_none());
        verdict.withdrawal == Withdrawal::Tasks && is_usable
    };
    let given_up = verdicts.iter().filter(|(host, verdict)| is_given_up(host, verdict));
    let given_up = Vec::from_iter(given_up.map(|(host, _)| *host));
    if given_up.is_empty() {
        return;
    }
    let detours = Detours::new(evidence, paths, verdicts);
    let bystanders = verdicts.iter().filter(|(host, verdict)| detours.is_bystander(host, verdict));
    let bystanders = Hosts::from_iter(bystanders.map(|(host, _)| host.id));
    let chosen = &evidence.view.ingress.chosen;
    let has_other_ingress = chosen.is_empty() || chosen.iter().any(|host| bystanders.contains(host));
    let mut exceptions: BTreeMap<InstanceId, Services> = BTreeMap::new();
    for host in given_up {
        if detours.unreachable(host.id).is_empty() && host.are_tasks_withdrawn() {
            // Its paths have just healed, and it is about to return.
            exceptions.insert(host.id, host.health.verdict.exceptions.clone());
        } else if !bystanders.is_empty() && detours.reaches_others(host) {
            let mut spared = Services::new();
            for peer in detours.kept_peers(host) {
                let avoided = detours.callers(&detours.stranded(peer));
                spared.extend(avoided.iter().cloned());
                exceptions.insert(peer, avoided);
            }
            // A proxy that stays in ingress must not get targets that it cannot reach.
            if has_other_ingress {
                exceptions.insert(host.id, detours.that_work_on(host.id, spared));
            }
        }
    }
    for (host, verdict) in verdicts {
        let Some(services) = exceptions.remove(&host.id) else { continue };
        let is_balanced = |key| evidence.view.service(key).is_some_and(|service| service.is_balanced());
        if has_other_ingress && services.iter().any(is_balanced) {
            verdict.withdrawal = verdict.withdrawal.max(Withdrawal::Ingress);
        }
        verdict.exceptions = services.into_iter().take(VERDICT_EXCEPTIONS).collect();
    }
}

// === impl Detours ===

impl<'a> Detours<'a> {
    fn new(evidence: &'a Evidence<'a>, paths: &'a Paths, verdicts: &[(&ContainerInstance, Verdict)]) -> Self {
        let withdrawn = verdicts.iter().filter(|(_, verdict)| verdict.withdrawal == Withdrawal::Tasks);
        let mut members: BTreeMap<&str, Vec<&Service>> = BTreeMap::new();
        for service in evidence.view.services() {
            networks(service).for_each(|network| members.entry(network).or_default().push(service));
        }
        Self { evidence, paths, withdrawn: withdrawn.map(|(host, _)| host.id).collect(), members }
    }

    /// Returns whether a host takes clients and has no broken path.
    fn is_bystander(&self, host: &ContainerInstance, verdict: &Verdict) -> bool {
        verdict.withdrawal == Withdrawal::None
            && host.network.is_some()
            && !host.is_leaving()
            && !self.evidence.silent.contains_key(&host.id)
            && self.unreachable(host.id).is_empty()
    }

    fn unreachable(&self, host: InstanceId) -> &Hosts {
        static NONE: Hosts = Hosts::new();
        self.paths.unreachable.get(&host).unwrap_or(&NONE)
    }

    /// Returns whether a host reaches one of those that it probes. In a large fleet, a host without a failed check of
    /// this one may only have made none.
    fn reaches_others(&self, host: &ContainerInstance) -> bool {
        let fleet = self.evidence.view.instances().filter(|other| other.connected && other.network.is_some());
        self.unreachable(host.id).len() < fleet.count().saturating_sub(1).min(2 * PROBE_NEIGHBOURS)
    }

    /// Returns the other ends of a host's broken paths that are not withdrawn. Paths break and heal one by one, so an end
    /// gets a new detour only once they have come to rest.
    fn kept_peers(&self, host: &ContainerInstance) -> Vec<InstanceId> {
        let changed_at = host.health.paths_changed_at.unwrap_or_default();
        let is_at_rest = self.evidence.has_passed(REPORTS_ARRIVE_WITHIN, changed_at);
        let has_detour = |peer: InstanceId| {
            self.evidence.view.instance(peer).is_some_and(|peer| !peer.health.verdict.exceptions.is_empty())
        };
        let peers = self.unreachable(host.id).difference(&self.withdrawn).copied();
        peers.filter(|peer| is_at_rest || has_detour(*peer)).collect()
    }

    /// Returns the services whose tasks all stay beyond the broken paths of `host`.
    fn stranded(&self, host: InstanceId) -> Services {
        let view = self.evidence.view;
        let beyond = self.unreachable(host);
        let tasks = beyond.iter().flat_map(|peer| view.tasks_on(*peer));
        let staying = tasks.filter(|task| !task.is_stopped() && self.stays(task));
        let mut services = Services::from_iter(staying.filter_map(|task| task.service()));
        services.retain(|key| {
            view.service(key).is_some_and(|service| takes_calls(service)) && !runs_outside(view, key, beyond)
        });
        services
    }

    fn stays(&self, task: &Task) -> bool {
        let withdrawn_at =
            self.evidence.view.instance(task.instance).and_then(|host| host.health.withdrawn_at);
        !task.scheduling.volumes.is_empty()
            || !self.withdrawn.contains(&task.instance)
            || withdrawn_at.is_some_and(|at| self.evidence.has_passed(MOVES_WITHIN, at))
    }

    /// Returns `services` with all that may call them, directly or through others.
    fn callers(&self, services: &Services) -> Services {
        let mut found = services.clone();
        let mut pending =
            Vec::from_iter(services.iter().filter_map(|key| Some(&**self.evidence.view.service(key)?)));
        let mut visited = BTreeSet::new();
        while let Some(service) = pending.pop() {
            for network in networks(service).filter(|network| visited.insert(*network)) {
                let members = self.members.get(network).into_iter().flatten();
                pending.extend(members.filter(|member| found.insert(member.key.clone())));
            }
        }
        found
    }

    /// Returns those of `services` that reach all they need from a withdrawn host. One that runs only there is left
    /// out: it keeps its requests anyway, and should move if it can.
    fn that_work_on(&self, host: InstanceId, mut services: Services) -> Services {
        let failing = self.callers(&self.stranded(host));
        let here = Hosts::from([host]);
        services.retain(|key| !failing.contains(key) && runs_outside(self.evidence.view, key, &here));
        services
    }
}

fn runs_outside(view: &State, service: &ServiceKey, hosts: &Hosts) -> bool {
    view.tasks_of(service)
        .any(|task| task.is_running() && view.is_reachable(task) && !hosts.contains(&task.instance))
}

fn takes_calls(service: &Service) -> bool {
    service.is_balanced() || service.has_aliases() || service.has_connect_ports() || service.is_registered()
}

/// Returns what a service shares with those that it can call by name: its Compose networks and its namespace.
fn networks(service: &Service) -> impl Iterator<Item = &str> {
    let groups = service.aliases().iter().map(|aliases| aliases.security_group());
    groups.chain(service.namespace()).chain((!service.has_aliases()).then_some(PLAIN_NETWORK))
}
