//! Decides whether a host or a task may go down now (docs/design/stopping-tasks.md). Everything that stops either by
//! choice asks [`permit`].

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::admin::v1::Controller;
use berth_state::command::Command;
use berth_state::ecs::view::{kept_room, readiness, service_group};
use berth_state::state::{Installation, State};
use berth_types::core::id::{InstanceId, ServiceKey, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::boot::{Cause, Phase};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::{Health, Task};

/// How often a planner that was refused asks again. What it waits for belongs to other keys, and does not wake it.
pub const RECHECK: Duration = Duration::from_secs(1);

/// How long a task without a health check must have run before another member of its group may rely on it.
const UNCHECKED_WARM_UP: Duration = Duration::from_secs(10);

/// The log entries that a controller may lack and still count for the quorum. One message carries them.
const CAUGHT_UP_WITHIN: u64 = 512;

/// What is to go down.
#[derive(Clone, Copy)]
pub enum Subject<'a> {
    Tasks(&'a [TaskId]),
    /// A host with its tasks, its proxy and perhaps a controller.
    Host(&'a ContainerInstance, &'a Surroundings<'a>),
    /// Berth's own servers on any host. Tasks keep running.
    Servers(&'a Surroundings<'a>),
}

/// What matters outside one region's state.
pub struct Surroundings<'a> {
    pub installation: &'a Installation,
    /// The address of a controller that is unreachable, or has not caught up.
    pub unready_controller: Option<String>,
    /// The hosts that miss their heartbeats, and have not been declared lost yet.
    pub silent: BTreeSet<InstanceId>,
    /// Whether room is about to be made for a service's task. Only the scheduler, a layer above, can tell.
    pub is_room_coming: fn(&State, &Service) -> bool,
}

/// A decision that holds while the other members' tasks keep running.
#[derive(Debug, Default)]
pub struct Permit(Vec<TaskId>);

/// Returns what the subject must wait for, if it may not go down now. `view` is the subject's region.
pub fn permit(view: &State, subject: Subject<'_>, now: Timestamp) -> Result<Permit, String> {
    match subject {
        Subject::Tasks(tasks) => check_groups(view, tasks, now),
        Subject::Servers(around) => {
            check_reboots(around.installation, None)?;
            check_controllers(around).map(|()| Permit::default())
        }
        Subject::Host(host, around) => {
            check_reboots(around.installation, Some(host.id))?;
            if !host.has_agent() {
                return Err("its agent is not connected".to_owned());
            }
            check_volumes(view, host)?;
            // A lock counts only until the tasks are stopping. From then on the agent waits by itself, and for a
            // shorter time.
            if let Some(lock) = host.boot.lock().filter(|_| !host.boot.has_reached(Phase::Stopping)) {
                return Err(lock);
            }
            if host.boot.reboot.as_ref().is_some_and(|reboot| reboot.cause == Cause::Forced) {
                return Ok(Permit::default());
            }
            check_controllers(around)?;
            check_hosts(view, host, around)?;
            if view.ingress.failures > 0
                && view.ingress.published.contains(&host.id)
                && !around.installation.is_drill()
            {
                return Err(format!("the ingress program fails: {}", view.ingress.error));
            }
            check_groups(view, &tasks_on(view, host.id), now)
        }
    }
}

pub(crate) fn tasks_on(view: &State, host: InstanceId) -> Vec<TaskId> {
    view.tasks_on(host).filter(|task| !task.is_stopped()).map(|task| task.id).collect()
}

/// Returns whether a service has all its tasks, and they are healthy.
pub(crate) fn is_complete(view: &State, service: &Service, now: Timestamp) -> bool {
    reliable_tasks(view, service, &[], now).len() >= service.desired_count as usize
}

/// Returns whether a task works, and can be expected to go on working.
pub(crate) fn is_reliable(view: &State, task: &Task, now: Timestamp) -> bool {
    let is_warm = task.observed.started_at.is_some_and(|at| now.since(at) >= UNCHECKED_WARM_UP);
    is_working(view, task)
        && (is_warm || task.observed.health == Health::Healthy)
        && view.instance(task.instance).is_some_and(|host| {
            let is_going_down = host.boot.report.is_shutting_down || host.boot.has_reached(Phase::Stopping);
            host.has_agent() && !is_going_down && !host.are_tasks_withdrawn()
        })
}

// === impl Surroundings ===

impl<'a> Surroundings<'a> {
    /// `controllers` is the leader's list.
    pub fn new(installation: &'a Installation, controllers: &[Controller]) -> Self {
        let is_behind =
            |it: &Controller| it.log_index().saturating_add(CAUGHT_UP_WITHIN) < installation.revision();
        let unready = controllers.iter().find(|it| it.voter && (!it.reachable || is_behind(it)));
        Self {
            installation,
            unready_controller: unready.map(|it| it.address.clone()),
            silent: BTreeSet::new(),
            is_room_coming: |view, service| kept_room::promised_to(view, &service.key).next().is_some(),
        }
    }
}

// === impl Permit ===

impl Permit {
    /// Returns the tasks that must keep running, for a command that checks them itself.
    pub fn into_relied_on(self) -> Vec<TaskId> {
        self.0
    }

    /// Makes the command fail if another member was stopped in the meantime. Services are planned concurrently, so two
    /// members can get a permit from the same view.
    pub fn guard(self, command: Command) -> Command {
        if self.0.is_empty() {
            command
        } else {
            Command::Together(vec![Command::RequireRunning(self.0), command])
        }
    }
}

fn check_reboots(installation: &Installation, own: Option<InstanceId>) -> Result<(), String> {
    let has_slot = |host: &ContainerInstance| {
        host.boot.reboot.as_ref().is_some_and(|it| it.phase > Phase::Queued && it.cause != Cause::Shutdown)
    };
    let mut hosts = installation.every_region().flat_map(State::instances);
    match hosts.find(|host| Some(host.id) != own && has_slot(host)) {
        Some(other) => Err(format!("host {} is being rebooted", other.host_name())),
        None => Ok(()),
    }
}

fn check_controllers(around: &Surroundings<'_>) -> Result<(), String> {
    match &around.unready_controller {
        Some(address) => Err(format!("the controller at {address} is down or catching up")),
        None => Ok(()),
    }
}

/// A host that the operator has drained or removed is not missed.
fn check_hosts(view: &State, host: &ContainerInstance, around: &Surroundings<'_>) -> Result<(), String> {
    let is_down = |other: &ContainerInstance| {
        // A host that is withdrawn only for another's fault returns as soon as that one goes down.
        let is_withdrawn = other.is_leaving() || (other.is_withdrawn() && other.health.is_impaired());
        (!other.takes_tasks() || is_withdrawn || around.silent.contains(&other.id))
            && other.status == InstanceStatus::Active
            && !around.installation.hosts.is_revoked(other.id)
    };
    match view.instances_in(&host.cluster).find(|other| other.id != host.id && is_down(other)) {
        Some(other) => Err(format!("host {} is down or impaired", other.host_name())),
        None => Ok(()),
    }
}

fn check_volumes(view: &State, host: &ContainerInstance) -> Result<(), String> {
    let mut operations = view.volumes().filter_map(|volume| Some((volume, volume.active_operation()?)));
    match operations.find(|(_, it)| it.to == host.id || it.from == Some(host.id)) {
        Some((volume, it)) => Err(format!("a {} of volume {} is in progress", it.kind.as_str(), volume.name)),
        None => Ok(()),
    }
}

/// A task that does not work may always stop, or a broken group could not be repaired. So may a surplus one.
fn check_groups(view: &State, leaving: &[TaskId], now: Timestamp) -> Result<Permit, String> {
    let working = leaving.iter().filter_map(|id| view.task(*id)).filter(|task| is_working(view, task));
    let affected: BTreeSet<ServiceKey> = working.filter_map(|task| task.service()).collect();
    let mut relied_on = Vec::new();
    for service in affected.iter().filter_map(|key| view.service(key)) {
        let Some(group) = service_group::of(view, service) else { continue };
        if reliable_tasks(view, service, leaving, now).len() >= service.desired_count as usize {
            continue;
        }
        for other in service_group::others(view, service) {
            let tasks = reliable_tasks(view, other, leaving, now);
            if tasks.len() < other.desired_count as usize {
                let state =
                    if affected.contains(&other.key) { "would stop as well" } else { "is not healthy" };
                return Err(format!("{} of service group {group} {state}", other.key.name));
            }
            relied_on.extend(tasks);
        }
    }
    Ok(Permit(relied_on))
}

fn reliable_tasks(view: &State, service: &Service, leaving: &[TaskId], now: Timestamp) -> Vec<TaskId> {
    let staying = view
        .tasks_of(&service.key)
        .filter(|task| is_reliable(view, task, now) && !leaving.contains(&task.id));
    staying.map(|task| task.id).collect()
}

fn is_working(view: &State, task: &Task) -> bool {
    let is_ready = match task.service().and_then(|key| view.service(&key)) {
        Some(service) => readiness::of(view, service, task).is_ready(),
        None => task.observed.health != Health::Unhealthy,
    };
    task.is_running() && view.is_reachable(task) && is_ready
}
