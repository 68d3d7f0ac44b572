//! Builds the status reports that the agent sends for a task.

use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use berth_types::ecs::image_health;
use berth_types::ecs::task::step::{Health, Stage};

use super::{Container, Task};

// === impl Task ===

impl Task {
    /// Returns a full report with a new version, or `None` if nothing changed since the last report.
    pub fn take_report(&mut self) -> Option<wire::TaskReport> {
        if !std::mem::take(&mut self.is_dirty) {
            return None;
        }
        self.version += 1;
        Some(self.report())
    }

    /// Returns a full report of the task's current state, without incrementing the version.
    #[must_use]
    pub fn report(&self) -> wire::TaskReport {
        let definitions = self.desired().definition.containers.iter();
        let time = |at: Option<i64>| at.map(timestamp);
        let own_health = self.health(|definition, _| definition.health_check.is_some());

        wire::TaskReport {
            task_id: self.desired().id.clone(),
            version: self.version,
            last_status: self.last_status().to_owned(),
            containers: definitions
                .zip(&self.containers)
                .map(|(definition, container)| container_report(definition, container))
                .collect(),
            health_status: Some(own_health.unwrap_or(ecs::HealthStatus::Unknown).into()),
            image_health_status: self.health(runs_image_check).map(Into::into),
            pull_started_at: time(self.times.pull_started),
            pull_stopped_at: time(self.times.pull_stopped),
            started_at: time(self.times.started),
            stopping_at: time(self.times.stopping),
            execution_stopped_at: time(self.times.execution_stopped),
            stopped_at: time(self.times.stopped),
            stop_code: self.stopping.as_ref().and_then(|stopping| stopping.code).map(Into::into),
            stopped_reason: self
                .stopping
                .as_ref()
                .map(|stopping| stopping.reason.clone())
                .unwrap_or_default(),
            address: self.address.map(|address| address.to_string()).unwrap_or_default(),
        }
    }

    /// Returns the task's ECS status as the agent sees it. Controllers add further statuses. Only a task with its own
    /// IP address is ever DEPROVISIONING.
    #[must_use]
    pub fn last_status(&self) -> &'static str {
        if self.is_deprovisioning {
            "DEPROVISIONING"
        } else if self.is_finished {
            "STOPPED"
        } else if self.stopping.is_some() {
            "STOPPING"
        } else if self.times.started.is_some() {
            "RUNNING"
        } else if self.is_preparing() {
            "PROVISIONING"
        } else {
            "PENDING"
        }
    }

    /// Combines health as ECS does: the worst status of the essential containers that are checked, in the order unhealthy,
    /// unknown, healthy. Returns `None` if none is checked.
    fn health(
        &self,
        is_checked: fn(&ecs::ContainerDefinition, &Container) -> bool,
    ) -> Option<ecs::HealthStatus> {
        let definition = &self.desired().definition;
        let mut worst = None;
        for ((own, order), container) in
            definition.containers.iter().zip(&definition.order).zip(&self.containers)
        {
            if !order.essential || !is_checked(own, container) {
                continue;
            }
            worst = Some(match (worst, container.observed.health) {
                (_, Health::Unhealthy) | (Some(Health::Unhealthy), _) => Health::Unhealthy,
                (_, Health::Unknown) | (Some(Health::Unknown), _) => Health::Unknown,
                (_, Health::Healthy) => Health::Healthy,
            });
        }
        worst.map(status)
    }
}

/// Converts Unix milliseconds to a protobuf timestamp.
#[must_use]
pub fn timestamp(unix_ms: i64) -> prost_types::Timestamp {
    let nanos = i32::try_from(unix_ms.rem_euclid(1_000) * 1_000_000).unwrap_or(0);
    prost_types::Timestamp { seconds: unix_ms.div_euclid(1_000), nanos }
}

/// Converts a protobuf timestamp to Unix milliseconds.
#[must_use]
pub fn unix_ms(timestamp: &prost_types::Timestamp) -> i64 {
    timestamp.seconds.saturating_mul(1_000).saturating_add(i64::from(timestamp.nanos) / 1_000_000)
}

/// Returns whether a container runs its image's HEALTHCHECK. A health result also counts as evidence of one, because
/// Docker cannot describe every image.
fn runs_image_check(definition: &ecs::ContainerDefinition, container: &Container) -> bool {
    image_health::is_inherited(definition)
        && (container.image.has_health_check || container.observed.health != Health::Unknown)
}

fn container_report(definition: &ecs::ContainerDefinition, container: &Container) -> wire::ContainerReport {
    wire::ContainerReport {
        name: definition.name().to_owned(),
        runtime_id: container.runtime_id.clone().unwrap_or_default(),
        image_digest: container.image.digest.clone(),
        last_status: match container.observed.stage {
            Stage::Waiting | Stage::Pulled | Stage::Created => "PENDING",
            Stage::Running => "RUNNING",
            Stage::Stopped => "STOPPED",
        }
        .to_owned(),
        exit_code: container.observed.exit_code,
        reason: container.reason.clone(),
        network_bindings: container.network_bindings.clone(),
        health_status: definition.health_check.as_ref().map(|_| status(container.observed.health).into()),
        last_log_lines: container.last_log_lines.clone(),
        restart_count: container.restarts,
        last_exit_code: container.last_exit_code,
        evidence: Some(container.evidence.clone()).filter(|evidence| *evidence != wire::Evidence::default()),
    }
}

fn status(health: Health) -> ecs::HealthStatus {
    match health {
        Health::Healthy => ecs::HealthStatus::Healthy,
        Health::Unhealthy => ecs::HealthStatus::Unhealthy,
        Health::Unknown => ecs::HealthStatus::Unknown,
    }
}
