//! Restores a task after an agent restart, from its last report and from the containers that exist.
//!
//! The container runtime is authoritative for the current state of containers. The report is authoritative for earlier
//! history, and for a task that has finished.

use std::sync::Arc;

use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::image_health;
use berth_types::ecs::task::step::Stage;

use super::container::Exit;
use super::report::unix_ms;
use super::{Container, ManifestStatus, StopReason, Task, Times};
use crate::manifest::DesiredTask;
use crate::runtime;

// === impl Task ===

impl Task {
    /// Restores a task that an earlier run of this agent knew, from its last report and the containers that were
    /// `found`.
    #[must_use]
    pub fn restore(
        desired: Arc<DesiredTask>,
        manifest_status: ManifestStatus,
        report: Option<&wire::TaskReport>,
        found: &[runtime::Container],
        now_ms: i64,
    ) -> Self {
        let mut task = Self::new(desired, now_ms);
        task.manifest_status = manifest_status;
        if let Some(report) = report {
            task.restore_from_report(report);
        }
        if !task.is_finished {
            task.adopt_containers(found, now_ms);
        }

        // Report again, because the last report may not have reached a controller.
        task.is_dirty = report.is_some() || task.is_admitted;
        task
    }

    fn adopt_containers(&mut self, found: &[runtime::Container], now_ms: i64) {
        let desired = self.desired.clone();
        for (at, definition) in desired.definition.containers.iter().enumerate() {
            let has_name = |container: &&runtime::Container| {
                container
                    .labels
                    .get(runtime::label::CONTAINER_NAME)
                    .is_some_and(|name| name == definition.name())
            };
            // If several containers have this name, use the newest.
            let newest = found
                .iter()
                .filter(has_name)
                .max_by_key(|container| (container.started_at_ms, container.finished_at_ms));
            let is_checked = self.may_be_checked(at);
            if let Some(container) = self.containers.get_mut(at)
                && let Some(exit) = container.adopt(newest, is_checked, now_ms)
            {
                self.found_exits.push((at, exit));
            }
        }

        self.is_admitted = self.containers.iter().any(|container| container.runtime_id.is_some());
        self.mark_running(now_ms);
    }

    /// Returns whether the container at index `at` has a health check, or would run that of its image.
    #[must_use]
    pub fn may_be_checked(&self, at: usize) -> bool {
        let container = self.desired.definition.containers.get(at);
        self.desired.is_reconstructed
            || container.is_some_and(|container| {
                container.health_check.is_some() || image_health::is_inherited(container)
            })
    }

    /// Gives a task that was reconstructed from its containers' labels the definition that a manifest has brought.
    pub fn redefine(&mut self, desired: Arc<DesiredTask>) {
        let known = |definition: &ecs::ContainerDefinition| {
            self.containers.get(self.desired.definition.position(definition.name())?).cloned()
        };
        self.containers = desired
            .definition
            .containers
            .iter()
            .map(|definition| known(definition).unwrap_or_default())
            .collect();
        self.desired = desired;
        self.is_dirty = true;
    }

    /// Forces a new report with a version greater than `version`.
    pub fn supersede(&mut self, version: u64) {
        self.version = self.version.max(version);
        self.is_dirty = true;
    }

    /// Stops the task without launching it, because it already ran on this host. `version` is the version of the
    /// outdated report that the controllers still hold.
    pub fn end_as_forgotten(&mut self, version: u64, now_ms: i64) {
        self.supersede(version);
        let reason = "The task had already stopped when the cluster was restored from an older state";
        self.begin_stopping(Some(ecs::TaskStopCode::InfrastructureHealth), reason.to_owned(), now_ms);
    }

    fn restore_from_report(&mut self, report: &wire::TaskReport) {
        let time = |at: &Option<prost_types::Timestamp>| at.as_ref().map(unix_ms);
        self.version = report.version;
        self.is_deprovisioning = report.last_status == "DEPROVISIONING";
        self.is_finished = self.is_deprovisioning || report.last_status == "STOPPED";
        self.address = report.address.parse().ok();
        self.times = Times {
            pull_started: time(&report.pull_started_at),
            pull_stopped: time(&report.pull_stopped_at),
            started: time(&report.started_at),
            stopping: time(&report.stopping_at),
            execution_stopped: time(&report.execution_stopped_at),
            stopped: time(&report.stopped_at),
        };

        if self.times.stopping.is_some() {
            let code = report.stop_code.and_then(|code| ecs::TaskStopCode::try_from(code).ok());
            self.stopping = Some(StopReason { code, reason: report.stopped_reason.clone() });
        }

        for reported in &report.containers {
            if let Some(at) = self.desired.definition.position(&reported.name) {
                self.update(at, |container| {
                    container.restore_from_report(reported);
                    container.image.has_health_check = report.image_health_status.is_some();
                });
            }
        }
    }
}

// === impl Container ===

impl Container {
    fn restore_from_report(&mut self, reported: &wire::ContainerReport) {
        self.runtime_id = Some(reported.runtime_id.clone()).filter(|id| !id.is_empty());
        self.image.digest.clone_from(&reported.image_digest);
        self.reason.clone_from(&reported.reason);
        self.last_log_lines.clone_from(&reported.last_log_lines);
        self.network_bindings.clone_from(&reported.network_bindings);
        self.evidence = reported.evidence.clone().unwrap_or_default();
        self.restarts = reported.restart_count;
        self.last_exit_code = reported.last_exit_code;
        self.observed.exit_code = reported.exit_code;

        self.observed.stage = match reported.last_status.as_str() {
            "STOPPED" => Stage::Stopped,
            "RUNNING" => Stage::Running,
            _ => Stage::Waiting,
        };
        self.observed.failed = self.observed.stage == Stage::Stopped
            && self.observed.exit_code.is_none()
            && !self.reason.is_empty();
    }

    /// Returns the exit of a container that was last reported as running, which the caller must record.
    fn adopt(&mut self, found: Option<&runtime::Container>, is_checked: bool, now_ms: i64) -> Option<Exit> {
        let Some(found) = found else {
            match self.observed.stage {
                Stage::Running => {
                    self.observed.started_at_ms.get_or_insert(now_ms);
                    self.exited(&Exit::vanished(now_ms));
                }
                // The container was removed before it started, so it will be created again.
                Stage::Waiting | Stage::Pulled | Stage::Created => self.runtime_id = None,
                Stage::Stopped => {}
            }
            return None;
        };

        self.runtime_id = Some(found.runtime_id.clone());
        self.observed.started_at_ms = found.started_at_ms;
        if !found.network_bindings.is_empty() {
            self.network_bindings.clone_from(&found.network_bindings);
        }

        match found.status {
            runtime::Status::Created => self.observed.stage = Stage::Created,
            runtime::Status::Running => {
                self.observed.stage = Stage::Running;
                self.observed.failed = false;
                self.observed.exit_code = None;
                if is_checked {
                    self.observed.health = found.health;
                }
            }
            runtime::Status::Exited if self.observed.stage == Stage::Running => {
                return Some(Exit::of(found, now_ms));
            }
            runtime::Status::Exited => {
                self.observed.stage = Stage::Running;
                self.exited(&Exit::of(found, now_ms));
            }
        }
        None
    }
}
