//! Makes room for tasks that fit nowhere: moves replicas, starting first, and otherwise stops work of a lower priority
//! (ADR 100).
//!
//! * One planner decides for a whole cluster, on a copy of the state, so that no room and no task is used twice.
//! * Nothing moves or stops unless that makes a task fit, and the same log entry promises the room to that task. Every
//!   step thus adds a task at some priority and removes none at that priority or above, so the steps end.
//! * The log entry that declares a host lost, or drains it, also promises room to that host's tasks. The outcome therefore does not
//!   depend on the order in which services are planned, and `what_if` can foretell it.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_planners::ecs::disruption::{Subject, permit};
use berth_planners::{Plan, Policy};
use berth_state::command::Command;
use berth_state::ecs::view::kept_room;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, Ids, InstanceId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::limits::COMMANDS_PER_PLAN;
use berth_types::ecs::priority;
use berth_types::ecs::room::{KeptRoom, PROMISE_LEVEL};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::DesiredStatus;

use crate::mobility::replacement;
pub(crate) use need::Need;
pub(crate) use trial::{Step, Trial, with_placer};

mod clearing;
mod need;
mod trial;

/// How long a service that lacks a task waits for the move of a task with a lower priority. That task is then stopped.
const MOVE_PATIENCE: Duration = Duration::from_secs(10);

/// How long room stays promised. It is longer than the default deregistration delay and the longest stop timeout together.
const PROMISE_TIMEOUT: Duration = Duration::from_mins(10);

/// One pass tries this many of the first waiting services, and as many of the others.
const SERVICES_PER_PASS: usize = 16;

/// The most tasks whose room is chosen in the log entry of a loss. The services place any others themselves.
const PROMISES_PER_LOSS: usize = 256;

/// Plans the moves and stops for the waiting services of one cluster.
pub fn plan(view: &State, cluster: &ClusterName, now: Timestamp, policy: &Policy, ids: &mut Ids) -> Plan {
    let mut plan = Plan::default();
    if policy.level < PROMISE_LEVEL {
        return plan;
    }
    let available: BTreeSet<_> = kept_room::on(view, None).iter().map(|kept| kept.entry.task).collect();
    for (key, entry) in kept_room::promised(view).filter(|(key, _)| key.cluster == *cluster) {
        let service = view.service(key).filter(|_| available.contains(&entry.task));
        if service.and_then(|service| follow(view, service, entry, now, &mut plan)).is_none() {
            plan.commands.push(Command::WithdrawRoom(key.clone(), entry.task));
        }
    }
    let mut needs: Vec<_> =
        view.services_in(cluster).flat_map(|it| Need::of_waiting(view, it, now)).collect();
    if plan.has_no_commands() && !needs.is_empty() {
        needs.sort_by_cached_key(Need::order);
        if let Some(beyond) = needs.len().checked_sub(2 * SERVICES_PER_PASS) {
            let skipped = ids.short() as usize % (beyond + 1);
            needs.drain(SERVICES_PER_PASS..SERVICES_PER_PASS + skipped);
            needs.truncate(2 * SERVICES_PER_PASS);
        }
        let mut trial = Trial::new(view, now, ids.number());
        needs.iter_mut().for_each(|need| trial.meet(need));
        // Only room that other tasks must leave is promised, because a service takes free room by itself.
        let made = trial.promises.into_iter().filter(|it| !kept_room::leaving(&it.kept).is_empty());
        plan.commands.extend(made.map(|it| Command::MakeRoom(Box::new(it))));
    }
    plan.commands.truncate(COMMANDS_PER_PLAN);
    plan
}

/// Adds the choice of new hosts to a plan that declares hosts lost.
pub fn add_recovery(plan: &mut Plan, view: &State, now: Timestamp, policy: &Policy, ids: &mut Ids) {
    let lost = plan.commands.iter().filter_map(|command| {
        if let Command::SetInstanceConnected { id, connected: false } = command { Some(*id) } else { None }
    });
    let lost: BTreeSet<_> = lost.collect();
    if lost.is_empty() || policy.level < PROMISE_LEVEL {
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
    if level < PROMISE_LEVEL || !trial.apply(&command) {
        return command;
    }
    let draining = trial.state.instances().filter(|host| host.drain.is_some()).map(|host| host.id);
    let drained = draining
        .filter(|id| view.instance(*id).is_some_and(|it| it.drain.is_none() && it.connected))
        .collect();
    let promises = promises(trial, &drained);
    if promises.is_empty() { command } else { Command::Together([vec![command], promises].concat()) }
}

fn promises(trial: Trial, without: &BTreeSet<InstanceId>) -> Vec<Command> {
    let promises = trial.lose(without, PROMISES_PER_LOSS).promises.into_iter().take(PROMISES_PER_LOSS);
    promises.map(|it| Command::MakeRoom(Box::new(it))).collect()
}

/// Returns whether room is being made for a service whose placement has failed, or is about to be.
pub fn is_coming(view: &State, service: &Service) -> bool {
    let Some((service, refused)) = view.service(&service.key).zip(service.refused.as_ref()) else {
        return false;
    };
    kept_room::promised_to(view, &service.key).next().is_some()
        || Need::of_unplaced(view, service, refused.at).into_iter().any(|mut need| {
            let mut trial = Trial::new(view, refused.at, 0);
            need.count = 1;
            trial.meet(&mut need);
            !trial.promises.is_empty()
        })
}

/// Hurries the moves that a promise waits for. Returns `None` if the promise will not be met, or not be used.
fn follow(view: &State, service: &Service, entry: &KeptRoom, now: Timestamp, plan: &mut Plan) -> Option<()> {
    let promise = entry.promise.as_ref().filter(|it| now.since(it.at) < PROMISE_TIMEOUT)?;
    view.instance(entry.host).filter(|host| host.takes_tasks())?;
    if service.primary().is_some_and(|it| it.trouble.halted || it.created_at > promise.at) {
        return None;
    }
    let is_short = kept_room::staying_tasks(view, &service.key).count() < service.desired_count as usize;
    let leaving = promise.leaving.iter().filter_map(|id| view.task(*id));
    for task in leaving.filter(|task| task.shown_desired() == DesiredStatus::Running) {
        let owner = view.service(&task.service()?)?;
        replacement(view, owner, task)?;
        if is_short && clearing::may_stop(view, service, (task, priority::of_service(owner)), now) {
            let deadline = promise.at.plus(MOVE_PATIENCE);
            if now < deadline {
                plan.wake_at(deadline);
            } else if let Ok(permit) = permit(view, Subject::Tasks(&[task.id]), now) {
                let stop = clearing::stop(view, task, &service.key, entry.task);
                plan.commands.push(permit.guard(Command::StopTasks(stop)));
            }
        }
    }
    Some(())
}
