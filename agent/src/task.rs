//! The state machine of one task, which owns everything that the agent knows about the task.
//!
//! It does no I/O. The engine passes it observations, and calls [`Task::next`] for the next actions and
//! [`Task::report`] for its status. [`next_step`] makes the decisions, and this module holds only the state between two
//! steps. Statuses only move forward, even if observations arrive twice or late.

use std::net::Ipv4Addr;
use std::sync::Arc;

use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::step::{self, Action, DesiredStatus, Stage, Step, next_step};

use crate::manifest::DesiredTask;
use crate::runtime;

pub mod container;
mod evidence;
pub mod hooks;
mod local_restart;
mod report;
mod restore;
mod standby;
mod stop;

pub use container::Container;
pub use report::{timestamp, unix_ms};

/// The actions that a task needs next, and when to call [`Task::next`] again.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct NextActions {
    /// The actions to start, each with the index of its container.
    pub begin: Vec<(usize, Action)>,
    /// The time in Unix milliseconds at which the task's next timeout expires, if any.
    pub wake_at_ms: Option<i64>,
}

/// Whether a task is in the controller's manifest for this instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManifestStatus {
    /// The task is in the manifest.
    InManifest,
    /// The task is on this host but not in the manifest. It keeps running until a controller confirms that it should
    /// stop.
    Orphan,
}

/// An event that ends containers from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    /// The host restarted.
    Host,
    /// The container runtime restarted without keeping its containers.
    Runtime,
    /// The host's lease expired, so its guard stopped the containers.
    Lease,
}

/// The reason why a task is stopping or has stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StopReason {
    /// The ECS stop code. `None` if the controller requested the stop, because it then already knows the reason.
    code: Option<ecs::TaskStopCode>,
    reason: String,
}

/// The times of a task's lifecycle events, in Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Times {
    pull_started: Option<i64>,
    pull_stopped: Option<i64>,
    started: Option<i64>,
    stopping: Option<i64>,
    execution_stopped: Option<i64>,
    stopped: Option<i64>,
}

/// A task on this container instance.
#[derive(Debug)]
pub struct Task {
    desired: Arc<DesiredTask>,
    desired_status: DesiredStatus,
    manifest_status: ManifestStatus,
    /// Whether the task's resources are reserved on this host.
    is_admitted: bool,
    /// When the task started waiting for its resources, in Unix milliseconds.
    arrived_at_ms: i64,
    containers: Vec<Container>,
    stopping: Option<StopReason>,
    times: Times,
    /// The task's own IP address, once it is assigned.
    address: Option<Ipv4Addr>,
    is_finished: bool,
    /// Whether the task's containers have exited but its IP address has not been freed yet.
    is_deprovisioning: bool,
    /// The version of the latest report.
    version: u64,
    /// The latest report version that a controller has acknowledged.
    acknowledged: u64,
    /// Whether the task has changed since its latest report.
    is_dirty: bool,
    port_wait: PortWait,
    /// The cause of the exits that the next step will find, if they are not the task's own.
    outage: Option<Outage>,
    /// Set while exits of the task's containers wait for the controllers.
    hold: Option<local_restart::Hold>,
    /// The exits that [`Self::restore`] has found, until their cause is known.
    found_exits: Vec<(usize, container::Exit)>,
    /// The number of local restarts since a container last ran for a while.
    quick_restarts: u32,
}

/// The state of the wait for a task to listen on its `awaited_ports`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum PortWait {
    /// The agent has not started to check whether the task listens on its ports.
    #[default]
    NotStarted,
    /// The task's ports are being polled to see whether it listens on them.
    Polling,
    /// The task listens on its ports, or the wait timed out.
    Done,
}

// === impl Task ===

impl Task {
    /// Creates a task in its initial state.
    #[must_use]
    pub fn new(desired: Arc<DesiredTask>, now_ms: i64) -> Self {
        let status = if desired.stopped { DesiredStatus::Stopped } else { DesiredStatus::Running };
        let containers = desired.definition.containers.iter().map(|_| Container::default()).collect();
        Self {
            desired,
            desired_status: status,
            manifest_status: ManifestStatus::InManifest,
            is_admitted: false,
            arrived_at_ms: now_ms,
            containers,
            stopping: None,
            times: Times::default(),
            address: None,
            is_finished: false,
            is_deprovisioning: false,
            version: 0,
            acknowledged: 0,
            is_dirty: false,
            port_wait: PortWait::NotStarted,
            outage: None,
            hold: None,
            found_exits: Vec::new(),
            quick_restarts: 0,
        }
    }

    /// Returns the task as the controller specified it.
    #[must_use]
    pub fn desired(&self) -> &Arc<DesiredTask> {
        &self.desired
    }

    /// Returns the task's containers, in the order of the task definition.
    #[must_use]
    pub fn containers(&self) -> &[Container] {
        &self.containers
    }

