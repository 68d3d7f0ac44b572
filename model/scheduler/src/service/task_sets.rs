//! Plans services with an external deployment controller: keeps each task set at its share of the desired count.

use berth_state::command::Command;
use berth_state::ecs::view::launch;
use berth_state::state::State;
use berth_types::core::id::{DeploymentId, Ids, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::{AdvanceService, ChangeTaskSets, TaskSetChange};
use berth_types::ecs::service::task_set::{TaskSet, TaskSetStatus};
use berth_types::ecs::service::{DeploymentBounds, DeploymentStatus, NewEvent, Service};
use berth_types::ecs::task::DesiredStatus;

use super::inventory::Inventory;
use super::pass::Progress;
use super::{Plan, Planner, Policy, events, push_stops};

/// Plans the next changes to all task sets of an ACTIVE service.
pub(super) fn plan(view: &State, service: &Service, now: Timestamp, policy: &Policy, ids: &mut Ids) -> Plan {
    let mut all = Plan::default();
    let mut stable = Vec::new();
    let mut gone = Vec::new();
    for set in &service.task_sets {
        let alone = service_for_task_set(service, set);
        let Some(primary) = alone.deployments.first() else { continue };
        let mut planner = Planner {
            view,
            service: &alone,
            primary,
            target: primary,
            now,
            policy,
            ids,
            plan: Plan::default(),
        };
        let is_stable = planner.plan_task_set();
        let plan = planner.plan;

        if set.status == TaskSetStatus::Draining && !has_tasks(view, service, set.id()) {
            gone.push(set.id());
        } else if is_stable != set.stable {
            stable.push((set.id(), is_stable));
        }
        all.commands.extend(plan.commands);
        all.notes.extend(plan.notes);
        if let Some(at) = plan.next_wake {
            all.wake_at(at);
        }
    }

    let orphans = orphans(view, service);
    if let Some(first) = orphans.first().and_then(|id| view.task(*id)).and_then(|task| task.deployment()) {
        push_stops(&mut all, service, &orphans, &events::scaling_reason(first));
    }

    if !(stable.is_empty() && gone.is_empty()) {
        all.commands.push(Command::ChangeTaskSets(Box::new(ChangeTaskSets {
            key: service.key.clone(),
            generation: service.generation,
            change: TaskSetChange::Advance { stable, gone },
        })));
    }
    all
}

/// Returns a copy of the service whose only deployment is this task set, so that the regular planner can plan it.
fn service_for_task_set(service: &Service, set: &TaskSet) -> Service {
    let mut deployment = set.deployment.clone();
    deployment.status = DeploymentStatus::Primary;
    let mut spec = service.spec.to_owned_message();
    if set.spec.network_configuration.is_some() {
        spec.network_configuration.clone_from(&set.spec.network_configuration);
    }
    spec.launch_type = set.spec.launch_type;
    spec.platform_version.clone_from(&set.spec.platform_version);
    spec.capacity_provider_strategy.clone_from(&set.spec.capacity_provider_strategy);
    Service {
        placement: launch::rules_of_set(service, set),
        desired_count: set.computed_desired_count(service.desired_count),
        task_definition: deployment.task_definition.clone(),
        bounds: DeploymentBounds::default(),
        deployments: vec![deployment],
        spec: berth_types::core::wire::Wire::new(spec),
        records: berth_types::ecs::service::rollout::Records::default(),
        settings: berth_types::ecs::service::settings::DeploymentSettings::default(),
        ..service.clone()
    }
}

fn has_tasks(view: &State, service: &Service, id: DeploymentId) -> bool {
    let mut own = view.tasks_of(&service.key).filter(|task| task.deployment() == Some(id));
    own.any(|task| !task.is_stopped() && view.awaits_stop(task))
}

/// Returns the tasks that still have desired status RUNNING although their task set was deleted.
fn orphans(view: &State, service: &Service) -> Vec<TaskId> {
    let is_known = |id: DeploymentId| service.task_sets.iter().any(|set| set.id() == id);
    let tasks = view.tasks_of(&service.key).filter(|task| {
        !task.is_stopped()
            && task.desired == DesiredStatus::Running
            && task.deployment().is_some_and(|id| !is_known(id))
    });
    tasks.map(|task| task.id).collect()
}

// === impl Planner ===

impl Planner<'_, '_> {
    /// Plans a service that has a single deployment or task set, and returns whether it is stable.
    pub(super) fn plan_task_set(&mut self) -> bool {
        let inventory = Inventory::collect(
            self.view,
            self.service,
            self.primary,
            self.now,
            self.policy,
            Some(self.primary.id),
        );
        if self.plan_rollout(&inventory, &inventory.counts()) {
            return false;
        }

        let Progress { events: new_events, steps, .. } = self.start_and_stop_tasks(&inventory);
        let is_new = |event: &NewEvent| events::is_new(self.service, self.primary, self.now, event.message());
        let events: Vec<NewEvent> = new_events.into_iter().filter(is_new).collect();
        let is_stable = self.plan.has_no_commands() && inventory.is_converged(self.service.desired_count);
        if !(events.is_empty() && steps.is_empty()) {
            let advance = AdvanceService { events, steps, ..super::advance(self.service) };
            self.plan.commands.push(Command::AdvanceService(advance));
        }
        if let Some(at) = inventory.changes_at {
            self.plan.wake_at(at);
        }
        is_stable
    }
}
