//! Checks a task against the host that was chosen for it.

use std::sync::Arc;

use berth_types::ec2::network::VPC_CAPABILITY;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::placement::rejection::Reason;
use berth_types::ecs::resource::{Requirements, Shortage, fits};
use berth_types::ecs::task::Task;

use crate::ec2::view::network;
use crate::ecs::view::capacity_provider::rules_of;
use crate::ecs::view::fault::can_host;
use crate::ecs::view::fit::{Conditions, Images, InstanceLoad};
use crate::ecs::view::{fargate, gpu, kept_room};
use crate::state::State;

/// Returns the reasons why a task cannot start on its instance, even after the `leaving` tasks have stopped.
pub fn obstacles(state: &State, task: &Task, leaving: &[&Task]) -> Vec<Reason> {
    let rules = rules_of(task, state);
    let service = task.service().and_then(|key| state.service(&key)).map(AsRef::as_ref);
    let conditions = state.task_definition(&task.definition).map(|known| {
        Conditions::new(&known.facts, &rules.constraints).in_state(
            state,
            &task.cluster,
            service,
            &known.facts,
        )
    });
    obstacles_under(state, task, leaving, conditions.as_ref())
}

/// Like [`obstacles`], with conditions that were built once for many tasks.
pub(crate) fn obstacles_under(
    state: &State,
    task: &Task,
    leaving: &[&Task],
    conditions: Option<&Conditions<'_>>,
) -> Vec<Reason> {
    let lender = task.scheduling.decision.as_ref().and_then(|decision| decision.lender.as_ref());
    let cluster = lender.unwrap_or(&task.cluster);
    let instance = state.instance(task.instance).filter(|instance| instance.cluster == *cluster);
    let (Some(instance), Some(conditions)) = (instance, conditions) else { return vec![Reason::Missing] };
    let same_group = |other: &&Arc<Task>| {
        !other.is_stopped()
            && !other.scheduling.is_standby
            && leaving.iter().all(|gone| gone.id != other.id)
            && other.group == task.group
            && other.cluster == task.cluster
    };
    let group =
        if conditions.is_distinct() { state.tasks_on(task.instance).filter(same_group).count() } else { 0 };
    let group = u32::try_from(group).unwrap_or(u32::MAX);
    let (mut reserved, mut budget) = (instance.held.clone(), state.budget(&task.cluster));
    for kept in kept_room::on(state, Some(instance.id)) {
        let is_own =
            task.service().as_ref() == Some(&kept.service.key) && kept.standby.is_none_or(|id| id == task.id);
        if !is_own {
            reserved.add(&kept.room);
        }
    }
    for leaving in leaving.iter().filter(|gone| state.is_counted(gone)) {
        budget.used.remove_task(&leaving.needs);
        if leaving.instance == instance.id {
            reserved.subtract(&leaving.held);
        }
    }
    let mut load = InstanceLoad { group, reserved: &reserved, ..InstanceLoad::of(state, instance) };
    load.tasks = load.tasks.saturating_sub(task.scheduling.is_standby.into());
    let mut reasons = conditions.reasons(&load, &task.needs);
    if let Some(excess) = budget.excess(&task.needs) {
        reasons.insert(0, Reason::Quota(excess));
    }
    if instance.predates_vpcs() && network::needs_vpc_support(state, task) {
        reasons.push(Reason::Attribute(VPC_CAPABILITY.to_owned()));
    }
    let gpus = &task.scheduling.gpu_ids;
    if reasons.is_empty() && !gpus.is_empty() {
        let free = gpu::free(state, task.instance);
        let free = gpus.iter().filter(|gpu| free.contains(gpu)).count();
        if free < gpus.len() {
            let free = u32::try_from(free).unwrap_or(u32::MAX);
            reasons.push(Reason::Short(Shortage::Gpu { needed: task.needs.gpus, free }));
        }
    }
    reasons
}

/// Returns the hosts that could run a standalone task if they had room, except those that have failed to start it.
pub fn untried_hosts<'a>(state: &'a State, task: &'a Task) -> Vec<&'a ContainerInstance> {
    let Some(definition) = state.task_definition(&task.definition) else { return Vec::new() };
    let rules = rules_of(task, state);
    let conditions = Conditions::new(&definition.facts, &rules.constraints)
        .with_images(state, Images::of_task(state, task))
        .in_state(state, &task.cluster, None, &definition.facts);
    let hosts = fargate::hosts(state, &task.cluster, fargate::is_fargate_task(task)).map(AsRef::as_ref);
    let suits = |host: &&ContainerInstance| {
        host.takes_tasks()
            && task.scheduling.failed_starts.iter().all(|failure| failure.host != host.id)
            && can_host(state, &conditions, host)
            && fits(&task.needs, &host.capacity, &Requirements::default()).is_ok()
    };
    hosts.filter(suits).collect()
}
