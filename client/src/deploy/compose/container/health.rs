//! Maps a Compose service's `healthcheck` to an ECS container health check.
//!
//! The ECS fields always get the nearest values that ECS allows. If those are not exact, `dockerOptions` holds the
//! exact values.

use berth_proto::convention::IMAGE_HEALTH_LABEL;
use berth_proto::ecs::v1 as ecs;

use super::load::{self, text};
use super::mapping::{Mapping, strings};

const KEYS: [&str; 7] =
    ["test", "interval", "timeout", "retries", "start_period", "start_interval", "disable"];
/// Docker's default health check timeout. The ECS default is 5 seconds.
const TIMEOUT_MS: i32 = 30_000;

pub(super) fn map(mapping: &mut Mapping<'_>) {
    let check = &mapping.service["healthcheck"];
    mapping.allow_only("healthcheck", check, &KEYS);
    let is_awaited =
        mapping.others().any(|other| other["depends_on"][mapping.key]["condition"] == "service_healthy");
    if check["disable"] == true || check["test"][0] == "NONE" {
        if is_awaited {
            mapping.reject("healthcheck", "is disabled, but another service waits for `service_healthy`");
        }
        return;
    }
    if check.is_null() && !is_awaited {
        mapping.container.docker_labels.insert(IMAGE_HEALTH_LABEL.to_owned(), "true".to_owned());
        return;
    }

    let command = strings(&check["test"]);
    if command.len() == 1 {
        mapping.reject("healthcheck.test", "has no command");
    }
    let exact = ecs::DockerHealthCheck {
        from_image: command.is_empty().then_some(true),
        interval_ms: milliseconds(mapping, "healthcheck.interval"),
        timeout_ms: milliseconds(mapping, "healthcheck.timeout"),
        start_period_ms: milliseconds(mapping, "healthcheck.start_period"),
        start_interval_ms: milliseconds(mapping, "healthcheck.start_interval"),
        retries: mapping.integer("healthcheck.retries", 0..=i32::MAX).filter(|retries| *retries > 0),
    };
    if exact.start_interval_ms.is_some() {
        mapping.note("healthcheck.start_interval", "has no effect on hosts with Docker older than 25");
    }

    // `fits` stays true only if the ECS fields hold every value exactly.
    let mut fits = !exact.from_image() && exact.start_interval_ms.is_none();
    let mut nearest = |value: Option<i32>, unit: i32, least: i32, most: i32| {
        let clamped = (value? / unit).clamp(least, most);
        fits &= value == Some(clamped * unit);
        Some(clamped)
    };
    mapping.container.health_check = Some(ecs::HealthCheck {
        command,
        interval: nearest(exact.interval_ms, 1_000, 5, 300),
        timeout: nearest(exact.timeout_ms.or(Some(TIMEOUT_MS)), 1_000, 2, 60),
        start_period: nearest(exact.start_period_ms, 1_000, 0, 300),
        retries: nearest(exact.retries, 1, 1, 10),
    });
    mapping.docker.health_check = (!fits).then_some(exact);
}

/// Returns the duration at `path` in milliseconds. Returns `None` if it is absent or zero, which selects the default,
/// as in Docker.
fn milliseconds(mapping: &mut Mapping<'_>, path: &str) -> Option<i32> {
    let duration = load::duration(text(mapping.at(path))).ok().filter(|duration| !duration.is_zero())?;
    let ms = i32::try_from(duration.as_millis()).ok().filter(|ms| *ms > 0);
    if ms.is_none() {
        mapping.reject(path, "must be between 1ms and 24 days");
    }
    ms
}
