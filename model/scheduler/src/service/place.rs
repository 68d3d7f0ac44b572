//! Places a deployment's tasks on the instances of their capacity providers.
//!
//! A task that fits nowhere waits in PROVISIONING if instances can be added for it (see [`CapacitySource`]). The waiting task
//! counts as a pending task of the deployment. The service's own planner places it before any new task, and stops it if
//! its deadline passes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_state::command::Command;
use berth_state::ecs::view::capacity_provider::{CapacitySource, is_pinned, strategy_hint};
use berth_state::ecs::view::fit::Images;
use berth_state::ecs::view::launch::{self, LaunchSettings};
use berth_types::core::id::TaskId;
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::ec2::security_group::DEFAULT_GROUP;
use berth_types::ecs::capacity_provider::{self, Distribution, pool};
use berth_types::ecs::command::{PlaceTasks, QueuedPlacement, StartTasks, StopTasks};
use berth_types::ecs::limits::QUEUED_TASKS;
use berth_types::ecs::placement::PlacementRules;
use berth_types::ecs::service::{NewEvent, ServiceAction};
use berth_types::ecs::task::{StopCode, Task};
use berth_types::ecs::task_definition::{Facts, TaskDefinition};

use super::inventory::Inventory;
use super::standby::Heirs;
use super::start::{PlacementResult, Template};
use super::{PLACEMENT_RETRY, Planner, events, placement_failure, push_stops};
use crate::gpu;
use crate::placement::{CountScope, Placer, Rejections, Request};

/// A summary of the tasks that a planning pass could not place.
#[derive(Default)]
pub(super) struct Shortfall {
    /// Whether the pass tried to place tasks. If not, the stored reasons of the last attempt stay.
    pub(super) is_known: bool,
    /// The number of unplaced tasks, whether or not they are queued.
    pub(super) unplaced: u32,
    /// Whether some unplaced tasks wait for a capacity provider that can still scale out.
    pub(super) is_growing: bool,
    /// The number of tasks that this plan adds to the queue.
    queued: usize,
    /// The reasons why the first unplaced task fits on no instance.
    rejections: Option<Rejections>,
}

/// The tasks that need an instance of one capacity provider.
#[derive(Default)]
pub(super) struct Demand<'a> {
    /// The tasks that are already queued, oldest first.
    pub(super) waiting: Vec<&'a Task>,
    /// The tasks that this plan would create.
    pub(super) new: Vec<Task>,
}

// === impl Planner ===

