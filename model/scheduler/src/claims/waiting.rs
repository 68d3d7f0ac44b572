//! The claims of services whose last placement failed: in which order they come, and on which hosts they wait.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use berth_state::ecs::view::capacity_provider::is_pinned;
use berth_state::ecs::view::fit::Conditions;
use berth_state::ecs::view::kept_room;
use berth_state::state::State;
use berth_types::core::id::{InstanceId, ServiceKey};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::placement::rejection::{Distance, InstanceRejection, Reason};
use berth_types::ecs::priority;
use berth_types::ecs::resource::{Requirements, fits};
use berth_types::ecs::service::{Deployment, Service};
use berth_types::ecs::task::DesiredStatus;
use berth_types::ecs::task_definition::Facts;

use super::{Claim, List, Rank};
use crate::eligibility::{bounds, usable_hosts};

/// The most waiting services that hold room at a time. Each costs every placement a pass over the hosts.
const WAITING_SERVICES: usize = 32;

/// What a service lacks.
struct Demand<'a> {
    service: &'a Service,
    deployment: &'a Deployment,
    facts: &'a Facts,
    rank: Rank,
    /// The share of the desired tasks that the service has, in thousandths.
    present_share: u64,
    count: u32,
}

/// What a service has on one host.
#[derive(Default)]
struct Presence {
    tasks: u32,
    /// The room that its next task takes over: kept room, or that of a task which may stop first.
    reusable: Option<Requirements>,
}

/// The most CPU and the most memory that any host has free. They may be on different hosts.
#[derive(Clone, Copy, Default)]
struct Gap {
    cpu_units: u32,
    memory_mib: u32,
}

/// How well a host suits a waiting task. The fields are compared in order, and the lowest is best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Nearness {
    /// Whether the task must wait for jobs to end.
    is_short: bool,
    /// Whether the task adds to the cluster's usage, because it takes over no room of its service.
    is_added: bool,
    distance: Distance,
    /// The index of the host.
    at: usize,
}

// === impl Demand ===

impl<'a> Demand<'a> {
    fn of(view: &'a State, service: &'a Service) -> Option<Self> {
        let unstable = || Some(&service.task_sets.iter().find(|set| !set.stable)?.deployment);
        let deployment =
            service.primary().or_else(unstable).filter(|deployment| !deployment.trouble.halted)?;
        let facts = &view.task_definition(&deployment.task_definition)?.facts;

        let mut present = 0;
        let mut staying = 0;
        for task in view.tasks_of(&service.key).filter(|task| task.shown_desired() == DesiredStatus::Running)
        {
            let Some(host) = view.instance(task.instance).filter(|host| host.connected) else { continue };
            present += u32::from(!task.scheduling.is_standby);
            staying += u32::from(task.deployment() == Some(deployment.id) && host.takes_tasks());
        }

        let desired = service.desired_count;
        let (rank, count) = match desired.saturating_sub(present) {
            0 => (Rank::Extra, desired.saturating_sub(staying)),
            missing if is_pinned(view, &service.key.cluster, Some(service), facts) => (Rank::Tied, missing),
            missing => (Rank::Missing, missing),
        };
        let unplaced = service.refused.as_ref().map_or(0, |refused| refused.unplaced);
        let promised = kept_room::promised_to(view, &service.key).count() as u32;
        let count = count.min(unplaced).saturating_sub(promised);

        let present_share = 1000 * u64::from(present.min(desired)) / u64::from(desired.max(1));
        Some(Self { service, deployment, facts, rank, present_share, count })
    }

    /// Returns whether this demand comes before `other`. A high priority counts only within its own cluster, or a team
    /// could overtake the owner of the hosts that it borrows.
    fn precedes(&self, other: &Self) -> bool {
        let (mut priority, rank, present_share, key) = other.order();
        if self.service.key.cluster != other.service.key.cluster {
            // The order is reversed, so this lowers a positive priority to 0.
            priority = priority.max(Reverse(0));
        }
        self.order() < (priority, rank, present_share, key)
    }

    /// Returns the sort key. At equal priority and rank, a service that is down comes before one that lacks one task of
    /// many.
    fn order(&self) -> (Reverse<i32>, Rank, u64, &'a ServiceKey) {
        (Reverse(priority::of_service(self.service)), self.rank, self.present_share, &self.service.key)
    }
}

// === impl List ===

