//! The state of one container of a task, and the details that are reported about it.

use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use berth_types::core::port_range::PortRange;
use berth_types::ecs::task::memory_kill::{self, MemoryKill};
use berth_types::ecs::task::step::{Action, Health, ObservedContainer, Stage};

use super::evidence::Examination;
use crate::reserve::Eviction;
use crate::{limits, runtime};

/// The exit code of a process killed by SIGKILL.
pub(crate) const KILLED: i32 = 137;

/// The details of a container's exit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// The exit code. `None` if the container disappeared.
    pub code: Option<i32>,
    /// Whether the container was killed for exceeding its memory limit.
    pub out_of_memory: bool,
    /// The exit time, in Unix milliseconds.
    pub at_ms: i64,
    /// The reason for the exit, if the exit code does not explain it.
    pub reason: String,
    /// The container's last log lines, if they were read.
    pub last_log_lines: Vec<String>,
    /// Whether no file in the task's persistent volumes has changed since the container first started.
    pub left_volumes_unchanged: bool,
}

/// The agent's state of one container of a task.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Container {
    /// The observed state from which the task's next step is decided.
    pub observed: ObservedContainer,
    /// The container runtime's id for the container, once it is created.
    pub runtime_id: Option<String>,
    pub image: runtime::Image,
    /// When this agent process first asked the runtime to start the container, in Unix milliseconds. `None` if an earlier
    /// process has started it.
    pub launched_at_ms: Option<i64>,
    /// Why the container exited or was never launched.
    pub reason: String,
    /// The container's last log lines, after an abnormal exit.
    pub last_log_lines: Vec<String>,
    pub evidence: wire::Evidence,
    pub(super) examination: Examination,
    /// The host ports that are bound to the container's ports.
    pub network_bindings: Vec<ecs::NetworkBinding>,
    /// The number of times the container was restarted in place.
    pub restarts: u32,
    /// The exit code of the container's previous run.
    pub last_exit_code: Option<i32>,
    /// The number of times the container was removed because its chosen host ports were in use.
    lost_ports: u32,
    /// An exit that was observed before the call to start the container returned.
    pub(super) early_exit: Option<Exit>,
    /// An exit that is not reported yet, because the agent may restart the container. It still counts as running.
    pub(super) held_exit: Option<Exit>,
    /// The exit time of the container's previous run, in Unix milliseconds.
    pub(super) last_exit_ms: Option<i64>,
}

/// Returns the (container port, host port) pairs of a binding, which is a single port or a range.
pub(crate) fn pairs(binding: &ecs::NetworkBinding) -> impl Iterator<Item = (u16, u16)> + use<> {
    let range = |text: &Option<String>| text.as_deref().and_then(|text| text.parse::<PortRange>().ok());
    let port = |port: i32| u16::try_from(port).ok();

    let ranges = range(&binding.container_port_range).zip(range(&binding.host_port_range));
    let single = match ranges {
        Some(_) => None,
        None => port(binding.container_port()).zip(port(binding.host_port())),
    };
    ranges.into_iter().flat_map(|(inside, host)| inside.ports().zip(host.ports())).chain(single)
}

// === impl Exit ===

impl Exit {
    /// Returns the exit details for a process that ended by itself or by a signal.
    #[must_use]
    pub fn with_code(code: i32, at_ms: i64) -> Self {
        Self {
            code: Some(code),
            out_of_memory: false,
            at_ms,
            reason: String::new(),
            last_log_lines: Vec::new(),
            left_volumes_unchanged: false,
        }
    }

    /// Returns the exit details for a container that disappeared without the agent removing it.
    #[must_use]
    pub fn vanished(at_ms: i64) -> Self {
        let reason = "ContainerVanishedError: No container matching saved ID found".to_owned();
        Self { code: None, reason, ..Self::with_code(0, at_ms) }
    }

    /// Returns the exit details that the container runtime reports for an exited container.
    #[must_use]
    pub fn of(container: &runtime::Container, now_ms: i64) -> Self {
        Self {
            code: container.exit_code,
            out_of_memory: container.out_of_memory && container.exit_code == Some(KILLED),
            at_ms: container.finished_at_ms.unwrap_or(now_ms),
            reason: container.eviction.map(|eviction| eviction.to_string()).unwrap_or_default(),
            last_log_lines: Vec::new(),
            left_volumes_unchanged: false,
        }
    }

