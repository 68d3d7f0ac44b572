//! Sets a container's CPU, memory, disk and GPUs, from its own definition and from its task's limits.

use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::task_definition::cpu_limit;

use super::Context;
use crate::definition::Definition;
use crate::definition::resources::gpus;
use crate::runtime::{ContainerSpec, TaskLimits};

/// Docker's default. ECS gives a container without a CPU setting the minimum, with which any other container starves it.
const DEFAULT_SHARES: i64 = 1_024;
const MIN_SHARES: i64 = 2;
const MAX_SHARES: i64 = 262_144;
/// Soft and hard `nofile` limit on Fargate. Source: ECS API, `Ulimit`.
const FARGATE_NOFILE: i32 = 65_535;

/// Returns the GPUs of one container. A task's GPUs are assigned to its containers in definition order.
fn gpus_of_container(
    gpu_ids: &[String],
    containers: &[ecs::ContainerDefinition],
    container: &ecs::ContainerDefinition,
) -> Vec<String> {
    let count = |container| usize::try_from(gpus(container)).unwrap_or(usize::MAX);
    let before = containers.iter().take_while(|other| other.name != container.name).map(count).sum();
    gpu_ids.iter().skip(before).take(count(container)).cloned().collect()
}

/// Returns the limits for all of a task's containers together. As in ECS, swap is not included. Returns `None` if the
/// definition sets no such limits. Also returns `None` for a task with one container, because that container's own
/// limits are equivalent.
#[must_use]
pub fn task_limits(definition: &Definition) -> Option<TaskLimits> {
    let limits = TaskLimits {
        memory_mib: definition.memory_mib.filter(|mib| *mib > 0),
        cpu_units: definition.cpu_units.filter(|units| *units > 0),
        cpu_shares: shares_of_task(definition),
    };
    let is_limited = limits.memory_mib.is_some() || limits.cpu_units.is_some();
    (is_limited && definition.containers.len() > 1).then_some(limits)
}

/// Returns a task's CPU shares: its task-level CPU units, or else the sum of its containers' shares.
pub(crate) fn shares_of_task(definition: &Definition) -> i64 {
    let of_containers = || definition.containers.iter().map(|container| shares(definition, container)).sum();
    definition.cpu_units.map_or_else(of_containers, i64::from).clamp(MIN_SHARES, MAX_SHARES)
}

/// The containers without a CPU setting divide what the others leave of their task's.
fn shares(definition: &Definition, container: &ecs::ContainerDefinition) -> i64 {
    let all = || definition.containers.iter().map(|container| i64::from(container.cpu()));
    let shares = match (container.cpu(), definition.cpu_units) {
        (1.., _) => container.cpu().into(),
        (_, Some(units @ 1..)) => {
            let left = i64::from(units) - all().sum::<i64>();
            let without_setting = all().filter(|own| *own == 0).count();
            left / without_setting.max(1) as i64
        }
        _ => DEFAULT_SHARES,
    };
    shares.clamp(MIN_SHARES, MAX_SHARES)
}

/// Sets a container's resource limits, which default to its task's limits. This default matters because applications
/// read their container's limits to size themselves, and because the runtime may be unable to enforce a task-level
/// limit.
pub(super) fn add(context: &Context<'_>, container_spec: &mut ContainerSpec) {
    let definition = &context.task.desired().definition;
    container_spec.cpu_shares = shares(definition, context.container);
    let of_task = definition.cpu_units.filter(|units| *units > 0);
    container_spec.cpu_limit_units = of_task.into_iter().chain(cpu_limit(context.container)).min();

    let own = context.container.memory.and_then(|mib| u32::try_from(mib).ok());
    container_spec.memory_limit_mib = own.or(definition.memory_mib).filter(|mib| *mib > 0);
    container_spec.disk_limit_mib = definition.disk_mib;

    container_spec.gpu_ids =
        gpus_of_container(&context.task.desired().gpu_ids, &definition.containers, context.container);

    let has_nofile =
        container_spec.definition.ulimits.iter().any(|limit| limit.name() == ecs::UlimitName::Nofile);
    if context.task.desired().is_host_isolated && !has_nofile {
        container_spec.definition.ulimits.push(fargate_nofile());
    }
}

/// Returns Fargate's `nofile` limit, capped at the agent's own hard limit. With nested or rootless Docker, a container
/// does not start if it requests more than that hard limit.
fn fargate_nofile() -> ecs::Ulimit {
    let own = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
    let limit =
        own.and_then(|own| i32::try_from(own).ok()).map_or(FARGATE_NOFILE, |own| own.min(FARGATE_NOFILE));
    ecs::Ulimit {
        name: Some(ecs::UlimitName::Nofile.into()),
        soft_limit: Some(limit),
        hard_limit: Some(limit),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(cpu: Option<&str>, memory: Option<&str>, cpu_of_each: &[i32]) -> Option<TaskLimits> {
        let container = |cpu: &i32| ecs::ContainerDefinition { cpu: Some(*cpu), ..Default::default() };
        let message = ecs::TaskDefinition {
            cpu: cpu.map(str::to_owned),
            memory: memory.map(str::to_owned),
            container_definitions: cpu_of_each.iter().map(container).collect(),
            ..Default::default()
        };
        task_limits(&Definition::new(message, None))
    }

    #[test]
    fn task_limits_apply_only_to_limited_tasks_with_several_containers() {
        let expected = TaskLimits { memory_mib: Some(64), cpu_units: Some(512), cpu_shares: 512 };
        assert_eq!(limits(Some("512"), Some("64"), &[0, 0]), Some(expected));
        assert_eq!(limits(Some("512"), Some("64"), &[0]), None, "its own limits are enough");
        assert_eq!(limits(None, None, &[256, 256]), None);
    }

    #[test]
    fn a_task_without_cpu_units_sums_its_containers_shares() {
        let weight =
            |cpu_of_each: &[i32]| limits(None, Some("64"), cpu_of_each).map(|limits| limits.cpu_shares);
        assert_eq!((weight(&[256, 512]), weight(&[0, 0])), (Some(768), Some(2_048)));
    }

    #[test]
    fn gpus_are_assigned_in_container_order() {
        let container = |name: &str, gpus: &str| ecs::ContainerDefinition {
            name: Some(name.to_owned()),
            resource_requirements: vec![ecs::ResourceRequirement {
                r#type: Some(ecs::ResourceType::Gpu.into()),
                value: Some(gpus.to_owned()),
                ..Default::default()
            }],
            ..Default::default()
        };
        let plain = ecs::ContainerDefinition { name: Some("log".to_owned()), ..Default::default() };
        let all = [container("a", "1"), plain, container("b", "2")];
        let ids = ["x", "y", "z"].map(str::to_owned);
        let shares: Vec<Vec<String>> =
            all.iter().map(|container| gpus_of_container(&ids, &all, container)).collect();
        assert_eq!(shares, [vec!["x"], vec![], vec!["y", "z"]]);
    }
}
