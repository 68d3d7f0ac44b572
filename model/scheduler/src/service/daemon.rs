//! Plans DAEMON services, which run one task on every matching instance.
//!
//! An instance matches if it is ACTIVE and connected, and satisfies the task definition and the placement constraints.
//! Free capacity does not matter, because daemons claim theirs (see `claims`). Each instance is planned independently,
//! except that the minimum healthy percentage over all instances limits how many old tasks a deployment stops. An
//! instance never runs two tasks: the old one stops once the new one is prepared.
//!
//! * On a DRAINING instance, the daemon task stays until all other tasks have stopped: it is the first to start and the
//!   last to stop.
//! * Nothing is planned for a lost instance, because the status of its task is unknown.
//! * A task on an instance that no longer matches is stopped.
//! * A managed daemon ([`berth_types::ecs::daemon`]) replaces at least one task at a time and waits for its bake time after
//!   each batch. After a deployment that failed without a rollback, it replaces none but still fills vacant instances.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use berth_planners::{Plan, Policy};
use berth_state::command::Command;
use berth_state::ecs::view::fit::Images;
use berth_state::ecs::view::launch;
use berth_state::state::State;
use berth_types::core::id::{Ids, InstanceId};
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::core::time::Timestamp;
use berth_types::ecs::capacity_provider::ATTRIBUTE;
use berth_types::ecs::command::{AdvanceService, RolloutStep, StartTasks};
use berth_types::ecs::daemon::Settings;
use berth_types::ecs::placement::rejection::InstanceRejection;
use berth_types::ecs::placement::{Decision, DecisionMethod, PlacementRules};
use berth_types::ecs::service::{Deployment, DeploymentStatus, NewEvent, Rollout, Service, ServiceAction};
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::TaskDefinition;

use self::inventory::DaemonInventory;
use super::health::started_at;
use super::inventory::{is_taking_over, pace_of};
use super::standby::{Heirs, stand_by};
use super::start::{PlacementResult, Template};
use super::{
    PLACEMENT_RETRY, backoff, completed, events, placement_failure, push_stops, push_unhealthy_stops,
};
use crate::eligibility::can_prepare;
use crate::gpu;
use crate::placement::{CountScope, Placer, Rejections, Request};

mod inventory;

/// What happens to the deployment once every matching instance runs its daemon task.
pub(super) enum Completion {
    /// The deployment completes, because it is the one being rolled out. Holds the rollout step, if any, that marks the
    /// service deployment as finished.
    Reached(Option<RolloutStep>),
    /// The deployment does not complete yet, because a lifecycle hook has not finished or the bake time has not
    /// elapsed.
    Deferred,
}

/// Plans one ACTIVE DAEMON service. `primary` is the deployment whose tasks should be running now.
pub(super) fn plan(
    view: &State,
    service: &Service,
    primary: &Deployment,
    completion: Completion,
    now: Timestamp,
    policy: &Policy,
    ids: &mut Ids,
) -> Plan {
    let Some(definition) = view.task_definition(&primary.task_definition) else {
        let notes = vec![format!("task definition {} no longer exists", primary.task_definition)];
        return Plan { notes, ..Plan::default() };
    };

    let mut planner = Planner { view, service, primary, definition, now, policy, plan: Plan::default() };
    let inventory = planner.inventory();
    let mut new_events = Vec::new();
    let is_baking = planner.is_baking();
    let outgoing = planner.stop(&inventory, is_baking, &mut new_events);
    planner.start(&inventory, outgoing, ids, &mut new_events);
    planner.advance(&inventory, if is_baking { Completion::Deferred } else { completion }, new_events);
    planner.plan
}

/// The state of one planning pass over a DAEMON service.
struct Planner<'a> {
    view: &'a State,
    service: &'a Service,
    primary: &'a Deployment,
    definition: &'a TaskDefinition,
    now: Timestamp,
    policy: &'a Policy,
    plan: Plan,
}

// === impl Planner ===

