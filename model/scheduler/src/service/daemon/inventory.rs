//! Classifies a DAEMON service's instances and tasks by the action that they need.

use std::collections::{BTreeMap, BTreeSet};

use berth_state::ecs::view::fit::Conditions;
use berth_types::core::id::{DeploymentId, InstanceId, TaskId};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::instance_health::FaultKind;
use berth_types::ecs::task::{DesiredStatus, Task, TaskStatus};

use super::Planner;
use crate::service::health::{HealthEvaluator, Readiness};
use crate::service::inventory::is_crash_of_last_round;
use crate::service::standby::is_ready;

/// A DAEMON service's instances and tasks, classified by the action that they need.
#[derive(Default)]
pub(super) struct DaemonInventory {
    /// The number of instances that should run the daemon.
    pub(super) matching: u32,
    /// The number of matching instances with a healthy task of any deployment.
    pub(super) healthy: u32,
    /// The number of instances that should run the daemon and have exactly one of its tasks, which is healthy and
    /// belongs to the primary deployment.
    pub(super) settled: u32,
    /// The matching instances that have no daemon task, so that one can be started.
    pub(super) vacant: Vec<InstanceId>,
    /// The tasks of earlier deployments on matching instances, each with whether it is healthy.
    pub(super) old: Vec<(TaskId, bool)>,
    /// The instances with a standby task, and whether that task is prepared.
    pub(super) standbys: BTreeMap<InstanceId, bool>,
    /// The tasks to stop immediately.
    pub(super) surplus: Vec<TaskId>,
    /// Tasks whose health check fails.
    pub(super) unhealthy: Vec<TaskId>,
    /// Whether any task is stopping, or remains on a DRAINING instance only until the other tasks there have stopped.
    pub(super) is_leaving: bool,
    /// The deployments that still have a task that has not stopped.
    pub(super) deployments: BTreeSet<DeploymentId>,
    /// The instances whose daemon task failed in the latest batch of failures. The crash backoff applies to these
    /// instances.
    pub(super) crashed: BTreeSet<InstanceId>,
}

