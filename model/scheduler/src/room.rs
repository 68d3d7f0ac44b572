//! Makes room for tasks that fit nowhere: moves replicas, starting first, and otherwise asks work of a lower priority to give way
//! (docs/design/placement.md). The planners of those tasks stop them, when `handover` says so.
//!
//! * One planner decides for a whole cluster, on a copy of the state, so that no room and no task is used twice.
//! * Nothing is asked to leave unless that makes a task fit, and the same log entry promises the room to that task. Every
//!   step thus adds a task at some priority and removes none at that priority or above, so the steps end.
//! * The log entry that declares a host lost, or drains it, also promises room to that host's tasks. The outcome therefore does not
//!   depend on the order in which services are planned, and `what_if` can foretell it.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_planners::{Plan, Policy};
use berth_state::command::Command;
use berth_state::ecs::view::{heir, kept_room};
use berth_state::state::State;
use berth_types::core::id::{ClusterName, Ids, InstanceId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::QueueTasks;
use berth_types::ecs::limits::COMMANDS_PER_PLAN;
use berth_types::ecs::room::{HEIR_LEVEL, KeptRoom};
use berth_types::ecs::service::{Deployment, Service};
use berth_types::ecs::task::{DesiredStatus, Queueing, Scheduling, StopCode, Task};

use crate::handover::{self, Handover};
use crate::placement::Placer;
use crate::service::due_stand_in;
pub(crate) use need::Need;
pub(crate) use trial::{Step, Trial, with_placer};

mod clearing;
mod need;
mod quota;
mod trial;

/// How long room stays promised. It is longer than the default deregistration delay and the longest stop timeout together.
const PROMISE_TIMEOUT: Duration = Duration::from_mins(10);

/// One pass tries this many of the first waiting services, and as many of the others.
const SERVICES_PER_PASS: usize = 16;

/// The most tasks whose room is chosen in the log entry of a loss. The services place any others themselves.
const PROMISES_PER_LOSS: usize = 256;

/// Plans the moves and promises for the waiting services of one cluster.
pub fn plan(view: &State, cluster: &ClusterName, now: Timestamp, policy: &Policy, ids: &mut Ids) -> Plan {
    let mut plan = Plan::default();
    if policy.level < HEIR_LEVEL {
        return plan;
    }

    follow_promises(&mut plan, view, cluster, now, policy);

    let mut needs: Vec<_> =
        view.services_in(cluster).flat_map(|service| Need::of_waiting(view, service, now)).collect();
    if plan.has_no_commands() && !needs.is_empty() {
        needs.sort_by_cached_key(Need::order);
        if let Some(beyond) = needs.len().checked_sub(2 * SERVICES_PER_PASS) {
            // The second half starts at a random place, so that every service is tried in some pass.
            let skipped = ids.short() as usize % (beyond + 1);
            needs.drain(SERVICES_PER_PASS..SERVICES_PER_PASS + skipped);
            needs.truncate(2 * SERVICES_PER_PASS);
        }

        let mut trial = Trial::new(view, now, ids.number());
        for need in &mut needs {
            trial.meet_if_useful(need);
        }

        // Only room that other tasks must leave is promised, because a service takes free room by itself.
        for promise in trial.promises {
            if !kept_room::leaving(&promise.kept).is_empty() {
                plan.commands.push(Command::MakeRoom(Box::new(promise)));
            }
        }
    }

    plan.commands.truncate(COMMANDS_PER_PLAN);
    plan
}

/// Withdraws the promises that are of no use any more, and stops the jobs whose room is due.
fn follow_promises(plan: &mut Plan, view: &State, cluster: &ClusterName, now: Timestamp, policy: &Policy) {
    let available: BTreeSet<_> = kept_room::on(view, None).iter().map(|kept| kept.entry.task).collect();
    for (key, entry) in kept_room::promised(view).filter(|(key, _)| key.cluster == *cluster) {
        let service = view
            .service(key)
            .filter(|service| available.contains(&entry.task) && is_wanted(view, service, entry, now));
        match service.map(|service| (service, handover::of(view, service, entry, now, policy))) {
            None | Some((_, Handover::Void)) => {
                plan.commands.push(Command::WithdrawRoom(key.clone(), entry.task))
            }
            Some((service, Handover::Due(tasks, _))) => {
                let jobs = tasks.into_iter().filter(|task| task.service().is_none());
                for job in jobs {
                    plan.commands.push(requeue(job, &handover::stop_reason(service, entry), now));
                }
            }
            Some((_, Handover::Waiting)) => {
                if heir::holders(view, entry).any(|task| task.service().is_none()) {
                    plan.wake_at(now.plus(handover::RECHECK));
                }
            }
        }
    }
}

/// Adds the choice of new hosts to a plan that declares hosts lost.
pub fn add_recovery(plan: &mut Plan, view: &State, now: Timestamp, policy: &Policy, ids: &mut Ids) {
    let lost = plan.commands.iter().filter_map(|command| {
        if let Command::SetInstanceConnected { id, connected: false } = command { Some(*id) } else { None }
    });
    let lost: BTreeSet<_> = lost.collect();
    if lost.is_empty() || policy.level < HEIR_LEVEL {
        return;
    }

    let promises = promises(Trial::new(view, now, ids.number()), &lost);
    if plan.commands.len() + promises.len() > 1 {
        plan.commands = vec![Command::Together(plan.commands.drain(..).chain(promises).collect())];
    }
}

/// Adds the choice of new hosts to a command that begins to drain hosts, so that the drain does what "what if" has said.
pub fn with_drain(command: Command, view: &State, now: Timestamp, level: u32, ids: &mut Ids) -> Command {
    let mut trial = Trial::new(view, now, ids.number());
    if level < HEIR_LEVEL || !trial.apply(&command) {
        return command;
    }

    let draining = trial.state.instances().filter(|host| host.drain.is_some()).map(|host| host.id);
    let drained = draining
        .filter(|id| view.instance(*id).is_some_and(|host| host.drain.is_none() && host.connected))
        .collect();
    trial.is_drain = true;
    let promises = promises(trial, &drained);
    if promises.is_empty() { command } else { Command::Together([vec![command], promises].concat()) }
}

fn promises(trial: Trial, without: &BTreeSet<InstanceId>) -> Vec<Command> {
    let promises = trial.lose(without, PROMISES_PER_LOSS).promises.into_iter().take(PROMISES_PER_LOSS);
    promises.map(|promise| Command::MakeRoom(Box::new(promise))).collect()
}

/// Returns whether room is being made for a service whose placement has failed, or is about to be.
pub fn is_coming(view: &State, service: &Service) -> bool {
    let Some(refused) = &service.refused else { return false };
    let Some(service) = view.service(&service.key) else { return false };
    if kept_room::promised_to(view, &service.key).next().is_some() {
        return true;
    }

    Need::of_unplaced(view, service, refused.at).into_iter().any(|mut need| {
        let mut trial = Trial::new(view, refused.at, 0);
        if !need.is_indivisible() {
            need.count = 1;
        }
        trial.meet_if_useful(&mut need);
        !trial.promises.is_empty()
    })
}

/// Returns whether a service will use the room that is promised to it, and still needs others to leave for it.
fn is_wanted(view: &State, service: &Service, entry: &KeptRoom, now: Timestamp) -> bool {
    let standby = view.task(entry.task).filter(|task| task.is_standing_by());
    if standby.is_some() && heir::holders(view, entry).next().is_none() {
        return true;
    }
    let Some(promise) = &entry.promise else { return false };

    // A halted deployment starts no tasks, but an earlier one may stand in for it.
    let starts_nothing = |primary: &Deployment| {
        primary.trouble.halted
            && match standby {
                Some(task) => task.deployment() == Some(primary.id),
                None => due_stand_in(view, service).is_none(),
            }
    };
    let is_outdated = now.since(promise.at) >= PROMISE_TIMEOUT
        || !view.instance(entry.host).is_some_and(|host| host.takes_tasks())
        || service
            .primary()
            .is_some_and(|primary| starts_nothing(primary) || primary.created_at > promise.at);
    if is_outdated {
        return false;
    }

    match standby {
        Some(standby) => !fits_without_stops(view, service, entry, standby),
        None => {
            kept_room::promised_to(view, &service.key).count()
                <= kept_room::unplaced_tasks(view, &service.key)
        }
    }
}

/// Returns whether room has become free elsewhere, before any task has left for a standby task.
fn fits_without_stops(view: &State, service: &Service, entry: &KeptRoom, standby: &Task) -> bool {
    let mut leaving = kept_room::leaving(entry).iter().filter_map(|id| view.task(*id));
    let is_untouched =
        leaving.all(|task| task.desired == DesiredStatus::Running && heir::is_displaced(view, task));
    if !is_untouched || service.is_daemon() {
        return false;
    }

    let fits = |placer: &mut Placer<'_>| placer.place(&standby.needs).is_ok();
    with_placer(view, service, standby, &BTreeSet::new(), fits) == Some(true)
}

/// Stops a job, and puts a copy into the queue. The copy's id follows from the job's, so a repeated command adds no second one.
fn requeue(job: &Task, reason: &str, now: Timestamp) -> Command {
    let priority = job.scheduling.queue.map_or(0, |queueing| queueing.priority);
    let scheduling = Scheduling {
        rules: job.scheduling.rules.clone(),
        queue: Some(Queueing { priority, deadline: None, claimed_at: None }),
        ..Scheduling::default()
    };
    let id = Ids::from_seed(job.id.number()).task();
    let copy = Task { id, created_at: now, version: 1, unhealthy_at: None, scheduling, ..job.clone() };

    let mut plan = Plan::default();
    plan.stop_standalone([job], StopCode::ServiceSchedulerInitiated, reason);
    plan.commands.push(Command::QueueTasks(QueueTasks { cluster: job.cluster.clone(), tasks: vec![copy] }));
    Command::Together(plan.commands)
}
