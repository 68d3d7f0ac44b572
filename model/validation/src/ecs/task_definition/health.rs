//! Validates container health checks.

use std::ops::RangeInclusive;

use berth_proto::ecs::v1 as pb;
use berth_types::core::error::ApiError;

use super::invalid_setting;

/// The allowed range of a numeric health check field, in seconds or attempts. Source: ECS API,
/// `HealthCheck`.
struct FieldRule {
    name: &'static str,
    range: RangeInclusive<i32>,
}

const INTERVAL: FieldRule = FieldRule { name: "interval", range: 5..=300 };
const TIMEOUT: FieldRule = FieldRule { name: "timeout", range: 2..=60 };
const RETRIES: FieldRule = FieldRule { name: "retries", range: 1..=10 };
const START_PERIOD: FieldRule = FieldRule { name: "startPeriod", range: 0..=300 };

pub(super) fn check(container: &pb::ContainerDefinition) -> Result<(), ApiError> {
    let name = container.name().to_owned();
    let Some(check) = &container.health_check else { return Ok(()) };
    let extended = container.docker_options.as_ref().and_then(|options| options.health_check);
    if check.command.iter().all(String::is_empty) && !extended.is_some_and(|check| check.from_image()) {
        return Err(invalid_setting(&name, "The health check needs a command."));
    }
    let is_kind = |text: &str| ["CMD", "CMD-SHELL"].iter().any(|kind| kind.eq_ignore_ascii_case(text));
    let shell_without_command = matches!(check.command.as_slice(), [kind] if is_kind(kind));
    if shell_without_command {
        return Err(invalid_setting(
            &name,
            format!("The health check needs a command after {}.", check.command[0]),
        ));
    }
    INTERVAL.check(check.interval, &name)?;
    TIMEOUT.check(check.timeout, &name)?;
    RETRIES.check(check.retries, &name)?;
    START_PERIOD.check(check.start_period, &name)
}

// === impl FieldRule ===

impl FieldRule {
    fn check(&self, value: Option<i32>, container: &str) -> Result<(), ApiError> {
        if value.is_none_or(|value| self.range.contains(&value)) {
            return Ok(());
        }
        let (name, low, high) = (self.name, self.range.start(), self.range.end());
        Err(invalid_setting(
            container,
            format!("The health check '{name}' must be between {low} and {high}."),
        ))
    }
}