    /// Returns the exit reason. `was_asked` is true if the agent was stopping the container.
    fn reason(&self, was_asked: bool) -> &str {
        // With cgroup v1, Docker flags all containers of a task that exceeded its shared memory limit as OOM-killed,
        // even those that the kernel did not kill. So ignore the flag if the agent stopped the container.
        if self.out_of_memory && !was_asked && self.reason.is_empty() {
            memory_kill::BY_KERNEL
        } else {
            &self.reason
        }
    }
}

/// Returns the stop reason of a task whose essential container `at` has exited with `reason`.
pub(super) fn essential_exit(definition: &crate::definition::Definition, at: usize, reason: &str) -> String {
    let has_no_limit = definition.memory_mib.is_none()
        && definition.containers.get(at).is_some_and(|container| container.memory.is_none());
    match MemoryKill::of(reason) {
        Some(MemoryKill::Eviction) => reason,
        // Without a limit of its own, the container can only have hit that of the host.
        Some(MemoryKill::Kernel) if has_no_limit => Eviction::REASON,
        Some(MemoryKill::Kernel) | None => "Essential container in task exited",
    }
    .to_owned()
}

// === impl Container ===

impl Container {
    pub(super) fn begin(&mut self, action: Action) {
        match action {
            Action::Discard => {
                self.observed.busy = None;
                self.observed.stage = Stage::Stopped;
                return;
            }
            Action::Start if self.observed.stage == Stage::Stopped => self.prepare_restart(),
            Action::Pull | Action::Create | Action::Start | Action::Stop => {}
        }
        self.observed.busy = Some(action);
    }

    pub(super) fn pulled(&mut self, image: runtime::Image) {
        if self.completes(Action::Pull) {
            self.image = image;
            self.observed.stage = Stage::Pulled;
        }
    }

    pub(super) fn created(&mut self, runtime_id: String) {
        if self.completes(Action::Create) {
            self.runtime_id = Some(runtime_id);
            self.observed.stage = Stage::Created;
        }
    }

    pub(super) fn started(&mut self, bindings: Vec<ecs::NetworkBinding>, now_ms: i64) {
        if !self.completes(Action::Start) {
            return;
        }

        self.network_bindings = bindings;
        self.observed.stage = Stage::Running;
        self.observed.exit_code = None;
        self.observed.started_at_ms = Some(now_ms);
        if let Some(exit) = self.early_exit.take() {
            self.observed.started_at_ms = Some(now_ms.min(exit.at_ms));
            self.exited(&exit);
        }
    }

    /// Resets the container after a port conflict, so that it is recreated with other host ports.
    pub(super) fn lost_ports(&mut self) {
        if self.completes(Action::Start) {
            self.early_exit = None;
            self.runtime_id = None;
            self.observed.stage = Stage::Pulled;
            self.lost_ports = self.lost_ports.saturating_add(1);
        }
    }

    /// Returns whether the container may be recreated with other host ports. A container that has already run keeps its
    /// ports.
    #[must_use]
    pub fn may_choose_ports_again(&self) -> bool {
        self.observed.started_at_ms.is_none() && self.lost_ports < limits::PORT_ATTEMPTS
    }

    pub(super) fn failed(&mut self, action: Action, reason: &str) {
        if self.completes(action) {
            self.early_exit = None;
            self.observed.stage = Stage::Stopped;
            // A failed restart is not a launch failure: the container still counts as having run and exited.
            self.observed.failed = self.observed.started_at_ms.is_none();
            self.set_reason(reason);
            self.note_failure(false);
        }
    }

    /// Abandons the container's launch while the task continues. The container is marked as failed, so that it is not
    /// mistaken for one that has run.
    pub(super) fn abandon_launch(&mut self, reason: &str) {
        self.begin(Action::Discard);
        self.observed.failed = true;
        self.set_reason(reason);
    }

