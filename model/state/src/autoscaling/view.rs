//! Read-only queries on Auto Scaling groups and their machines.

use std::sync::Arc;

use berth_types::autoscaling::group::Backoff;
use berth_types::autoscaling::{Drivers, Group, Machine};
use berth_types::core::id::InstanceId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::task::{DesiredStatus, Task};
use berth_types::volume::Volume;
use berth_types::volume::limits::OLD_COPY_RETENTION;

use crate::ecs::view::capacity_provider::{self, Settings};
use crate::state::State;

pub mod launch;
pub mod zone;

/// Describes the group's current problem, if any: settings that cannot launch a machine, an active launch
/// backoff, or a fault of the driver.
pub fn problem(group: &Group, view: &State, drivers: &Drivers, now: Timestamp) -> Option<String> {
    if let Err(problem) = launch::resolve(group, view, drivers) {
        return Some(problem);
    }
    let lasts = |backoff: &&Backoff| backoff.until.is_none_or(|until| until > now);
    let status = view.asg().status(&group.name);
    let backoff = status.and_then(|it| it.launch_backoff.iter().chain(&it.delete_backoff).find(lasts));
    backoff.map(|backoff| backoff.reason.clone()).or_else(|| drivers.get(&group.driver)?.problem.clone())
}

/// The ARN of a group.
pub fn arn(group: &Group, view: &State) -> String {
    let scope = view.scope();
    format!(
        "arn:{}:autoscaling:{}:{}:autoScalingGroup:{}:autoScalingGroupName/{}",
        scope.partition, scope.region, scope.account, group.id, group.name
    )
}

/// Returns the Auto Scaling machine behind a container instance, if there is one.
pub fn machine_of(view: &State, instance: InstanceId) -> Option<&Arc<Machine>> {
    let name = view.instance(instance)?.spec.ec2_instance_id();
    view.asg().machine(name).filter(|machine| machine.instance == Some(instance))
}

/// The container instance of a machine, unless it was deregistered.
pub fn host<'a>(view: &'a State, machine: &Machine) -> Option<&'a ContainerInstance> {
    let instance = view.instance(machine.instance?)?;
    (instance.status != InstanceStatus::Inactive).then_some(instance)
}

/// Whether the machine's agent is connected.
pub fn is_connected(view: &State, machine: &Machine) -> bool {
    host(view, machine).is_some_and(|instance| instance.connected)
}

/// Returns the tasks on a machine that have not stopped, excluding daemon tasks.
pub fn tasks<'a>(view: &'a State, machine: &Machine) -> impl Iterator<Item = &'a Task> + use<'a> {
    let all = machine.instance.into_iter().flat_map(move |instance| view.tasks_on(instance));
    all.map(AsRef::as_ref).filter(move |task| !task.is_stopped() && !is_daemon(view, task))
}

/// Whether a task belongs to a daemon.
pub fn is_daemon(view: &State, task: &Task) -> bool {
    task.service().and_then(|key| view.service(&key)).is_some_and(|service| service.is_daemon())
}

/// Returns a group's scaling settings, which come from its capacity provider. A group that provides capacity for
/// Fargate tasks always has managed scaling.
pub fn settings(view: &State, group: &Group) -> Settings {
    let provider = capacity_provider::of_group(view, &group.name).map(capacity_provider::settings);
    let mut settings = provider.unwrap_or(Settings {
        is_scaling: false,
        target_percent: 100,
        min_step: 1,
        max_step: u32::MAX,
        protects_instances: false,
        drains_instances: true,
        scale_in_after: None,
    });
    settings.is_scaling |= group.tuning.backs_fargate;
    settings
}

/// Returns whether the group uses managed scaling, in which waiting tasks and idle machines determine its size.
pub fn is_managed(view: &State, group: &Group) -> bool {
    settings(view, group).is_scaling
}

/// Returns whether a machine is protected from scale-in. With managed termination protection, a machine is protected
/// exactly while it has tasks.
pub fn is_protected(view: &State, machine: &Machine) -> bool {
    let is_managed =
        view.asg().group(&machine.group).is_some_and(|group| settings(view, group).protects_instances);
    if is_managed { tasks(view, machine).next().is_some() } else { machine.is_protected }
}

/// Returns whether a volume is on a machine's disk, or is being copied there.
///
/// The disk outlives the machine's container instance, which may have been deregistered. Its agent may also have
/// registered again, with a new id and the same host name.
pub fn holds(view: &State, machine: &Machine, volume: &Volume) -> bool {
    let mut hosts = volume.host.into_iter().chain(volume.active_operation().map(|operation| operation.to));
    machine.instance.is_some_and(|own| {
        hosts.any(|id| {
            id == own || view.instance(id).is_some_and(|it| it.spec.ec2_instance_id() == machine.id)
        })
    })
}

/// Returns a message naming the persistent volume or protected task that prevents a machine's removal, if there is one.
pub fn pinned_by(view: &State, machine: &Machine, now: Timestamp) -> Option<String> {
    if let Some(volume) = view.volumes().find(|volume| holds(view, machine, volume)) {
        return Some(format!(
            "Machine {} has the persistent volume {}. Move, release or delete the volume first.",
            machine.id, volume.name
        ));
    }
    // The data that a recovery left behind is newer than the backup that replaced it.
    let left_behind = |volume: &&Volume| {
        let restore =
            volume.operation.as_ref().filter(|it| it.method.reads_repository() && it.from.is_some());
        restore.is_some_and(|it| it.from == machine.instance && now.since(it.updated_at) < OLD_COPY_RETENTION)
    };
    if let Some(volume) = view.volumes().find(left_behind) {
        return Some(format!(
            "Machine {} has the data of volume {} from before its restore, and stays for 7 days.",
            machine.id, volume.name
        ));
    }
    let task = protected_task(view, machine, now)?;
    Some(format!("Machine {} runs task {}, which is protected from scale-in.", machine.id, task.id))
}

/// Returns a task on a connected machine that is protected from scale-in, if there is one.
pub(super) fn protected_task<'a>(view: &'a State, machine: &Machine, now: Timestamp) -> Option<&'a Task> {
    let is_protected =
        |task: &&Task| task.desired == DesiredStatus::Running && view.protected_until(task.id, now).is_some();
    tasks(view, machine).find(is_protected).filter(|_| is_connected(view, machine))
}
