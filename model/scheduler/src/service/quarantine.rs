//! Decides whether and when a task with a finding is quarantined (docs/design/runtime-monitoring.md).
//!
//! A service's task is killed only while at least half of the desired tasks stay healthy without it. Otherwise its
//! replacement starts first, and if that is impossible the quarantine is declined. A plan kills at most one running
//! task of each group, so that two tasks never count each other as survivors.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use berth_planners::{Plan, Policy};
use berth_state::command::Command;
use berth_state::ecs::view::quarantine::overlap_obstacle;
use berth_state::state::State;
use berth_types::core::id::TaskId;
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::core::time::Timestamp;
use berth_types::ecs::limits::{QUARANTINES, QUARANTINES_PER_GROUP, QUARANTINES_PER_HOUR};
use berth_types::ecs::placement::rejection::PlacementFailure;
use berth_types::ecs::quarantine::{Command as Step, Record, Status};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;

use super::health::{HealthEvaluator, Readiness};
use super::routing::is_wanted;

/// How long a task may wait for healthy tasks to take over.
const PATIENCE: Duration = Duration::from_secs(600);

/// How often a service with an open record is planned. What it waits for may be the passing of time.
const RECHECK: Duration = Duration::from_secs(1);

/// Quarantines the tasks that no service wants to keep running.
pub fn plan(view: &State, now: Timestamp) -> Plan {
    let is_wanted_by_service =
        |id: TaskId| view.task(id).is_some_and(|task| is_wanted(task) && task.service().is_some());
    let open = view.quarantine.records.iter().filter(|(_, record)| record.status.is_open());
    let kills = open
        .filter(|(id, _)| !is_wanted_by_service(**id))
        .map(|(id, _)| Step::Kill { task: *id, survivors: Vec::new() });
    super::bounded(Plan { commands: kills.map(Command::Quarantine).collect(), ..Plan::default() }, now)
}

/// Plans the next step for one of a service's tasks that has an open record.
pub(super) fn plan_service(view: &State, service: &Service, now: Timestamp, policy: &Policy) -> Plan {
    let mut plan = Plan::default();
    let records = &view.quarantine.records;
    if records.is_empty() {
        return plan;
    }

    let tasks = view.tasks_of(&service.key).filter(|task| is_wanted(task));
    let open = tasks
        .filter_map(|task| Some((task, records.get(&task.id).filter(|record| record.status.is_open())?)));
    // A task that is being replaced goes first. Otherwise its replacement could be killed in its favour.
    let first = open.min_by_key(|(_, record)| (record.status != Status::Replacing, record.updated_at));
    let Some((task, record)) = first else { return plan };

    let is_recent = |other: &&Record| {
        other.cluster == record.cluster
            && other.group == record.group
            && other.is_recent(Status::Quarantined, now)
    };
    let step =
        Case { view, service, task, now, policy }.decide(record, records.values().filter(is_recent).count());
    plan.commands.extend(step.map(Command::Quarantine));
    plan.wake_at(now.plus(RECHECK));
    plan
}

/// Plans the removal of the records of stopped tasks, if they are too old or too many.
pub fn expire(view: &State, now: Timestamp) -> Plan {
    let is_over = |id: TaskId| view.task(id).is_none_or(|task| task.is_stopped());
    let mut ended: Vec<_> = view
        .quarantine
        .records
        .iter()
        .filter(|(id, record)| !record.status.is_open() && is_over(**id))
        .collect();
    // Declined records keep no containers, so they go first.
    ended.sort_by_key(|(_, record)| (record.status == Status::Declined, Reverse(record.updated_at)));

    let mut by_group = BTreeMap::new();
    let mut kept = 0;
    let mut expired = Vec::new();
    for (id, record) in ended {
        let in_group = by_group.entry((&record.cluster, &record.group)).or_insert(0);
        // The hourly limit counts these records, so other groups must not push them out.
        let is_counted = record.is_recent(Status::Quarantined, now)
            && view.task(*id).is_some_and(|task| task.service().is_some());
        if now < record.expires_at()
            && *in_group < QUARANTINES_PER_GROUP
            && (kept < QUARANTINES || is_counted)
        {
            *in_group += 1;
            kept += 1;
        } else {
            expired.push(*id);
        }
    }

    let mut plan = Plan::default();
    expired.truncate(TASKS_PER_COMMAND);
    if !expired.is_empty() {
        plan.commands.push(Command::Quarantine(Step::Release(expired)));
    }
    plan
}

/// A task with a finding that its service still wants.
struct Case<'a> {
    view: &'a State,
    service: &'a Service,
    task: &'a Task,
    now: Timestamp,
    policy: &'a Policy,
}

// === impl Case ===

impl Case<'_> {
    /// `recent` is the number of the service's tasks that were quarantined within the last hour.
    fn decide(&self, record: &Record, recent: usize) -> Option<Step> {
        let service = self.service;
        let task = self.task.id;
        let decline = |reason: String| Some(Step::Decline { task, reason });
        if service.is_daemon() {
            return decline("It is a daemon's only task on its host.".to_owned());
        }
        if record.status == Status::Pending && recent >= QUARANTINES_PER_HOUR {
            return decline(format!(
                "{recent} tasks of the service were quarantined within an hour, so replacing them does not help."
            ));
        }

        if let Some(survivors) = self.survivors(&[Readiness::Healthy]) {
            return Some(Step::Kill { task, survivors });
        }
        if self.now.since(record.updated_at) >= PATIENCE {
            let cause = service.refused.as_ref().map(|refused| {
                format!(" No host can take a task ({}).", PlacementFailure::text(&refused.groups))
            });
            let minutes = PATIENCE.as_secs() / 60;
            return decline(format!(
                "The service needs it, and no replacement was healthy within {minutes} minutes.{}",
                cause.unwrap_or_default()
            ));
        }

        let are_enough_starting =
            || self.survivors(&[Readiness::Healthy, Readiness::Warming, Readiness::Pending]).is_some();
        match overlap_obstacle(self.view, service, self.task) {
            Some(_) if are_enough_starting() => None,
            Some(obstacle) => decline(format!(
                "The service needs it, and a replacement cannot start beside it: {obstacle}."
            )),
            // The service planner would stop a task that is still starting at once.
            None => {
                (record.status == Status::Pending && self.task.is_running()).then_some(Step::Replace(task))
            }
        }
    }

    /// Returns enough other tasks of such readiness to keep the service up, if there are that many. Tasks of another
    /// deployment do not count, because they may get no traffic.
    fn survivors(&self, accepted: &[Readiness]) -> Option<Vec<TaskId>> {
        let evaluator = HealthEvaluator::new(self.view, self.service, self.now, self.policy);
        let others = self.view.tasks_of(&self.service.key).filter(|other| {
            let host = self.view.instance(other.instance);
            let host = host.filter(|host| host.is_heard());
            other.id != self.task.id
                && other.deployment() == self.task.deployment()
                && is_wanted(other)
                && host.is_some_and(|host| accepted.contains(&evaluator.evaluate(other, host).readiness))
        });
        let needed = usize::try_from(self.service.desired_count.div_ceil(2).max(1)).unwrap_or(usize::MAX);
        let survivors: Vec<TaskId> = others.map(|other| other.id).take(needed).collect();
        (survivors.len() == needed).then_some(survivors)
    }
}
