//! Converts Docker's container state into the agent's types.

use std::collections::BTreeMap;

use berth_types::ecs::task::step::Health;
use bollard::models::{
    ContainerInspectResponse, ContainerState, ContainerStateStatusEnum, ContainerSummary,
    ContainerSummaryStateEnum, HealthStatusEnum,
};

use super::network;
use super::port_ranges::PublishedRange;
use crate::runtime::{Container, ListedContainer, Status, label};

/// Converts Docker's inspect response into a [`Container`].
pub(super) fn container(found: ContainerInspectResponse) -> Container {
    let retries = found.config.as_ref().and_then(|config| config.healthcheck.as_ref()?.retries);
    let state = found.state.unwrap_or_default();
    let status = match state.status {
        Some(ContainerStateStatusEnum::CREATED) => Status::Created,
        _ if state.running == Some(true) => Status::Running,
        _ => Status::Exited,
    };
    let ended = status == Status::Exited;
    let labels: BTreeMap<_, _> =
        found.config.and_then(|config| config.labels).unwrap_or_default().into_iter().collect();
    let ranges =
        labels.get(label::PORT_RANGES).map(|text| PublishedRange::from_label(text)).unwrap_or_default();
    Container {
        runtime_id: found.id.unwrap_or_default(),
        labels,
        status,
        exit_code: state.exit_code.filter(|_| ended).and_then(|code| i32::try_from(code).ok()),
        out_of_memory: state.oom_killed == Some(true),
        eviction: None,
        health: health(&state, retries),
        started_at_ms: state.started_at.as_deref().and_then(unix_ms),
        finished_at_ms: state.finished_at.as_deref().and_then(unix_ms),
        network_bindings: network::bindings(found.network_settings, &ranges),
        pid: state.pid.filter(|pid| *pid > 0).and_then(|pid| u32::try_from(pid).ok()),
    }
}

/// Converts an entry of Docker's container list.
pub(super) fn listed(found: ContainerSummary) -> Option<ListedContainer> {
    let status = match found.state? {
        ContainerSummaryStateEnum::CREATED => Status::Created,
        ContainerSummaryStateEnum::RUNNING
        | ContainerSummaryStateEnum::PAUSED
        | ContainerSummaryStateEnum::RESTARTING
        | ContainerSummaryStateEnum::STOPPING => Status::Running,
        ContainerSummaryStateEnum::EMPTY
        | ContainerSummaryStateEnum::EXITED
        | ContainerSummaryStateEnum::STOPPED
        | ContainerSummaryStateEnum::REMOVING
        | ContainerSummaryStateEnum::DEAD => Status::Exited,
    };
    Some(ListedContainer {
        runtime_id: found.id?,
        labels: found.labels.unwrap_or_default().into_iter().collect(),
        status,
    })
}

/// Parses a Docker timestamp into Unix milliseconds. Returns `None` for Docker's zero time, the year 1.
pub(super) fn unix_ms(text: &str) -> Option<i64> {
    let time: prost_types::Timestamp = text.parse().ok()?;
    (time.seconds > 0)
        .then(|| time.seconds.saturating_mul(1_000).saturating_add(i64::from(time.nanos) / 1_000_000))
}

fn health(state: &ContainerState, retries: Option<i64>) -> Health {
    const DEFAULT_RETRIES: i64 = 3;
    let Some(health) = &state.health else { return Health::Unknown };
    let retries = retries.filter(|retries| *retries > 0).unwrap_or(DEFAULT_RETRIES);
    match health.status {
        // Docker calls a container unhealthy from a pause, such as a backup's, until its next check succeeds.
        Some(HealthStatusEnum::UNHEALTHY)
            if state.running == Some(true)
                && health.failing_streak.is_some_and(|failed| failed < retries) =>
        {
            let has_passed = health.log.iter().flatten().any(|check| check.exit_code == Some(0));
            if has_passed { Health::Healthy } else { Health::Unknown }
        }
        Some(HealthStatusEnum::HEALTHY) => Health::Healthy,
        Some(HealthStatusEnum::UNHEALTHY) => Health::Unhealthy,
        Some(HealthStatusEnum::STARTING | HealthStatusEnum::NONE | HealthStatusEnum::EMPTY) | None => {
            Health::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_does_not_make_a_container_unhealthy() {
        for (failed, code, expected) in
            [(0, 0, Health::Healthy), (1, 1, Health::Unknown), (3, 0, Health::Unhealthy)]
        {
            let checks = serde_json::json!({"Status": "unhealthy", "FailingStreak": failed, "Log": [{"ExitCode": code}]});
            let state =
                serde_json::from_value(serde_json::json!({"Running": true, "Health": checks})).unwrap();
            assert_eq!(health(&state, None), expected);
        }
    }

    #[test]
    fn timestamps_are_parsed_and_the_zero_time_is_none() {
        assert_eq!(unix_ms("1970-01-01T00:00:01.250164095Z"), Some(1_250));
        assert_eq!(unix_ms("0001-01-01T00:00:00Z"), None);
        assert_eq!(unix_ms("nonsense"), None);
    }
}