    /// Returns whether the task is in the manifest.
    #[must_use]
    pub fn manifest_status(&self) -> ManifestStatus {
        self.manifest_status
    }

    /// Records whether the task is in the manifest.
    pub fn set_manifest_status(&mut self, manifest_status: ManifestStatus) {
        self.manifest_status = manifest_status;
    }

    /// Returns whether all of the task's containers have stopped for good.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// Returns whether the task has started to stop.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    /// Returns whether the task's resources are reserved.
    #[must_use]
    pub fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    /// Returns when the task started waiting for its resources, in Unix milliseconds.
    #[must_use]
    pub fn arrived_at_ms(&self) -> i64 {
        self.arrived_at_ms
    }

    /// Returns whether the container at index `at` has exited or will never be launched.
    #[must_use]
    pub fn has_ended(&self, at: usize) -> bool {
        self.containers.get(at).is_none_or(|container| container.observed.stage == Stage::Stopped)
    }

    /// Returns the resources that the task currently holds: the requirements of the containers that have not stopped,
    /// and the host ports that were chosen for them.
    #[must_use]
    pub fn reserved_resources(&self) -> Requirements {
        if !self.is_admitted {
            return Requirements::default();
        }

        let mut held = self.desired.definition.requirements(|at| !self.has_ended(at));
        let live = self.containers.iter().filter(|container| container.observed.stage != Stage::Stopped);
        for binding in live.flat_map(|container| &container.network_bindings) {
            let ports = match binding.protocol() {
                ecs::TransportProtocol::Udp => &mut held.udp_ports,
                ecs::TransportProtocol::Tcp | ecs::TransportProtocol::Unspecified => &mut held.tcp_ports,
            };
            for (_, port) in container::pairs(binding) {
                ports.insert(port);
            }
        }
        held
    }

    /// Marks the task's resources as reserved, which lets it start.
    pub fn admit(&mut self) {
        self.is_admitted = true;
    }

    /// Sets the task's desired status to stopped. This cannot be undone.
    pub fn stop(&mut self) {
        self.desired_status = DesiredStatus::Stopped;
    }

    pub(crate) fn stop_for_shutdown(&mut self, now_ms: i64) {
        self.begin_stopping(
            Some(ecs::TaskStopCode::TerminationNotice),
            "The task's host shut down".to_owned(),
            now_ms,
        );
    }

    /// Stops the task with `TaskFailedToStart`, before any container is launched.
    pub fn reject(&mut self, reason: impl Into<String>, now_ms: i64) {
        self.begin_stopping(Some(ecs::TaskStopCode::TaskFailedToStart), reason.into(), now_ms);
    }

    /// Returns the actions that the caller must now start for the task, and records them as started.
    pub fn next(&mut self, now_ms: i64) -> NextActions {
        if let Some(fault) = &self.desired.definition.invalid_reason {
            let fault = format!("{fault}, taskArn: {}", self.desired.arn);
            self.reject(fault, now_ms);
        }

        let mut next = NextActions::default();
        if self.is_holding(now_ms) {
            return next;
        }

        while !self.is_finished {
            match self.step(now_ms) {
                Step::Wait { until_ms } => {
                    next.wake_at_ms = until_ms;
                    break;
                }
                Step::Stop(cause) => self.record_cause(cause, now_ms),
                Step::Finish => self.finish(now_ms),
                Step::Act(mut acts) => {
                    acts.retain(|(_, action)| self.may_begin(*action));
                    if acts.is_empty() {
                        break;
                    }
                    for (at, action) in acts {
                        self.begin(at, action, now_ms);
                        if action != Action::Discard {
                            next.begin.push((at, action));
                        }
                    }
                }
            }
        }

        self.outage = None;
        next
    }

    /// Makes `outage` the stop reason if the task stops at its next step. If the task goes on, it has no effect.
    pub(crate) fn blame(&mut self, outage: Outage) {
        self.outage = Some(outage);
    }

    /// Records that a container's image is on the host.
    pub fn pulled(&mut self, at: usize, image: runtime::Image, now_ms: i64) {
        self.times.pull_stopped = Some(now_ms);
        self.update(at, |container| container.pulled(image));
        self.is_dirty |= self.desired.is_standby;
    }

    /// Records that a container was created.
    pub fn created(&mut self, at: usize, runtime_id: String) {
        self.update(at, |container| container.created(runtime_id));
    }

    /// Returns the task's own IP address, once it is assigned.
    #[must_use]
    pub fn address(&self) -> Option<Ipv4Addr> {
        self.address
    }

    /// Records the IP address that was assigned to the task.
    pub fn set_address(&mut self, address: Ipv4Addr) {
        self.is_dirty |= self.address != Some(address);
        self.address = Some(address);
    }