impl<'a> List<'a, '_> {
    /// Adds the claims of the waiting services that come before `service`, or of all of them if it is `None`.
    pub(super) fn add_waiting_before(&mut self, service: Option<&'a Service>) {
        let view = self.view;
        let others = self.clusters.iter().flat_map(|cluster| view.services_in(cluster));
        let others = others.filter(|other| {
            other.refused.is_some() && !other.is_daemon() && service.is_none_or(|own| own.key != other.key)
        });
        let mut demands: Vec<_> =
            others.filter_map(|other| Demand::of(view, other)).filter(|demand| demand.count > 0).collect();
        if demands.is_empty() {
            return;
        }

        let own = service.and_then(|service| Demand::of(view, service));
        demands.retain(|demand| own.as_ref().is_none_or(|own| demand.precedes(own)));
        demands.sort_by_key(Demand::order);

        let mut holders = 0;
        let mut largest_gap = self.largest_gap();
        for demand in demands {
            if holders < WAITING_SERVICES && self.add_demand(&demand, largest_gap) {
                holders += 1;
                largest_gap = self.largest_gap();
            }
        }
    }

    /// Returns the most CPU and the most memory that any host could give to a further claim.
    fn largest_gap(&self) -> Gap {
        let hosts = self.clusters.iter().flat_map(|cluster| self.view.instances_in(cluster));
        let mut gap = Gap::default();
        for host in hosts.filter(|host| host.takes_tasks()) {
            let taken = self.taken_without_jobs(host);
            gap.cpu_units = gap.cpu_units.max(host.capacity.cpu_units.saturating_sub(taken.cpu_units));
            gap.memory_mib = gap.memory_mib.max(host.capacity.memory_mib.saturating_sub(taken.memory_mib));
        }
        gap
    }

    /// Claims room on the hosts that are closest to having it. Returns whether there was any.
    fn add_demand(&mut self, demand: &Demand<'a>, gap: Gap) -> bool {
        let service = demand.service;
        let needs = demand.facts.requirements();
        let mut presences = self.presences(demand);
        let is_too_large = needs.cpu_units > gap.cpu_units || needs.memory_mib > gap.memory_mib;
        if is_too_large && presences.values().all(|presence| presence.reusable.is_none()) {
            return false;
        }

        let is_distinct = Conditions::new(demand.facts, &service.placement.constraints).is_distinct();
        let mut hosts = usable_hosts(self.view, service, demand.deployment);
        hosts.retain(|host| {
            !is_distinct || presences.get(&host.id).is_none_or(|presence| presence.tasks == 0)
        });
        let mut reusable: Vec<_> = hosts
            .iter()
            .map(|host| presences.remove(&host.id).and_then(|presence| presence.reusable))
            .collect();

        let room = |reusable: &Option<Requirements>| {
            reusable.as_ref().map_or_else(|| needs.clone(), |reusable| needs.minus(reusable))
        };
        let entry = |list: &Self, at: usize, reusable: &Option<Requirements>| {
            let lack = list.lack(hosts[at], &room(reusable))?;
            Some(Reverse(Nearness {
                is_short: !lack.reasons.is_empty(),
                is_added: reusable.is_none(),
                distance: lack.distance(),
                at,
            }))
        };
        let mut nearest: BinaryHeap<_> =
            (0..hosts.len()).filter_map(|at| entry(self, at, &reusable[at])).collect();

        let mut budget = self.budget_without_jobs(&service.key.cluster);
        let first = self.claims.len();
        let mut awaits_jobs = false;
        for _ in 0..demand.count {
            let Some(Reverse(Nearness { is_short, is_added, at, .. })) = nearest.pop() else { break };
            if is_added && !budget.admit(&needs) {
                break;
            }
            if let Some(claim) = self.grant(demand.rank, service, hosts[at], room(&reusable[at].take())) {
                claim.quota = is_added.then(|| needs.clone());
            }
            awaits_jobs |= is_short;
            if !is_distinct && let Some(again) = entry(self, at, &None) {
                nearest.push(again);
            }
        }

        let chosen: Vec<InstanceId> = self.claims[first..].iter().map(|claim| claim.host).collect();
        // Nobody knows which jobs end first, or whether they end, so new jobs leave the room free on the other hosts too.
        if awaits_jobs {
            for Reverse(Nearness { at, .. }) in nearest {
                if !chosen.contains(&hosts[at].id) {
                    let claim = Claim::against_jobs(hosts[at].id, room(&reusable[at]));
                    self.claims.push(Claim { rank: demand.rank, service: Some(service), ..claim });
                }
            }
        }
        !chosen.is_empty()
    }

    /// Returns what a host lacks for `room` now, or `None` if the end of its jobs would not cure that.
    fn lack(&self, host: &ContainerInstance, room: &Requirements) -> Option<InstanceRejection> {
        fits(room, &host.capacity, &self.taken_without_jobs(host)).ok()?;
        let shortages = fits(room, &host.capacity, &self.taken(host)).err().unwrap_or_default();
        Some(InstanceRejection {
            instance: host.id,
            reasons: shortages.into_iter().map(Reason::Short).collect(),
        })
    }

    fn presences(&self, demand: &Demand<'a>) -> BTreeMap<InstanceId, Presence> {
        let service = demand.service;
        let may_stop_first =
            demand.rank == Rank::Extra && bounds(self.view, service, demand.deployment).may_stop_first();

        let mut presences: BTreeMap<InstanceId, Presence> = BTreeMap::new();
        for task in
            self.view.tasks_of(&service.key).filter(|task| task.shown_desired() == DesiredStatus::Running)
        {
            let presence = presences.entry(task.instance).or_default();
            if may_stop_first && task.deployment() != Some(demand.deployment.id) {
                presence.reusable = Some(task.held.clone());
            } else {
                presence.tasks += 1;
            }
        }

        // Kept room is at the start of the list.
        for claim in self.claims.iter().take_while(|claim| claim.rank <= Rank::Kept) {
            let is_own = claim.service.is_some_and(|owner| std::ptr::eq(owner, service));
            if claim.rank == Rank::Kept && is_own {
                presences.entry(claim.host).or_default().reusable = Some(claim.room.clone());
            }
        }
        presences
    }
}