impl<'a> Planner<'a> {
    fn images(&self) -> Images<'a> {
        Images::of_deployment(self.view, self.service, self.primary)
    }

    /// Starts tasks on the vacant instances, and prepares the replacements of the `outgoing` tasks.
    fn start(
        &mut self,
        inventory: &DaemonInventory,
        outgoing: Vec<&'a Task>,
        ids: &mut Ids,
        new_events: &mut Vec<NewEvent>,
    ) {
        let mut vacant: Vec<_> = inventory.vacant.iter().map(|id| (*id, None)).collect();
        vacant.extend(outgoing.into_iter().map(|old| (old.instance, Some(old))));
        if let Some(at) = backoff::not_before(self.primary, self.policy).filter(|at| *at > self.now) {
            let waiting = vacant.extract_if(.., |(id, _)| inventory.crashed.contains(id)).count();
            if waiting > 0 {
                self.plan.wake_at(at);
                self.plan
                    .notes
                    .push(format!("{waiting} tasks are in backoff after {} crashes", self.primary.crashes));
                if self.primary.crashes >= backoff::CRASH_LOOP_THRESHOLD {
                    new_events.push(events::crash_loop(self.service));
                }
            }
        }

        let placed = self.place(&vacant, ids);
        self.plan.commands.extend(placement_failure::to_record(self.service, &placed, self.now));
        if let Some(refusals) = &placed.rejections {
            self.plan.wake_at(self.now.plus(PLACEMENT_RETRY));
            self.plan.notes.push(refusals.summary());
            new_events.push(
                ServiceAction::TaskPlacementFailure.with(refusals.event(self.service.key.name.as_str())),
            );
        }

        for tasks in placed.tasks.chunks(TASKS_PER_COMMAND) {
            let service = Some((self.service.key.clone(), self.service.generation));
            self.plan.commands.push(Command::StartTasks(StartTasks { service, tasks: tasks.to_vec() }));
        }
    }

    fn place(&mut self, vacant: &[(InstanceId, Option<&Task>)], ids: &mut Ids) -> PlacementResult {
        if vacant.is_empty() {
            return PlacementResult::default();
        }

        // No placement rules are needed: the instances already match the constraints, and this planner itself ensures
        // one task per instance.
        let rules = PlacementRules::default();
        let leaving = BTreeSet::new();
        let mut placer = Placer::new(&Request {
            view: self.view,
            cluster: &self.service.key.cluster,
            is_fargate: false,
            rules: &rules,
            facts: &self.definition.facts,
            images: self.images(),
            counted: CountScope::Service { key: &self.service.key, leaving: &leaving },
            zone: None,
            seed: 0,
        });
        let template = Template::new(self.service, self.primary, self.definition, self.now);

        let mut placed = PlacementResult::default();
        let mut refused: Vec<InstanceRejection> = Vec::new();
        let mut standbys = Vec::new();
        // The old tasks that stop at once, because their hosts cannot prepare a replacement.
        let mut unprepared = Vec::new();
        for &(id, old) in vacant {
            let result = match old {
                Some(old) => placer.place_after(old, template.needs()),
                None => placer.place_on(id, template.needs()),
            };
            match (result.map(|()| template.task(ids, id, self.decision(id))), old) {
                (Ok(task), None) => placed.tasks.push(task),
                (Ok(task), Some(old)) if can_prepare(self.view, self.policy, id) => {
                    standbys.push(stand_by(task, old))
                }
                (Ok(_), Some(old)) => unprepared.push(old.id),
                (Err(rejection), _) => {
                    let mut heirs = Heirs::new(self.view, self.service, self.policy).on(id);
                    match heirs.stand_by(&template.task(ids, id, self.decision(id)), old) {
                        Some(heir) => standbys.push(heir),
                        None => refused.push(rejection),
                    }
                }
            }
        }

        push_stops(&mut self.plan, self.service, &unprepared, &events::scaling_reason(self.primary.id));
        gpu::assign(self.view, &mut placed.tasks);
        placed.tasks.extend(standbys);
        if self.service.key.name.daemon().is_some() {
            for task in &mut placed.tasks {
                let provider = self.view.instance(task.instance).and_then(|host| host.attribute(ATTRIBUTE));
                launch::assign(self.view, task, provider);
            }
        }

        placed.unplaced = u32::try_from(refused.len()).unwrap_or(u32::MAX);
        placed.rejections = (!refused.is_empty()).then(|| Rejections::new(refused));
        placed
    }

    fn decision(&self, id: InstanceId) -> Decision {
        let zone = self.view.instance(id).map_or("", |instance| instance.zone());
        Decision::predetermined(DecisionMethod::Daemon, zone)
    }

    /// Returns whether a managed daemon's deployment is in its bake time, counted from the newest task's start.
    /// Instances that joined after the deployment began are ignored, because a growing fleet would otherwise prolong
    /// the bake time indefinitely.
    fn is_baking(&mut self) -> bool {
        let view = self.view;
        let key = &self.service.key;
        let primary = self.primary;
        let time = match pace_of(self.service, primary) {
            Some(pace) => pace.delay.max(pace.monitor),
            None => view.daemons().settings(key, primary.id).map_or(Duration::ZERO, Settings::bake_time),
        };
        if time.is_zero() || !self.service.records.current().is_some_and(|record| record.is_forward()) {
            return false;
        }

        let counts = |task: &&Arc<Task>| {
            task.deployment() == Some(primary.id)
                && task.is_running()
                && view.instance(task.instance).is_some_and(|host| host.registered_at <= primary.created_at)
        };
        let until = view.tasks_of(key).filter(counts).map(|task| started_at(task).plus(time)).max();
        let Some(until) = until.filter(|until| *until > self.now) else { return false };
        self.plan.wake_at(until);
        true
    }

    /// Stops the tasks that are surplus, or whose replacements are prepared. Returns the tasks that are next in turn.
    fn stop(
        &mut self,
        inventory: &DaemonInventory,
        is_baking: bool,
        new_events: &mut Vec<NewEvent>,
    ) -> Vec<&'a Task> {
        let mut floor = self.service.bounds.floor(inventory.matching);
        if self.service.key.name.daemon().is_some() {
            floor = floor.min(inventory.matching.saturating_sub(1));
        }
        if let Some(pace) = self.service.settings.rolling_update.filter(|pace| pace.parallelism > 0) {
            floor = floor.max(inventory.matching.saturating_sub(pace.parallelism));
        }
        let mut spare = inventory.healthy.saturating_sub(floor);

        // Old tasks are kept if the quota would leave no room for any replacement.
        let excess = self.view.replacement_excess(&self.service.key, &self.definition.facts.requirements());
        if !inventory.old.is_empty()
            && let Some(excess) = excess
        {
            self.plan.wake_at(self.now.plus(PLACEMENT_RETRY));
            new_events
                .push(ServiceAction::TaskPlacementFailure.with(excess.event(self.service.key.name.as_str())));
        }

        let is_paused = is_baking || self.primary.trouble.halted || excess.is_some();
        let view = self.view;
        let mut old: Vec<(&Task, bool)> = Vec::new();
        if !is_paused {
            old.extend(
                inventory.old.iter().filter_map(|(id, is_healthy)| Some((&**view.task(*id)?, *is_healthy))),
            );
        }
        // The tasks whose replacements are under way come first.
        old.sort_by_key(|(task, _)| !inventory.standbys.contains_key(&task.instance));

        let mut chosen = inventory.surplus.clone();
        let mut outgoing = Vec::new();
        let mut is_held = false;
        for (task, is_healthy) in old {
            if is_healthy && spare == 0 {
                is_held = true;
                continue;
            }
            spare -= u32::from(is_healthy);
            match inventory.standbys.get(&task.instance) {
                None if task.is_running() || is_taking_over(task) => outgoing.push(task),
                None | Some(true) => chosen.push(task.id),
                Some(false) => {}
            }
        }

        let reason = events::scaling_reason(self.primary.id);
        push_stops(&mut self.plan, self.service, &chosen, &reason);
        push_unhealthy_stops(&mut self.plan, self.view, self.service, &inventory.unhealthy);

        let nothing_comes = inventory.vacant.is_empty()
            && !inventory.is_leaving
            && chosen.is_empty()
            && outgoing.is_empty()
            && inventory.standbys.is_empty();
        if is_held && nothing_comes && inventory.healthy == inventory.matching {
            new_events.push(events::stuck(self.service).into());
        }
        outgoing
    }

    fn advance(&mut self, inventory: &DaemonInventory, completion: Completion, new_events: Vec<NewEvent>) {
        let service = self.service;
        let is_done = self.plan.has_no_commands()
            && inventory.settled == inventory.matching
            && inventory.old.is_empty()
            && !inventory.is_leaving;
        let is_reached = is_done && matches!(completion, Completion::Reached(_));
        let mut advance = AdvanceService { steady: is_reached, ..super::advance(service) };

        let is_over = |deployment: &&Deployment| {
            deployment.status != DeploymentStatus::Primary
                && deployment.id != self.primary.id
                && (is_done || !inventory.deployments.contains(&deployment.id))
        };
        advance.ended = service.deployments.iter().filter(is_over).map(|deployment| deployment.id).collect();

        if is_reached && self.primary.rollout != Rollout::Completed {
            advance.rollouts.push(completed(self.primary.id));
            advance.events.push(events::completed(service, self.primary.id).into());
        }
        if is_reached && !service.steady {
            advance.events.push(events::steady(service));
        }
        if is_done && let Completion::Reached(Some(step)) = completion {
            advance.steps.push(step);
        }
        if inventory.matching != service.desired_count {
            advance.desired_count = Some(inventory.matching);
        }

        let is_new = |event: &NewEvent| events::is_new(service, self.primary, self.now, event.message());
        advance.events.extend(new_events.into_iter().filter(is_new));
        let is_nothing = advance.rollouts.is_empty()
            && advance.ended.is_empty()
            && advance.events.is_empty()
            && advance.steps.is_empty()
            && advance.desired_count.is_none();
        if !is_nothing {
            self.plan.commands.push(Command::AdvanceService(advance));
        }
    }
}