    pub(super) fn exited(&mut self, exit: &Exit) {
        if self.observed.stage == Stage::Stopped || self.is_earlier_run(exit) {
            return;
        }
        if self.observed.busy == Some(Action::Start) {
            // The exit event arrived before the result of the start call. Save it until then, because that result
            // determines whether the container ran at all.
            self.early_exit = Some(exit.clone());
            return;
        }

        let was_asked = self.observed.busy.take() == Some(Action::Stop);
        self.observed.stage = Stage::Stopped;
        self.observed.exit_code = exit.code;
        self.observed.exited_at_ms = Some(exit.at_ms);
        self.last_log_lines.clone_from(&exit.last_log_lines);
        self.evidence.left_volumes_unchanged = exit.left_volumes_unchanged;
        self.set_reason(exit.reason(was_asked));
        if !was_asked {
            self.note_failure(exit.out_of_memory);
        }
    }

    pub(super) fn has_run_before(&self) -> bool {
        self.held_exit.is_some() || self.last_exit_ms.is_some()
    }

    pub(super) fn is_earlier_run(&self, exit: &Exit) -> bool {
        self.last_exit_ms.is_some_and(|last| exit.at_ms <= last)
    }

    fn prepare_restart(&mut self) {
        self.restarts = self.restarts.saturating_add(1);
        self.last_exit_ms = self.observed.exited_at_ms.take();
        self.last_exit_code = self.observed.exit_code;
        self.observed.stage = Stage::Created;
        self.observed.health = Health::Unknown;
        self.reason.clear();
        self.last_log_lines.clear();
        self.evidence = wire::Evidence::default();
    }

    fn completes(&mut self, action: Action) -> bool {
        let is_expected = self.observed.busy == Some(action);
        if is_expected {
            self.observed.busy = None;
        }
        is_expected
    }

    fn set_reason(&mut self, reason: &str) {
        let mut end = reason.len().min(limits::REASON_BYTES);
        while !reason.is_char_boundary(end) {
            end -= 1;
        }
        reason[..end].clone_into(&mut self.reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn created() -> Container {
        let observed = ObservedContainer { stage: Stage::Created, ..ObservedContainer::default() };
        Container { observed, runtime_id: Some("id".to_owned()), ..Container::default() }
    }

    #[test]
    fn an_exit_before_the_start_call_returns_is_not_lost() {
        let mut container = created();
        container.begin(Action::Start);
        container.exited(&Exit::with_code(3, 90));
        assert_eq!(container.observed.stage, Stage::Created);
        container.started(Vec::new(), 100);
        assert_eq!((container.observed.stage, container.observed.exit_code), (Stage::Stopped, Some(3)));
        assert_eq!(container.observed.started_at_ms, Some(90));
    }

    #[test]
    fn an_exit_of_an_earlier_run_does_not_end_the_next() {
        let mut container = created();
        container.begin(Action::Start);
        container.started(Vec::new(), 100);
        container.exited(&Exit::with_code(1, 200));
        container.begin(Action::Start);
        container.started(Vec::new(), 300);
        container.exited(&Exit::with_code(1, 200));
        assert_eq!(container.observed.stage, Stage::Running);
        container.exited(&Exit::with_code(1, 400));
        assert_eq!(container.observed.stage, Stage::Stopped);
    }

    #[test]
    fn a_requested_stop_is_not_reported_as_out_of_memory() {
        let end = |requested: bool| {
            let mut container = created();
            container.begin(Action::Start);
            container.started(Vec::new(), 100);
            if requested {
                container.begin(Action::Stop);
            }
            container.exited(&Exit { out_of_memory: true, ..Exit::with_code(KILLED, 200) });
            container.reason
        };
        assert_eq!(end(false), "OutOfMemoryError: Container killed due to memory usage");
        assert_eq!(end(true), "");
    }

    #[test]
    fn the_result_of_an_abandoned_pull_is_ignored() {
        let mut container = Container::default();
        container.begin(Action::Pull);
        container.begin(Action::Discard);
        container.pulled(runtime::Image::default());
        container.failed(Action::Pull, "too late");
        assert_eq!((container.observed.stage, container.observed.failed), (Stage::Stopped, false));
    }

    #[test]
    fn a_long_reason_is_truncated_at_a_character_boundary() {
        let mut container = Container::default();
        container.begin(Action::Pull);
        container.failed(Action::Pull, &"ä".repeat(limits::REASON_BYTES));
        assert_eq!(container.reason.len(), limits::REASON_BYTES);
        assert!(container.reason.ends_with('ä'));
    }
}