impl<'a> Planner<'a, '_> {
    pub(super) fn launching(&self) -> LaunchSettings<'a> {
        LaunchSettings::of(self.view, self.service, self.primary.id)
    }

    /// Stops the waiting tasks that are no longer needed. Returns whether there were any.
    pub(super) fn stop_surplus_waiting(&mut self, inventory: &Inventory<'a>) -> bool {
        let (mut kept, mut dismissed): (Vec<&Task>, Vec<&Task>) = inventory
            .waiting()
            .partition(|task| task.deployment() == Some(self.primary.id) && !self.primary.trouble.halted);
        if !kept.is_empty() {
            let most = if self.service.settings.at_most_one { 1 } else { u32::MAX };
            let desired = usize::try_from(self.service.desired_count.min(most)).unwrap_or(usize::MAX);
            let surplus = inventory.current().count().saturating_sub(desired).min(kept.len());

            // Stop the newest queued tasks first, preserving the proportions of the capacity provider strategy.
            kept.sort_by_key(|task| task.created_at);
            let mut by_provider: BTreeMap<Option<&str>, Vec<&Task>> = BTreeMap::new();
            for task in kept {
                by_provider.entry(task.provider()).or_default().push(task);
            }
            let mut division = Distribution::new(self.launching().strategy, inventory.current());
            for _ in 0..surplus {
                let provider = division
                    .remove(|name| by_provider.get(&Some(name)).is_some_and(|tasks| !tasks.is_empty()));
                dismissed.extend(by_provider.get_mut(&provider).and_then(Vec::pop));
            }
        }

        let ids: Vec<TaskId> = dismissed.iter().map(|task| task.id).collect();
        push_stops(&mut self.plan, self.service, &ids, &events::scaling_reason(self.primary.id));
        !ids.is_empty()
    }

    /// Places the service's queued tasks and `count` new tasks.
    pub(super) fn place(
        &mut self,
        inventory: &Inventory<'a>,
        definition: &TaskDefinition,
        count: u32,
        new_events: &mut Vec<NewEvent>,
    ) -> Shortfall {
        let launching = self.launching();
        let leaving = inventory.not_staying();
        let needs = definition.facts.requirements();
        let mut placed = Vec::new();
        let mut shortfall = Shortfall::default();
        let mut heirs = Heirs::new(self.view, self.service, self.policy);
        let mut standbys = Vec::new();
        for (pool, mut demand) in self.demands(inventory, definition, count) {
            let rules = launching.rules(pool);
            let mut placer = self.placer(&launching, &rules, &definition.facts, &leaving);

            let mut places = Vec::new();
            let mut refusals = None;
            while refusals.is_none() && places.len() < demand.waiting.len() + demand.new.len() {
                match placer.decide(&needs) {
                    Ok(place) => places.push(place),
                    Err(refused) => refusals = Some(refused),
                }
            }

            // The tasks that are queued already get their places first.
            let from_queue = places.len().min(demand.waiting.len());
            let tasks = demand
                .waiting
                .drain(..from_queue)
                .cloned()
                .chain(demand.new.drain(..places.len() - from_queue));
            for (mut task, (instance, decision)) in tasks.zip(places) {
                task.instance = instance;
                task.scheduling.decision = Some(Arc::new(decision));
                placed.push(task);
            }

            if let Some(refusals) = refusals {
                standbys.extend(self.prepare_heirs(&mut heirs, &mut demand));
                if !demand.waiting.is_empty() || !demand.new.is_empty() {
                    self.leave_unplaced(
                        pool,
                        demand,
                        refusals,
                        &definition.facts,
                        &mut shortfall,
                        new_events,
                    );
                }
            }
        }

        if let Some(task) = placed.first() {
            new_events.extend(self.missing_security_groups(task));
            new_events.extend(super::causes::blocked_event(self.view, self.service, task));
        }

        gpu::assign(self.view, &mut placed);
        let (waited, new): (Vec<Task>, Vec<Task>) =
            placed.into_iter().partition(|task| task.scheduling.queue.is_some());
        for tasks in waited.chunks(TASKS_PER_COMMAND) {
            let placings = tasks.iter().map(QueuedPlacement::of).collect();
            self.plan.commands.push(Command::PlaceTasks(PlaceTasks { placings, claim: None }));
        }
        self.push_starts(new);
        self.push_starts(standbys);

        shortfall.is_known = true;
        shortfall
    }

    /// Takes the tasks out of `demand` for which others will leave their room, and returns them as standby tasks.
    fn prepare_heirs(&mut self, heirs: &mut Heirs<'_>, demand: &mut Demand<'a>) -> Vec<Task> {
        let mut standbys = Vec::new();
        while let Some(task) = demand.new.last().or_else(|| demand.waiting.last().copied())
            && let Some(heir) = heirs.stand_by(task, None)
        {
            standbys.push(Task { created_at: self.now, ..heir });
            if demand.new.pop().is_none() {
                let queued = Vec::from_iter(demand.waiting.pop().map(|task| task.id));
                push_stops(&mut self.plan, self.service, &queued, &events::scaling_reason(self.primary.id));
            }
        }
        standbys
    }

    /// Returns an event that names the task's security groups which do not exist. A group can be deleted while its
    /// service has no tasks, and nothing else would show that its rules are gone.
    fn missing_security_groups(&self, task: &Task) -> Option<NewEvent> {
        let is_missing = |id: &&str| {
            self.view.security_group(id).is_none()
                && *id != DEFAULT_GROUP
                && !berth_types::ec2::subnet::is_default(id)
        };
        let named = task.network.as_ref()?.security_groups.iter().map(String::as_str);
        let missing = named.filter(is_missing).collect::<Vec<_>>().join(", ");
        if missing.is_empty() {
            return None;
        }

        let name = &self.service.key.name;
        let text = format!(
            "(service {name}) names security groups that do not exist and restrict nothing: {missing}."
        );
        Some(text.into())
    }

    /// Groups the service's queued tasks and `count` new tasks by capacity provider.
    pub(super) fn demands(
        &mut self,
        inventory: &Inventory<'a>,
        definition: &TaskDefinition,
        count: u32,
    ) -> BTreeMap<Option<&'a str>, Demand<'a>> {
        let mut demands: BTreeMap<Option<&'a str>, Demand<'a>> = BTreeMap::new();
        let mut waiting: Vec<&'a Task> = inventory.current().filter(|task| task.is_queued()).collect();
        waiting.sort_by_key(|task| task.created_at);
        for task in waiting {
            demands.entry(task.pool()).or_default().waiting.push(task);
        }

        let counted = inventory.current().chain(inventory.standbys.iter().copied());
        let mut division = Distribution::new(self.launching().strategy, counted);
        // Tasks of the same capacity provider are cloned from one template, so that they share the template's heap
        // allocations.
        let mut templates: BTreeMap<Option<&str>, Task> = BTreeMap::new();
        for _ in 0..count {
            let provider = division.add();
            let template = templates.entry(provider).or_insert_with(|| {
                let mut task = Template::new(self.service, self.primary, definition, self.now).into_task();
                launch::assign(self.view, &mut task, provider);
                task
            });
            let task = Task { id: self.ids.task(), ..template.clone() };
            demands.entry(pool(provider)).or_default().new.push(task);
        }
        demands
    }

    /// Handles tasks that fit on no instance: queues them if they may wait, stops those past their deadline, and adds a
    /// service event with the reason.
    pub(super) fn leave_unplaced(
        &mut self,
        pool: Option<&str>,
        demand: Demand<'a>,
        rejections: Rejections,
        facts: &Facts,
        shortfall: &mut Shortfall,
        new_events: &mut Vec<NewEvent>,
    ) {
        let view = self.view;
        let service = self.service;
        let cluster = &service.key.cluster;
        let launching = self.launching();
        let is_within_quota = rejections.quota().is_none();

        // More instances do not help a task that exceeds the quota, or that is tied to a host.
        let may_wait = is_within_quota && !is_pinned(view, cluster, Some(service), facts);
        let supply =
            if may_wait { CapacitySource::of(view, cluster, launching.is_fargate, pool) } else { None };

        let unplaced = demand.waiting.len() + demand.new.len();
        shortfall.unplaced += u32::try_from(unplaced).unwrap_or(u32::MAX);
        let obstacle = supply.map(|supply| supply.blocked_reason(view, cluster)).unwrap_or_default();
        self.expire(&demand.waiting, &format!("{}{obstacle}", rejections.timeout_reason()), new_events);

        if let Some(supply) = supply {
            let room = QUEUED_TASKS.saturating_sub(view.queued_in(cluster).count() + shortfall.queued);
            let mut new = demand.new;
            new.truncate(room);

            // A task beyond the quota would wait until it timed out, and then count as a failed start.
            let mut budget = rejections.budget();
            for task in &demand.waiting {
                budget.used.add_task(&task.needs);
            }
            new.retain(|task| budget.admit(&task.needs));

            for task in &mut new {
                task.scheduling.queue = Some(capacity_provider::queueing(self.now));
            }
            shortfall.queued += new.len();
            shortfall.is_growing |= supply.can_grow(view, cluster);
            self.push_starts(new);
            let why = format!("{}{obstacle}", rejections.cause());
            new_events.push(events::waiting(service, &supply.name(), &why).into());
        } else {
            let mut text = rejections.event(service.key.name.as_str());
            let could_use_provider = is_within_quota && pool.is_none() && !launching.is_fargate;
            if could_use_provider && let Some(hint) = strategy_hint(view, cluster) {
                text.push_str(&format!(" {hint}"));
            }
            new_events.push(ServiceAction::TaskPlacementFailure.with(text));
        }

        self.plan.wake_at(self.now.plus(PLACEMENT_RETRY));
        self.plan.notes.push(rejections.summary());
        shortfall.rejections.get_or_insert(rejections);
    }

    /// Stores on the service why its tasks could not be placed, or clears the stored reason if all were placed.
    pub(super) fn record_shortfall(&mut self, shortfall: &mut Shortfall) {
        let placed = PlacementResult {
            tasks: Vec::new(),
            unplaced: shortfall.unplaced,
            rejections: shortfall.rejections.take(),
        };
        self.plan.commands.extend(placement_failure::to_record(self.service, &placed, self.now));
    }

    pub(super) fn placer<'p>(
        &mut self,
        launch_settings: &LaunchSettings<'_>,
        rules: &'p PlacementRules,
        facts: &'p Facts,
        leaving: &'p BTreeSet<TaskId>,
    ) -> Placer<'p>
    where
        'a: 'p,
    {
        Placer::new(&Request {
            view: self.view,
            cluster: &self.service.key.cluster,
            is_fargate: launch_settings.is_fargate,
            rules,
            facts,
            images: Images::of_deployment(self.view, self.service, self.primary),
            counted: CountScope::Service { key: &self.service.key, leaving },
            zone: None,
            seed: self.ids.short(),
        })
        .preferring_promises(&self.service.key)
    }

    /// Stops the waiting tasks whose deadline has passed. Each counts as a task that failed to start.
    fn expire(&mut self, waiting: &[&Task], reason: &str, new_events: &mut Vec<NewEvent>) {
        let mut overdue = Vec::new();
        for task in waiting {
            match task.scheduling.queue.and_then(|queue| queue.deadline) {
                Some(deadline) if deadline <= self.now => overdue.push(task.id),
                Some(deadline) => self.plan.wake_at(deadline),
                None => {}
            }
        }

        for tasks in overdue.chunks(TASKS_PER_COMMAND) {
            self.plan.commands.push(Command::StopTasks(StopTasks {
                service: None,
                tasks: tasks.to_vec(),
                code: StopCode::TaskFailedToStart,
                reason: reason.to_owned(),
            }));
        }
        if !overdue.is_empty() {
            new_events.push(events::timed_out(self.service));
        }
    }

    pub(super) fn push_starts(&mut self, mut tasks: Vec<Task>) {
        super::start::name_as_promised(self.view, &self.service.key, &mut tasks);
        while !tasks.is_empty() {
            let rest = tasks.split_off(tasks.len().min(TASKS_PER_COMMAND));
            let service = Some((self.service.key.clone(), self.service.generation));
            self.plan.commands.push(Command::StartTasks(StartTasks { service, tasks }));
            tasks = rest;
        }
    }
}
