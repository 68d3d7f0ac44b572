//! Evens out the reservations of a cluster's hosts, on request and after reboots.
//!
//! A move leaves its destination no fuller than its source, and its source emptier than before, so the moves end. It never
//! brings replicas closer together, so the rebalancing of a service does not undo it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_planners::Policy;
use berth_state::ecs::view::mobility;
use berth_state::ecs::view::strategy::effective_strategies;
use berth_state::state::State;
use berth_types::autoscaling::GROUP_ATTRIBUTE;
use berth_types::core::id::ClusterName;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::placement::{SpreadField, Strategy};
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;

use super::{CANDIDATES, Move, Scope};
use crate::flapping::{flapping_hosts, returned_at};
use crate::placement::load_ppm;
use crate::room::with_placer;

/// How long after the last reboot of a round tasks are moved.
const AFTER_REBOOTS: Duration = Duration::from_hours(1);

/// The round is over once no host has returned for this many times `rebalance_after`.
const QUIET_PERIODS: u32 = 4;

/// Bounds one pass. Each placement costs a pass over the hosts.
const PLACEMENTS: usize = 64;

struct Host<'a> {
    instance: &'a ContainerInstance,
    /// What is reserved once the planned moves are complete.
    held: Requirements,
    is_destination: bool,
}

pub(super) fn moves(
    view: &State,
    cluster: &ClusterName,
    scope: Scope<'_>,
    now: Timestamp,
    policy: &Policy,
) -> Vec<Move> {
    let is_automatic = scope == Scope::Automatic;
    let is_rebooted = |host: &ContainerInstance| now.since(host.boot.booted_at) < AFTER_REBOOTS;
    let is_busy = |host: &ContainerInstance| {
        host.boot.reboot.is_some() || now.since(returned_at(host)) < policy.rebalance_after * QUIET_PERIODS
    };
    let all = || view.instances_in(cluster).map(AsRef::as_ref);
    if is_automatic && (!all().any(is_rebooted) || all().any(is_busy)) {
        return Vec::new();
    }

    let flapping = flapping_hosts(view, cluster, now);
    let host = |instance| Host {
        instance,
        held: instance.held.clone(),
        // No task moves to a machine of a group, which removes its emptiest machines, or to a host whose free GPUs need
        // its room.
        is_destination: !instance.has_attribute(GROUP_ATTRIBUTE)
            && instance.capacity.gpus() <= instance.held.gpus
            && (!is_automatic || (is_rebooted(instance) && !flapping.contains(&instance.id))),
    };
    let mut hosts: Vec<Host<'_>> = all().filter(|instance| instance.takes_tasks()).map(host).collect();

    let mut moves: Vec<Move> = Vec::new();
    let mut tried = BTreeSet::new();
    while moves.len() < policy.rebalance_moves as usize {
        hosts.sort_by_key(|host| Reverse(host.load()));
        let mut tasks = hosts.iter().take(CANDIDATES).flat_map(|from| {
            let mut tasks: Vec<_> = view
                .tasks_on(from.instance.id)
                .filter(|task| task.is_running() && task.cluster == *cluster)
                .collect();
            tasks.sort_by_key(|task| Reverse(load_ppm(&from.instance.capacity, &task.held)));
            tasks.into_iter().map(move |task| (from, task))
        });
        let next = tasks.find_map(|(from, task)| {
            let service = view.service(&task.service()?)?;
            let is_eligible = service.steady && (service.is_rebalanced() || !is_automatic);
            let has_move = moves.iter().any(|planned| planned.service == service.key);
            if !is_eligible || has_move || tried.len() >= PLACEMENTS {
                return None;
            }

            let destinations = destinations(view, service, task, from, &hosts);
            if destinations.is_empty()
                || mobility::obstacle(view, service, task, scope.mover(), now).is_some()
                || !tried.insert(task.id)
            {
                return None;
            }
            Some((place(view, service, task, from, &destinations, &moves)?, task))
        });
        let Some((next, task)) = next else { break };

        for host in &mut hosts {
            if host.instance.id == next.from {
                host.held.subtract(&task.held);
            } else if host.instance.id == next.to {
                host.held.add(&task.needs);
            }
        }
        moves.push(next);
    }
    moves
}

/// Returns the hosts to which a move of the task would be a gain, emptiest first.
fn destinations<'h, 'a>(
    view: &State,
    service: &Service,
    task: &Task,
    from: &Host<'_>,
    hosts: &'h [Host<'a>],
) -> Vec<&'h Host<'a>> {
    let relieved = load_ppm(&from.instance.capacity, &from.held.minus(&task.held));
    let is_gain = |to: &&Host<'_>| {
        let mut held = to.held.clone();
        held.add(&task.needs);
        to.is_destination && relieved < from.load() && load_ppm(&to.instance.capacity, &held) <= relieved
    };
    let mut destinations: Vec<_> =
        hosts.iter().rev().take_while(|to| to.load() <= relieved).filter(is_gain).collect();

    for strategy in effective_strategies(&service.placement.strategy) {
        // Only a service whose strategies all spread is moved.
        let Strategy::Spread(field) = strategy else { return Vec::new() };
        if destinations.is_empty() {
            break;
        }

        let place = |host: &ContainerInstance| match field {
            SpreadField::Instance => (Some(host.id), None),
            SpreadField::Attribute(name) => (None, host.attribute(name).map(str::to_owned)),
        };
        let others = view.tasks_of(&service.key).filter(|other| other.is_running() && other.id != task.id);
        let mut counts = BTreeMap::new();
        for host in others.filter_map(|other| view.instance(other.instance)) {
            *counts.entry(place(host)).or_insert(0) += 1;
        }
        destinations.retain(|to| counts.get(&place(to.instance)) <= counts.get(&place(from.instance)));
    }
    destinations
}

fn place(
    view: &State,
    service: &Service,
    task: &Task,
    from: &Host<'_>,
    destinations: &[&Host<'_>],
    earlier: &[Move],
) -> Option<Move> {
    with_placer(view, service, task, &[task.id].into(), |placer| {
        for other in earlier {
            placer.record_placement(other.to, &view.task(other.task)?.needs, false);
        }

        // Of the hosts that fit, all but the emptiest destination are excluded, so that the placer records its choice.
        let rejections = placer.reasons_by_instance(&task.needs);
        let mut fitting: BTreeSet<_> = rejections
            .iter()
            .filter(|rejection| rejection.reasons.is_empty())
            .map(|rejection| rejection.instance)
            .collect();
        let to = destinations.iter().find(|to| fitting.remove(&to.instance.id))?;
        placer.exclude(&fitting);
        let (_, decision) = placer.decide(&task.needs).ok()?;

        let source = from.instance.host_name();
        let destination = to.instance.host_name();
        let full = from.load() / 10_000;
        let empty = to.load() / 10_000;
        Some(Move {
            service: service.key.clone(),
            task: task.id,
            from: task.instance,
            to: to.instance.id,
            reason: format!("host {source} is {full} % reserved, {destination} {empty} %"),
            decision,
        })
    })?
}

// === impl Host ===

impl Host<'_> {
    fn load(&self) -> u64 {
        load_ppm(&self.instance.capacity, &self.held)
    }
}
