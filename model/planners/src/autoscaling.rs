//! The planner for one Auto Scaling group: advances its machines through their lifecycle, and brings their number to
//! the desired capacity.
//!
//! Each run of the planner changes the set of active machines at most once, and the next run sees the result. The
//! planner never calls a driver. Instead, the leader's worker calls the driver for each machine whose phase requires a
//! call.

use std::collections::BTreeSet;

use berth_state::autoscaling::view;
use berth_state::ecs::view::capacity_provider::{self, Settings};
use berth_state::state::{Installation, State};
use berth_types::autoscaling::limits::MACHINES_PER_COMMAND;
use berth_types::autoscaling::machine::{Cause, Machine};
use berth_types::autoscaling::{Command, Drivers, Group, Retire, Status, Step};
use berth_types::core::id::{ClusterName, Ids};
use berth_types::core::time::Timestamp;
use berth_types::ecs::capacity_provider::CapacityProvider;
use berth_types::ecs::limits::COMMANDS_PER_PLAN;

use self::fleet::Fleet;
use crate::Plan;

mod consolidate;
mod fleet;
pub mod inventory;
mod lifecycle;
mod pack;
mod replace;
mod scale_in;
mod scale_out;
pub mod scaling;

/// The maximum number of reasons in each list of an [`Explanation`].
const MAX_REASONS: usize = 20;

/// An explanation of why an Auto Scaling group has its current size.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Explanation {
    /// The number of PROVISIONING tasks that are waiting for capacity from this group.
    pub waiting_tasks: u32,
    /// The number of machines that run tasks or are needed for waiting tasks.
    pub needed: u32,
    /// The metric `CapacityProviderReservation`: needed machines as a percentage of active machines.
    pub reservation: f64,
    /// The reasons why the group is not scaling out.
    pub not_larger: Vec<String>,
    /// The reasons why the group is not scaling in.
    pub not_smaller: Vec<String>,
}

/// Plans the next commands for the group `name` in the region `view`. `whole` is the installation's state, which holds
/// the drivers and the hosts.
pub fn plan(view: &State, whole: &Installation, name: &str, now: Timestamp, ids: &mut Ids) -> Plan {
    let Some(group) = view.asg().group(name) else { return Plan::default() };
    let mut round = Planner::new(view, &whole.asg().drivers, group, now, Ids::from_seed(ids.number()));
    round.advance_machines(whole.hosts());
    if round.plan.has_no_commands() {
        round.resize();
    }
    if round.plan.commands.len() > COMMANDS_PER_PLAN {
        round.plan.commands.truncate(COMMANDS_PER_PLAN);
    }
    round.plan
}

/// Runs the planner only to explain the group's size, and discards its commands.
pub fn explain(view: &State, drivers: &Drivers, group: &Group, now: Timestamp) -> Explanation {
    let mut round = Planner::new(view, drivers, group, now, Ids::from_seed(0));
    round.resize();
    let active = count(round.active().count());
    let mut why = round.explanation;
    why.reservation = match (active, why.needed) {
        (0, 0) => 100.0,
        // AWS reports a `CapacityProviderReservation` of 200 when an empty group needs machines. Report the same, so
        // that existing alarms on the metric work.
        (0, _) => 200.0,
        (active, needed) => f64::from(needed) * 100.0 / f64::from(active),
    };
    why
}

/// The working state of one run of the planner for a group.
struct Planner<'a> {
    view: &'a State,
    drivers: &'a Drivers,
    group: &'a Group,
    status: &'a Status,
    provider: Option<&'a CapacityProvider>,
    settings: Settings,
    machines: Vec<&'a Machine>,
    /// The machines that have tasks, or that waiting tasks are about to use.
    busy: BTreeSet<&'a str>,
    /// The candidate for consolidation: the machine whose tasks would fit on the other machines, and the time at which
    /// it became the candidate.
    candidate: Option<(String, Timestamp)>,
    now: Timestamp,
    ids: Ids,
    plan: Plan,
    explanation: Explanation,
}

pub fn count(items: usize) -> u32 {
    u32::try_from(items).unwrap_or(u32::MAX)
}

// === impl Planner ===

impl<'a> Planner<'a> {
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
            explanation: Explanation::default(),
        }
    }

    fn resize(&mut self) {
        if self.group.is_deleting {
            return self.empty_group();
        }
        let view = self.view;
        let has_tasks = |machine: &&Machine| view::tasks(view, machine).next().is_some();
        self.busy = self.active().filter(has_tasks).map(|machine| machine.id.as_str()).collect();
        self.explanation.needed = count(self.busy.len());
        let mut fleet = Fleet::new(self);
        self.replace_unhealthy();
        self.scale_out(&mut fleet);
        self.replace_outdated(&fleet);
        self.scale_in(fleet.as_ref().ok().and_then(Fleet::template));
        let cluster = fleet.ok().map(|fleet| fleet.cluster).or_else(|| self.status.cluster.clone());
        self.record(cluster);
    }

    fn record(&mut self, cluster: Option<ClusterName>) {
        // Clear the machine chosen for consolidation if this planner run changes the group, because such a run skips
        // the search for that machine.
        let candidate = if self.plan.has_no_commands() { self.candidate.take() } else { None };
        if (&cluster, &candidate) != (&self.status.cluster, &self.status.candidate) {
            self.plan
                .commands
                .insert(0, Command::Note { group: self.group.name.clone(), cluster, candidate }.into());
        }
    }

    fn active(&self) -> impl Iterator<Item = &'a Machine> + use<'a, '_> {
        self.machines.iter().copied().filter(|machine| machine.is_active())
    }

    /// Returns whether the time `at` has been reached. If not, schedules the planner to wake at that time.
    fn is_due_or_wake(&mut self, at: Timestamp) -> bool {
        if at > self.now {
            self.plan.wake_at(at);
        }
        at <= self.now
    }

    /// Adds a command that changes the group. If this planner run already has a command, the new command is dropped,
    /// and the next run plans it again.
    fn change(&mut self, command: Command) {
        if self.plan.has_no_commands() {
            self.plan.commands.push(command.into());
        }
    }

    /// Marks machines for removal. Unless `is_replaced` is set, lowers the desired capacity by their number.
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
        match self.explanation.waiting_tasks {
            0 => "No task is waiting for capacity.".to_owned(),
            1 => "1 task is waiting for capacity.".to_owned(),
            tasks => format!("{tasks} tasks are waiting for capacity."),
        }
    }

    fn not_larger(&mut self, reason: String) {
        if self.explanation.not_larger.len() < MAX_REASONS {
            self.explanation.not_larger.push(reason);
        }
    }

    fn not_smaller(&mut self, reason: String) {
        if self.explanation.not_smaller.len() < MAX_REASONS {
            self.explanation.not_smaller.push(reason);
        }
    }
}
