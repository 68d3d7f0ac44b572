//! Tells a deployment that waits for room from one that will never get any.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use berth_proto::ecs::v1::LaunchType;
use berth_types::core::id::{ClusterName, DeploymentId, InstanceId};
use berth_types::ecs::attribute::CPU_ARCHITECTURE;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::placement::rejection::PlacementFailure;
use berth_types::ecs::quota::Usage;
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{DesiredStatus, Task};

use crate::state::State;

/// Why no registered host will have room for a service's next task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    pub cause: String,
    pub cure: String,
}

/// Returns the memory of the cluster's largest host.
pub fn largest_host_mib(view: &State, cluster: &ClusterName) -> Option<u32> {
    view.instances_in(cluster)
        .filter(|host| host.status != InstanceStatus::Inactive)
        .map(|host| host.capacity.memory_mib)
        .max()
}

/// Describes why the scheduler could not place a task that still waits.
pub fn placement_failure(view: &State, service: &Service) -> Option<String> {
    let groups = service.refused.as_ref()?.groups.as_slice();
    let needs = view.task_definition(&service.primary()?.task_definition)?.facts.requirements();
    Some(match (view.budget(&service.key.cluster).excess(&needs), groups) {
        (Some(excess), _) => excess.summary(),
        (None, []) => "no host is available".to_owned(),
        (None, _) => format!("no host can take a task ({})", PlacementFailure::text(groups)),
    })
}

/// What the tasks that will stay hold. It is computed when first needed, and serves every waiting service of one view.
#[derive(Default)]
pub struct Staying(OnceCell<Sums>);

#[derive(Default)]
struct Sums {
    /// The deployments whose replacement has begun.
    leaving: BTreeSet<DeploymentId>,
    by_host: BTreeMap<InstanceId, (u32, u32)>,
    by_cluster: BTreeMap<ClusterName, Usage>,
}

/// Returns `None` unless the task would not even fit once all hosts are back, all standalone tasks have ended, and all
/// deployments that have begun are complete. The scheduler may still make room for it.
pub fn obstacle(view: &State, service: &Service, staying: &Staying) -> Option<Obstacle> {
    let primary = service.primary().filter(|_| service.refused.is_some() && !service.is_daemon())?;
    // A queued task waits for a machine that a capacity provider starts.
    if view.tasks_of(&service.key).any(|task| task.is_queued()) {
        return None;
    }
    let facts = &view.task_definition(&primary.task_definition)?.facts;
    let needs = facts.requirements();
    let sums = staying.0.get_or_init(|| Sums::of(view));
    let mut budget = view.budget(&service.key.cluster);
    if budget.excess(&needs).is_some() {
        budget.used = sums.by_cluster.get(&service.key.cluster).copied().unwrap_or_default();
        if let Some(excess) = budget.excess(&needs) {
            return Some(Obstacle {
                cause: format!("With a new task, {}", excess.detail()),
                cure: "stop other tasks, or ask an administrator to raise it with `berth cluster quota`"
                    .to_owned(),
            });
        }
    }
    let mut own = Sums::default();
    view.tasks_of(&service.key).filter(|task| sums.stays(task)).for_each(|task| own.add(view, task));
    let free = |host: &ContainerInstance, counts_own: bool| {
        let held = |sums: &Sums| sums.by_host.get(&host.id).copied().unwrap_or_default();
        let ((memory, cpu), (own_memory, own_cpu)) =
            (held(sums), if counts_own { (0, 0) } else { held(&own) });
        (
            host.capacity.memory_mib.saturating_sub(memory - own_memory),
            host.capacity.cpu_units.saturating_sub(cpu - own_cpu),
        )
    };
    // A Fargate task may run on a host of another cluster.
    let may_borrow = service.spec.launch_type() == LaunchType::Fargate
        || !service.spec.capacity_provider_strategy.is_empty();
    let hosts = view.instances().filter(|it| {
        it.status != InstanceStatus::Inactive && (may_borrow || it.cluster == service.key.cluster)
    });
    let architecture = facts.cpu_architecture.as_deref();
    let (hosts, foreign): (Vec<_>, Vec<_>) =
        hosts.partition(|host| architecture.is_none() || host.attribute(CPU_ARCHITECTURE) == architecture);
    if let Some(needed) = architecture.filter(|_| hosts.is_empty() && !foreign.is_empty()) {
        return Some(Obstacle {
            cause: format!("Its task definition is for {needed}, and no host has that architecture"),
            cure: "build the image for the hosts and change `runtimePlatform`, or `platform` in Compose, or add a host".to_owned(),
        });
    }
    let (free, without_own): (Vec<_>, Vec<_>) =
        hosts.into_iter().map(|host| (free(host, true), free(host, false))).unzip();
    let with_memory = free.iter().filter(|(memory, _)| *memory >= needs.memory_mib);
    let (needed, most, unit, settings) = match with_memory.map(|(_, cpu)| *cpu).max() {
        Some(cpu) if cpu >= needs.cpu_units => return None,
        Some(cpu) => {
            (needs.cpu_units, cpu, "CPU units", "`--cpu` of berth up, or `reservations.cpus` in Compose")
        }
        None => (
            needs.memory_mib,
            free.iter().max()?.0,
            "MiB of memory",
            "`--memory` of berth up, or `mem_reservation` in Compose",
        ),
    };
    let is_replacing = service.deployments.len() > 1
        && without_own.iter().any(|(memory, cpu)| *memory >= needs.memory_mib && *cpu >= needs.cpu_units);
    let beside = if is_replacing { " while the old tasks run" } else { "" };
    let stop_first = if is_replacing && service.settings.shifting.is_none() {
        let name = &service.key.name;
        format!(", accept a pause with `berth service update {name} --minimum-healthy-percent 0`")
    } else {
        String::new()
    };
    Some(Obstacle {
        cause: format!("A new task needs {needed} {unit}, and no host has more than {most} free{beside}"),
        cure: format!("reserve less ({settings}){stop_first}, or add a host"),
    })
}

impl Sums {
    fn of(view: &State) -> Self {
        let moving = view
            .services()
            .filter(|it| it.deployments.len() > 1)
            .filter_map(|it| Some((it, it.primary()?.id)));
        let moving = moving.filter(|(it, id)| {
            view.tasks_of(&it.key).any(|task| task.deployment() == Some(*id) && !task.is_stopped())
        });
        let leaving = moving.flat_map(|(it, _)| &it.deployments[1..]).map(|it| it.id).collect();
        let mut sums = Self { leaving, ..Self::default() };
        for task in view.tasks.values() {
            if sums.stays(task) {
                sums.add(view, task);
            }
        }
        sums
    }

    fn stays(&self, task: &Task) -> bool {
        task.desired == DesiredStatus::Running
            && task.deployment().is_some_and(|id| !self.leaving.contains(&id))
    }

    fn add(&mut self, view: &State, task: &Task) {
        let (memory, cpu) = self.by_host.entry(task.instance).or_default();
        (*memory, *cpu) =
            (memory.saturating_add(task.held.memory_mib), cpu.saturating_add(task.held.cpu_units));
        if view.is_counted(task) {
            self.by_cluster.entry(task.cluster.clone()).or_default().add_task(&task.needs);
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}. Cure: {}.", self.cause, self.cure)
    }
}
