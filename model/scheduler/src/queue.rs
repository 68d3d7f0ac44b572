//! Plans a cluster's queue: the standalone tasks that wait because the caller requested queueing or because capacity is
//! being added.
//!
//! * Tasks with a higher priority always come first. Within a priority, tasks are ordered by fair share between parties
//!   (a party is a `startedBy` value and a group). The party whose standalone tasks hold the smallest share of the
//!   cluster goes next, with its oldest task. A task's share is the largest of its CPU, memory, GPU and disk shares.
//!   See [`order`].
//! * A task that does not fit anywhere does not block the queue: later tasks that fit are placed.
//! * Small tasks cannot starve a large one. The first task that is overtaken after waiting for [`CLAIM_DELAY`], and that
//!   would fit if standalone tasks ended, gets a **claim**, unless another task of its priority has one. It then comes
//!   first in its priority, and the instance closest to fitting it is reserved against later tasks. The number of
//!   reserved instances doubles as the claim ages, up to half of the instances that could take the task. See [`claim`].
//! * A task that still does not fit at its deadline is stopped, with a reason that names the closest matching instance.
//!
//! The claims of services come before all of these (see [`crate::claims`]). A service places its own waiting tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_planners::Plan;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, Ids, TaskId};
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::{PlaceTasks, QueuedPlacement, StopTasks};
use berth_types::ecs::limits::{COMMANDS_PER_PLAN, PLACED_PER_PLAN};
use berth_types::ecs::task::{StopCode, Task};

use self::kinds::Placers;
use self::order::QueueOrder;
use super::gpu;

mod bad_hosts;
mod claim;
mod kinds;
mod order;

/// How long a queued task must wait before instances can be reserved for it.
pub const CLAIM_DELAY: Duration = Duration::from_secs(60);

/// How often the queue plans while a service's claim or a host's failure holds a task back.
const RECHECK: Duration = Duration::from_secs(2);

/// A task's position in its cluster's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The number of tasks ahead of this task.
    pub before: usize,
    /// The total number of tasks in the queue.
    pub waiting: usize,
    /// The number of container instances that are reserved for this queued task.
    pub reserved_instances: usize,
}

/// Plans one cluster's queue: places the queued tasks that fit, and stops those that timed out.
pub fn plan(view: &State, cluster: &ClusterName, now: Timestamp, ids: &mut Ids) -> Plan {
    let mut plan = Plan::default();
    if view.queued_in(cluster).next().is_none() {
        return plan;
    }

    let mut planner = Planner {
        now,
        placers: Placers::new(view, cluster, ids.short(), now),
        placed: Vec::new(),
        overdue: Vec::new(),
        claimed: BTreeSet::new(),
        overtaken: None,
        claim: None,
    };

    let mut order = QueueOrder::new(view, cluster);
    while let Some(task) = order.next() {
        if planner.placed.len() == PLACED_PER_PLAN {
            plan.wake_at(now);
            break;
        }
        if planner.place(task) {
            order.count(task);
        } else if let Some(deadline) = deadline(task).filter(|at| *at > now) {
            plan.wake_at(deadline);
        }
    }

    planner.finish(view, &mut plan);
    plan
}

/// The state of one planning pass over a queue.
struct Planner<'a> {
    now: Timestamp,
    placers: Placers<'a>,
    placed: Vec<Task>,
    /// The tasks that did not fit and whose deadline has passed.
    overdue: Vec<&'a Task>,
    /// The priority levels at which a queued task already has instances reserved.
    claimed: BTreeSet<i32>,
    /// The first queued task that fitted on no instance and is eligible to have instances reserved for it.
    overtaken: Option<TaskId>,
    /// The queued task for which instances are to be reserved. It is set to `overtaken` once a later task has been
    /// placed ahead of that task.
    claim: Option<TaskId>,
}

/// Returns the task's position in the queue, or `None` if the task is not queued.
pub fn position(view: &State, task: &Task, now: Timestamp) -> Option<Position> {
    if !task.is_queued() {
        return None;
    }

    let mut order = QueueOrder::new(view, &task.cluster);
    let mut before = None;
    let mut waiting = 0;
    while let Some(next) = order.next() {
        if next.id == task.id {
            before = Some(waiting);
        }
        waiting += 1;
        order.count(next);
    }

    let reserved_instances =
        claim::reserved_instances(task, now, &mut Placers::new(view, &task.cluster, 0, now)).len();
    Some(Position { before: before?, waiting, reserved_instances })
}

fn deadline(task: &Task) -> Option<Timestamp> {
    task.scheduling.queue.and_then(|queue| queue.deadline)
}

fn priority(task: &Task) -> i32 {
    task.scheduling.queue.map_or(0, |queue| queue.priority)
}

/// Returns the commands that stop the queued tasks that timed out. Tasks of one kind have the same stop reason, and
/// share a command.
fn expiries<'a>(overdue: &[&'a Task], placers: &mut Placers<'a>) -> Vec<Command> {
    let mut stops: Vec<StopTasks> = Vec::new();
    for task in overdue {
        let Some(reason) = placers.timeout(task) else { continue };
        let open = |stop: &&mut StopTasks| stop.reason == reason && stop.tasks.len() < TASKS_PER_COMMAND;
        if let Some(stop) = stops.iter_mut().find(open) {
            stop.tasks.push(task.id);
            continue;
        }
        stops.push(StopTasks {
            service: None,
            tasks: vec![task.id],
            code: StopCode::TaskFailedToStart,
            reason,
        });
    }
    stops.into_iter().map(Command::StopTasks).collect()
}

// === impl Planner ===

impl<'a> Planner<'a> {
    /// Tries to place the next task of the queue, and returns whether it was placed.
    fn place(&mut self, task: &'a Task) -> bool {
        if let Some((instance, decision)) = self.placers.place(task) {
            let mut task = Task { instance, ..task.clone() };
            task.scheduling.decision = Some(decision.into());
            self.placed.push(task);
            self.claim = self.claim.or(self.overtaken);
            return true;
        }

        if deadline(task).is_some_and(|at| at <= self.now) || self.placers.is_out_of_hosts(task) {
            self.overdue.push(task);
            return false;
        }

        let reserved = claim::reserved_instances(task, self.now, &mut self.placers);
        if !reserved.is_empty() {
            self.claimed.insert(priority(task));
            self.placers.claim(task, reserved);
        } else if self.overtaken.is_none()
            && !self.claimed.contains(&priority(task))
            && claim::is_due(task, self.now, &mut self.placers)
        {
            self.overtaken = Some(task.id);
        }
        false
    }

    fn finish(mut self, view: &State, plan: &mut Plan) {
        if self.placers.needs_recheck() {
            plan.wake_at(self.now.plus(RECHECK));
        }

        gpu::assign(view, &mut self.placed);
        let placings: Vec<QueuedPlacement> = self.placed.iter().map(QueuedPlacement::of).collect();
        if !placings.is_empty() {
            plan.notes.push(format!("placed {} queued tasks", placings.len()));
            plan.commands.push(Command::PlaceTasks(PlaceTasks { placings, claim: self.claim }));
        }

        plan.commands.extend(expiries(&self.overdue, &mut self.placers));
        if plan.commands.len() > COMMANDS_PER_PLAN {
            plan.commands.truncate(COMMANDS_PER_PLAN);
            plan.wake_at(self.now);
        }
    }
}

#[cfg(test)]
mod tests;
