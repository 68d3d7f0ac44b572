//! Consolidation: removes a machine whose tasks fit on the other machines with room to spare.
//!
//! It never adds machines, and removes one at a time. Machines are added only when tasks do not fit at all, and removed
//! only if the remaining hosts stay below [`MAX_RESERVED_PERCENT`], so a steady load causes no changes.

use std::collections::BTreeSet;

use berth_state::autoscaling::view::{host, tasks};
use berth_state::ecs::view::mobility::{self, Mover, Obstacle};
use berth_state::ecs::view::strategy::spreads;
use berth_state::state::State;
use berth_types::autoscaling::machine::{Cause, Machine};
use berth_types::core::id::InstanceId;
use berth_types::ecs::task::Task;

use super::Planner;
use super::pack::{self, Bin, Packer};

/// The maximum CPU and memory reservation of the remaining hosts after consolidation, in percent.
const MAX_RESERVED_PERCENT: u32 = 85;
/// How many of the least loaded machines one planner run considers for removal.
const MAX_CANDIDATES: usize = 10;

impl<'a> Planner<'a> {
    pub(super) fn consolidate(&mut self) {
        let off = "Every machine has tasks, and consolidation is off.";
        let Some(delay) = self.group.tuning.consolidation.filter(|_| self.settings.drains_instances) else {
            return self.not_smaller(off.to_owned());
        };
        if self.explanation.waiting_tasks > 0 {
            return self.not_smaller(self.waiting());
        }
        if self.settings.target_percent < 100 {
            return self
                .not_smaller("Every machine has tasks, and the target capacity is below 100 %.".to_owned());
        }
        let (view, known) = (self.view, self.status.candidate.as_ref());
        let is_known = |machine: &Machine| known.is_some_and(|(id, _)| *id == machine.id);
        let mut machines: Vec<&Machine> = self.active().collect();
        machines.sort_by_key(|it| (!is_known(it), host(view, it).map(|instance| pack::size(&instance.held))));
        let (hosts, mut tries) = (self.remaining_hosts(), 0);
        for machine in machines {
            if tries == MAX_CANDIDATES {
                break;
            }
            if self.removable(vec![machine]).is_empty() || !self.has_settled(machine) {
                continue;
            }
            if let Some(reason) = self.move_blocker(machine, &hosts, &mut tries) {
                self.not_smaller(reason);
                continue;
            }
            let since = known.filter(|_| is_known(machine)).map_or(self.now, |(_, since)| *since);
            let at = since.plus(delay);
            if self.is_due_or_wake(at) {
                let reason = "Its tasks fit on the other machines.".to_owned();
                return self.retire(&[machine], false, Cause::ScaleIn, reason);
            }
            self.candidate = Some((machine.id.clone(), since));
            let seconds = at.since(self.now).as_secs();
            let text = format!(
                "The tasks of machine {} fit on the others. It will be drained in {seconds} s.",
                machine.id
            );
            return self.explanation.not_smaller.insert(0, text);
        }
    }

    /// Returns the hosts that can take over the tasks of a removed machine.
    fn remaining_hosts(&self) -> Vec<Bin<'a>> {
        let view = self.view;
        let leaving = view.asg().machines().filter(|machine| !machine.is_active());
        let leaving: BTreeSet<InstanceId> = leaving.filter_map(|machine| machine.instance).collect();
        let clusters: BTreeSet<_> = self.active().map(|machine| &machine.spec.cluster).collect();
        let hosts = clusters.into_iter().flat_map(|cluster| view.instances_in(cluster));
        let hosts = hosts.filter(|instance| instance.takes_tasks() && !leaving.contains(&instance.id));
        hosts.map(|instance| Bin::new(view, instance).up_to(MAX_RESERVED_PERCENT)).collect()
    }

    fn move_blocker(&self, machine: &Machine, hosts: &[Bin<'_>], tries: &mut usize) -> Option<String> {
        let (view, id) = (self.view, &machine.id);
        let Some(own) = host(view, machine).filter(|instance| instance.has_agent()) else {
            return Some(format!("The agent of machine {id} is not connected."));
        };
        let moving: Vec<&Task> = tasks(view, machine).collect();
        for task in &moving {
            let Some(service) = task.service().and_then(|key| view.service(&key)) else { continue };
            let obstacle = mobility::obstacle(view, service, task, Mover::Operator, self.now);
            if let Some(obstacle) = obstacle.or_else(|| (!service.steady).then_some(Obstacle::Unsteady)) {
                return Some(format!(
                    "Machine {id} runs service {}, which {}.",
                    service.key.name,
                    obstacle.text()
                ));
            }
        }
        *tries += 1;
        let kinds = pack::kinds(view, moving);
        let mut packer = Packer::new(view, &kinds);
        for (at, kind) in kinds.iter().enumerate() {
            packer.avoided.extend(crowded_hosts(view, kind.task, hosts).into_iter().map(|host| (at, host)));
        }
        let apart = if packer.avoided.is_empty() { "" } else { ", apart from their replicas" };
        for other in hosts.iter().filter(|it| it.instance.id != own.id && it.instance.cluster == own.cluster)
        {
            packer.top_up(other.clone());
            if packer.is_done() {
                return None;
            }
        }
        Some(format!(
            "The tasks of machine {id} do not fit on the other hosts at {MAX_RESERVED_PERCENT} % of their capacity{apart}."
        ))
    }
}

/// Returns the hosts on which the task would leave its service in a single zone or on a single host, unlike now.
fn crowded_hosts(view: &State, task: &Task, hosts: &[Bin<'_>]) -> Vec<InstanceId> {
    let service = task.service().and_then(|key| view.service(&key));
    let Some(service) = service.filter(|it| spreads(&it.placement.strategy)) else { return Vec::new() };
    let others = view.tasks_of(&service.key).filter(|it| it.is_running() && it.instance != task.instance);
    let others: BTreeSet<InstanceId> = others.map(|it| it.instance).collect();
    let zone = |id: &InstanceId| view.instance(*id).map(|host| host.zone());
    let zones: BTreeSet<_> = others.iter().map(zone).collect();
    if zones.len() == 1 && !zones.contains(&zone(&task.instance)) {
        hosts.iter().map(|bin| bin.instance.id).filter(|id| zones.contains(&zone(id))).collect()
    } else if others.len() == 1 {
        others.into_iter().collect()
    } else {
        Vec::new()
    }
}
