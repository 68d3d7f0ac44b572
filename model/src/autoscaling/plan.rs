//! Plans for one group: moves its machines through their lives, and brings their number to the desired capacity.
//!
//! A round changes the set of active machines at most once, and the next round sees the result. The planner calls no
//! driver: the leader's worker does that for machines in the phases that need it.

use std::collections::BTreeSet;

use self::fleet::Fleet;
use super::machine::{Cause, Machine};
use super::{Command, Drivers, Group, Retire, Status, Step, view};
use crate::autoscaling::limits::MACHINES_PER_COMMAND;
use crate::core::id::{ClusterName, Ids};
use crate::core::time::Timestamp;
use crate::ecs::capacity_provider::CapacityProvider;
use crate::ecs::limits::COMMANDS_PER_PLAN;
use crate::ecs::view::capacity_provider::{self, Settings};
use crate::plan::Plan;
use crate::state::{Installation, State};

mod consolidate;
mod fleet;
mod grow;
pub mod inventory;
mod life;
mod pack;
mod replace;
pub mod scaling;
mod shrink;

/// Sentences of each kind in an [`Explanation`].
const REASONS: usize = 20;

/// Why a group has its size.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Explanation {
    /// Tasks in PROVISIONING that wait for this group.
    pub waiting_tasks: u32,
    /// Machines that have tasks, or that waiting tasks need.
    pub needed: u32,
    /// The metric `CapacityProviderReservation`: needed machines in percent of active ones.
    pub reservation: f64,
    /// Why it has no more machines.
    pub not_larger: Vec<String>,
    /// Why it has no fewer.
    pub not_smaller: Vec<String>,
}

/// Plans for a group of the region `view`. `whole` is the deployment's state, which has the drivers and the hosts.
pub fn plan(view: &State, whole: &Installation, name: &str, now: Timestamp, ids: &mut Ids) -> Plan {
    let Some(group) = view.asg().group(name) else { return Plan::default() };
    let mut round = Round::new(view, &whole.asg().drivers, group, now, Ids::from_seed(ids.number()));
    round.advance_machines(whole.hosts());
    if round.plan.is_quiet() {
        round.resize();
    }
    if round.plan.commands.len() > COMMANDS_PER_PLAN {
        round.plan.commands.truncate(COMMANDS_PER_PLAN);
    }
    round.plan
}

/// Runs the planner for its reasons alone.
pub fn explain(view: &State, drivers: &Drivers, group: &Group, now: Timestamp) -> Explanation {
    let mut round = Round::new(view, drivers, group, now, Ids::from_seed(0));
    round.resize();
    let active = count(round.active().count());
    let mut why = round.why;
    why.reservation = match (active, why.needed) {
        (0, 0) => 100.0,
        // As on AWS, so that alarms on the metric carry over.
        (0, _) => 200.0,
        (active, needed) => f64::from(needed) * 100.0 / f64::from(active),
    };
    why
}

/// One look at a group.
struct Round<'a> {
    view: &'a State,
    drivers: &'a Drivers,
    group: &'a Group,
    status: &'a Status,
    provider: Option<&'a CapacityProvider>,
    settings: Settings,
    machines: Vec<&'a Machine>,
    /// The machines that have tasks, or that waiting tasks are about to use.
    busy: BTreeSet<&'a str>,
    /// The machine that consolidation would remove, and since when.
    candidate: Option<(String, Timestamp)>,
    now: Timestamp,
    ids: Ids,
    plan: Plan,
    why: Explanation,
}

fn count(items: usize) -> u32 {
    u32::try_from(items).unwrap_or(u32::MAX)
}

// === impl Round ===

impl<'a> Round<'a> {
    fn new(view: &'a State, drivers: &'a Drivers, group: &'a Group, now: Timestamp, ids: Ids) -> Self {
        static NEW: std::sync::LazyLock<Status> = std::sync::LazyLock::new(Status::default);
        Self {
            view,
            drivers,
            group,
            status: view.asg().status(&group.name).map_or(&*NEW, AsRef::as_ref),
            provider: capacity_provider::of_group(view, &group.name),
            settings: view::settings(view, group),
            machines: view.asg().machines_of(&group.name).map(AsRef::as_ref).collect(),
            busy: BTreeSet::new(),
            candidate: None,
            now,
            ids,
            plan: Plan::default(),
            why: Explanation::default(),
        }
    }

    fn resize(&mut self) {
        if self.group.is_deleting {
            return self.empty_group();
        }
        let view = self.view;
        let has_tasks = |machine: &&Machine| view::tasks(view, machine).next().is_some();
        self.busy = self.active().filter(has_tasks).map(|machine| machine.id.as_str()).collect();
        self.why.needed = count(self.busy.len());
        let mut fleet = Fleet::new(self);
        self.replace_unhealthy();
        self.grow(&mut fleet);
        self.replace_outdated(&fleet);
        self.shrink(fleet.as_ref().ok().and_then(Fleet::template));
        let cluster = fleet.ok().map(|fleet| fleet.cluster).or_else(|| self.status.cluster.clone());
        self.record(cluster);
    }

    fn record(&mut self, cluster: Option<ClusterName>) {
        // A round that changes the group has not looked for a candidate.
        let candidate = if self.plan.is_quiet() { self.candidate.take() } else { None };
        if (&cluster, &candidate) != (&self.status.cluster, &self.status.candidate) {
            self.plan
                .commands
                .insert(0, Command::Note { group: self.group.name.clone(), cluster, candidate }.into());
        }
    }

    fn active(&self) -> impl Iterator<Item = &'a Machine> + use<'a, '_> {
        self.machines.iter().copied().filter(|machine| machine.is_active())
    }

    /// Whether this time has come. If not, the planner is woken then.
    fn has_come(&mut self, at: Timestamp) -> bool {
        if at > self.now {
            self.plan.wake_at(at);
        }
        at <= self.now
    }

    /// Adds the round's one change of the group. A later one is dropped, and planned again in the next round.
    fn change(&mut self, command: Command) {
        if self.plan.is_quiet() {
            self.plan.commands.push(command.into());
        }
    }

    /// Marks machines for removal. Unless they are replaced, the desired capacity falls by their number.
    fn retire(&mut self, machines: &[&Machine], is_replaced: bool, cause: Cause, reason: String) {
        let ids = machines.iter().take(MACHINES_PER_COMMAND).map(|machine| machine.id.clone());
        let machines: Vec<String> = ids.collect();
        if machines.is_empty() {
            return;
        }
        let fewer = if is_replaced { 0 } else { count(machines.len()) };
        let (group, generation) = (self.group.name.clone(), self.group.generation);
        let desired = self.group.desired.saturating_sub(fewer);
        self.change(Command::Retire(Retire { group, generation, machines, desired, cause, reason }));
    }

    fn step(&mut self, machine: &Machine, step: Step) {
        let command = Command::Step { group: machine.group.clone(), machine: machine.id.clone(), step };
        self.plan.commands.push(command.into());
    }

    fn waiting(&self) -> String {
        match self.why.waiting_tasks {
            0 => "No task is waiting for capacity.".to_owned(),
            1 => "1 task is waiting for capacity.".to_owned(),
            tasks => format!("{tasks} tasks are waiting for capacity."),
        }
    }

    fn not_larger(&mut self, reason: String) {
        if self.why.not_larger.len() < REASONS {
            self.why.not_larger.push(reason);
        }
    }

    fn not_smaller(&mut self, reason: String) {
        if self.why.not_smaller.len() < REASONS {
            self.why.not_smaller.push(reason);
        }
    }
}

#[cfg(test)]
mod tests;