/// The tasks of the service on one instance.
#[derive(Default)]
struct InstanceTasks<'a> {
    current: Vec<(&'a Task, Readiness)>,
    old: Vec<(&'a Task, Readiness)>,
    /// Whether the instance has a daemon task that should stop but has not begun stopping.
    is_occupied: bool,
}

// === impl Planner ===

impl<'a> Planner<'a> {
    pub(super) fn inventory(&mut self) -> DaemonInventory {
        let mut inventory = DaemonInventory::default();
        let mut by_instance = self.tasks(&mut inventory);

        let facts = &self.definition.facts;
        let constraints = &self.service.placement.constraints;
        let any_image = Conditions::new(facts, constraints);
        let own_images = Conditions::new(facts, constraints).with_images(self.view, self.images());
        let can_run = self.view.instances_in(&self.service.key.cluster).any(|instance| {
            instance.status == InstanceStatus::Active && own_images.match_instance(self.view, instance)
        });

        for instance in self.view.instances_in(&self.service.key.cluster) {
            let here = by_instance.remove(&instance.id).unwrap_or_default();
            // A tag that moves to another architecture must not stop a task that runs. Images that suit no instance
            // are left to the placer, which reports them, so that the deployment does not succeed without tasks.
            let conditions = if can_run && here.current.is_empty() { &own_images } else { &any_image };
            let is_impaired = instance.health.impairment().is_some()
                || (instance.health.fault(FaultKind::Starts).is_some()
                    && here.wanted().any(Task::is_running));
            match instance.placement_status() {
                InstanceStatus::Active if !instance.connected => {}
                // No replacement could start on an impaired instance, so its running task is kept until the instance
                // recovers.
                InstanceStatus::Active if is_impaired => {
                    let running = u32::from(here.wanted().any(Task::is_running));
                    inventory.matching += running;
                    inventory.healthy += running;
                    inventory.settled += running;
                }
                InstanceStatus::Active if conditions.match_instance(self.view, instance) => {
                    inventory.matching += 1;
                    inventory.add(instance.id, &here);
                }
                InstanceStatus::Active => inventory.surplus.extend(here.wanted().map(|task| task.id)),
                InstanceStatus::Draining => self.classify_draining(instance, &here, &mut inventory),
                InstanceStatus::Inactive => {}
            }
        }
        inventory
    }

    /// Groups the service's unstopped tasks by instance, and records their deployments and recent crashes in `inventory`.
    fn tasks(&mut self, inventory: &mut DaemonInventory) -> BTreeMap<InstanceId, InstanceTasks<'a>> {
        let health_evaluator = HealthEvaluator::new(self.view, self.service, self.now, self.policy);
        let view = self.view;
        let mut by_instance: BTreeMap<InstanceId, InstanceTasks<'a>> = BTreeMap::new();
        for task in view.tasks_of(&self.service.key) {
            if task.is_stopped() {
                if is_crash_of_last_round(view, task, self.primary) {
                    inventory.crashed.insert(task.instance);
                }
                continue;
            }
            let Some(instance) = view.instance(task.instance) else { continue };
            inventory.deployments.extend(task.deployment());
            let here = by_instance.entry(task.instance).or_default();

            if task.scheduling.is_standby {
                if task.desired == DesiredStatus::Running {
                    here.is_occupied = true;
                    inventory.standbys.insert(task.instance, is_ready(view, task));
                }
                continue;
            }
            if task.desired == DesiredStatus::Stopped {
                here.is_occupied |= task.observed.last_status <= TaskStatus::Running;
                inventory.is_leaving |= view.awaits_stop(task);
                continue;
            }

            let verdict = health_evaluator.evaluate(task, instance);
            if let Some(at) = verdict.changes_at {
                self.plan.wake_at(at);
            }
            let is_current = task.deployment() == Some(self.primary.id);
            let list = if is_current { &mut here.current } else { &mut here.old };
            list.push((task, verdict.readiness));
        }
        by_instance
    }

    /// Classifies the daemon's tasks on a DRAINING instance. They stop only once all non-daemon tasks there have
    /// stopped.
    fn classify_draining(
        &self,
        instance: &ContainerInstance,
        instance_tasks: &InstanceTasks<'_>,
        inventory: &mut DaemonInventory,
    ) {
        let is_daemon = |task: &Task| {
            let service = task.service().and_then(|key| self.view.service(&key));
            service.is_some_and(|service| service.is_daemon())
        };
        let mut others = self.view.tasks_on(instance.id).filter(|task| !task.is_stopped());
        if others.any(|task| !is_daemon(task)) {
            inventory.is_leaving |= instance_tasks.wanted().next().is_some();
        } else {
            inventory.surplus.extend(instance_tasks.wanted().map(|task| task.id));
        }
    }
}

// === impl DaemonInventory ===

impl DaemonInventory {
    /// Decides which action an eligible instance and its daemon tasks need, and records them under that action.
    fn add(&mut self, id: InstanceId, instance_tasks: &InstanceTasks<'_>) {
        let is_healthy = |(_, readiness): &&(&Task, Readiness)| *readiness == Readiness::Healthy;
        let healthy = instance_tasks.current.iter().chain(&instance_tasks.old).find(is_healthy);
        self.healthy += u32::from(healthy.is_some());

        // Keep the oldest task, since it has the longest record of working.
        let keeper = instance_tasks.current.iter().min_by_key(|(task, _)| (task.created_at, task.id));
        match keeper {
            Some((keeper, readiness)) => {
                let others = instance_tasks.wanted().filter(|task| task.id != keeper.id);
                self.surplus.extend(others.map(|task| task.id));
                match readiness {
                    Readiness::Unhealthy => self.unhealthy.push(keeper.id),
                    Readiness::Healthy => self.settled += u32::from(instance_tasks.wanted().count() == 1),
                    Readiness::Pending | Readiness::Warming => {}
                }
            }
            None if instance_tasks.old.is_empty() && !instance_tasks.is_occupied => self.vacant.push(id),
            None => {
                let old = instance_tasks
                    .old
                    .iter()
                    .map(|(task, readiness)| (task.id, *readiness == Readiness::Healthy));
                self.old.extend(old);
            }
        }
    }
}

// === impl InstanceTasks ===

impl<'a> InstanceTasks<'a> {
    fn wanted(&self) -> impl Iterator<Item = &'a Task> + '_ {
        self.current.iter().chain(&self.old).map(|(task, _)| *task)
    }
}