    /// Records that the task's IP address has been freed. If the task's containers have exited, the task becomes
    /// STOPPED.
    pub fn left_network(&mut self, now_ms: i64) {
        if std::mem::take(&mut self.is_deprovisioning) {
            self.times.stopped = Some(now_ms);
            self.is_dirty = true;
        }
    }

    /// Records that a container has started. It may already have exited.
    pub fn started(&mut self, at: usize, bindings: Vec<ecs::NetworkBinding>, now_ms: i64) {
        let has_restarted = self.containers.get(at).is_some_and(|container| container.has_run_before());
        if has_restarted {
            self.restarted(at, bindings, now_ms);
        } else {
            self.update(at, |container| container.started(bindings, now_ms));
        }
        self.is_dirty = true;
        self.mark_running(now_ms);
    }

    /// Returns whether the caller should now start polling the task's ports for a listener. Returns true only once.
    pub fn begin_port_wait(&mut self) -> bool {
        let is_due = self.port_wait == PortWait::NotStarted && !self.desired.awaited_ports.is_empty();
        let is_starting = self.times.started.is_none() && self.stopping.is_none();
        let begins = is_due && is_starting && self.is_up();
        if begins {
            self.port_wait = PortWait::Polling;
        }
        begins
    }

    /// Records that the task is now listening on the ports that the agent was waiting for.
    pub fn end_port_wait(&mut self, now_ms: i64) {
        self.port_wait = PortWait::Done;
        self.is_dirty = true;
        self.mark_running(now_ms);
    }

    /// Records that a container was removed before it started, because its chosen host ports were already in use.
    pub fn lost_ports(&mut self, at: usize) {
        self.update(at, container::Container::lost_ports);
    }

    /// Records that an action to launch a container failed, and why.
    pub fn failed(&mut self, at: usize, action: Action, reason: &str) {
        self.update(at, |container| container.failed(action, reason));
        self.is_dirty = true;
    }

    /// Records that a container exited.
    pub fn exited(&mut self, at: usize, exit: &container::Exit) {
        if self.hold_exit(at, exit) {
            return;
        }
        self.is_dirty |= !self.has_ended(at);
        self.update(at, |container| container.exited(exit));
    }

    /// Records the result of a container's health check.
    pub fn set_container_health(&mut self, at: usize, health: step::Health) {
        if self.containers.get(at).is_some_and(|container| container.observed.health != health) {
            self.update(at, |container| container.observed.health = health);
            self.is_dirty = true;
        }
    }

    /// Records that a controller has acknowledged the report with this version.
    pub fn acknowledge(&mut self, version: u64) {
        self.acknowledged = self.acknowledged.max(version);
    }

    /// Returns whether the agent can drop its record of the task: the task has stopped, its last report is
    /// acknowledged, and it has left the manifest.
    #[must_use]
    pub fn can_be_forgotten(&self) -> bool {
        self.is_finished
            && !self.is_deprovisioning
            && !self.is_dirty
            && self.acknowledged >= self.version
            && self.manifest_status == ManifestStatus::Orphan
    }

    fn step(&self, now_ms: i64) -> Step {
        let seen: Vec<_> = self.containers.iter().map(|container| container.observed.clone()).collect();
        let desired =
            step::Desired { status: self.desired_status, containers: &self.desired.definition.order };
        next_step(desired, step::Observed { containers: &seen, stopping: self.stopping.is_some(), now_ms })
    }

    fn begin(&mut self, at: usize, action: Action, now_ms: i64) {
        if action == Action::Pull {
            self.times.pull_started.get_or_insert(now_ms);
        }
        if action == Action::Start {
            self.update(at, |container| container.note_launch(now_ms));
        }
        if action == Action::Discard {
            self.is_dirty = true;
        }

        if action == Action::Discard && self.stopping.is_none() {
            let reason = self.unresolvable();
            self.update(at, |container| container.abandon_launch(&reason));
        } else {
            self.update(at, |container| container.begin(action));
        }
    }

    /// Marks the task as running once all its essential containers have started, as ECS does. If the task has
    /// `awaited_ports`, it must also listen on them, because its DNS name resolves as soon as it counts as running.
    fn mark_running(&mut self, now_ms: i64) {
        let is_awaited = !self.desired.awaited_ports.is_empty() && self.port_wait != PortWait::Done;
        if self.is_up() && !is_awaited {
            self.times.started.get_or_insert(now_ms);
        }
    }

    fn is_up(&self) -> bool {
        let order = self.desired.definition.order.iter().zip(&self.containers);
        let has_started = |container: &Container| container.observed.started_at_ms.is_some();
        let mut essential = order.filter(|(order, _)| order.essential);
        essential.all(|(_, container)| has_started(container))
    }

    fn update(&mut self, at: usize, change: impl FnOnce(&mut Container)) {
        if let Some(container) = self.containers.get_mut(at) {
            change(container);
        }
    }
}

#[cfg(test)]
mod tests;
