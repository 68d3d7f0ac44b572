//! Records why and when a task stops.

use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::task::host_fault;
use berth_types::ecs::task::step::StopCause;

use super::{Outage, StopReason, Task, container};

// === impl Task ===

impl Task {
    /// Stops the task because its pause container exited. The other containers cannot rejoin the shared namespaces.
    pub(super) fn stop_without_pause(&mut self, now_ms: i64) {
        let reason = if self.desired.definition.network_mode() == ecs::NetworkMode::Awsvpc {
            "The network interface of the task was lost: its pause container exited"
        } else {
            "The task's shared namespaces were lost: its pause container exited"
        };
        self.begin_stopping(
            Some(ecs::TaskStopCode::EssentialContainerExited),
            self.exit_reason(reason),
            now_ms,
        );
    }

    /// Returns the stop reason for an exit: the outage that caused it, or else `own`.
    fn exit_reason(&self, own: &str) -> String {
        match self.outage {
            Some(Outage::Host) => host_fault::HOST_RESTARTED,
            Some(Outage::Runtime) => host_fault::RUNTIME_RESTARTED,
            Some(Outage::Lease) => host_fault::LEASE_EXPIRED,
            None => own,
        }
        .to_owned()
    }

    pub(super) fn unresolvable(&self) -> String {
        format!("TaskDependencyError: Task dependencies cannot be resolved, taskArn: {}", self.desired.arn)
    }

    pub(super) fn record_cause(&mut self, cause: StopCause, now_ms: i64) {
        let reason_of =
            |at: usize| self.containers.get(at).map(|container| container.reason.clone()).unwrap_or_default();
        let (code, reason) = match cause {
            StopCause::Desired => (None, String::new()),
            StopCause::EssentialExited(at) => {
                let own = container::essential_exit(&self.desired.definition, at, &reason_of(at));
                (Some(ecs::TaskStopCode::EssentialContainerExited), self.exit_reason(&own))
            }
            StopCause::FailedToStart(at) => (Some(ecs::TaskStopCode::TaskFailedToStart), reason_of(at)),
            StopCause::Unresolvable(at) => {
                let reason = self.unresolvable();
                self.update(at, |container| container.reason.clone_from(&reason));
                (Some(ecs::TaskStopCode::TaskFailedToStart), reason)
            }
        };
        self.begin_stopping(code, reason, now_ms);
    }

    pub(super) fn begin_stopping(&mut self, code: Option<ecs::TaskStopCode>, reason: String, now_ms: i64) {
        if self.stopping.is_none() {
            self.stopping = Some(StopReason { code, reason });
            self.times.stopping = Some(now_ms);
            self.is_dirty = true;
        }
    }

    pub(super) fn finish(&mut self, now_ms: i64) {
        self.is_finished = true;
        self.is_dirty = true;
        let last_exit = self.containers.iter().filter_map(|container| container.observed.exited_at_ms).max();
        self.times.execution_stopped = Some(last_exit.unwrap_or(now_ms));
        self.is_deprovisioning = self.desired.definition.network_mode() == ecs::NetworkMode::Awsvpc;
        if !self.is_deprovisioning {
            self.times.stopped = Some(now_ms);
        }
    }
}
