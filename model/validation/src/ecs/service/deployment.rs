//! Validates a service's deployment configuration: percentages, circuit breaker, alarms and hooks.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::state::State;
use berth_types::core::enums::member;
use berth_types::core::error::ApiError;
use berth_types::ecs::limits::ROLLING_UPDATE_SECONDS;
use berth_types::ecs::service::settings::{
    Alarms, CircuitBreaker, DeploymentSettings, EarlySuccess, RollingUpdate, Threshold,
};
use berth_types::ecs::service::task_set::Controller;
use berth_types::ecs::service::{DeploymentBounds, Service};

use super::{hook, strategy};

/// A validated deployment configuration.
#[derive(Clone)]
pub(super) struct ParsedConfiguration {
    pub(super) bounds: DeploymentBounds,
    pub(super) settings: DeploymentSettings,
    /// The configuration as API responses show it.
    pub(super) echo: pb::DeploymentConfiguration,
}

/// Validates a deployment configuration and merges it onto the service's current one. Omitted fields keep their values.
/// The list of hooks is an exception, because an omitted list cannot be distinguished from an empty one. A new service
/// starts from `defaults`.
pub(super) fn parse(
    given: Option<&pb::DeploymentConfiguration>,
    current: Option<&Service>,
    defaults: DeploymentBounds,
    view: &State,
) -> Result<ParsedConfiguration, ApiError> {
    let in_force = current.map(|service| (service.bounds, service.settings.clone()));
    let (current_bounds, mut settings) =
        in_force.unwrap_or_else(|| (defaults, DeploymentSettings::default()));
    let before = current.and_then(|service| service.spec.deployment_configuration.clone());
    let mut echo = before.unwrap_or_else(echo);
    if let Some(given) = given {
        settings.shifting = strategy::parse(given, &mut echo)?;
        if let Some(breaker) = &given.deployment_circuit_breaker {
            settings.breaker = parse_breaker(breaker)?;
            echo.deployment_circuit_breaker = Some(*breaker);
        }
        if let Some(at_most_one) = given.at_most_one {
            settings.at_most_one = at_most_one;
            echo.at_most_one = at_most_one.then_some(true);
        }
        if let Some(shares_volumes) = given.shares_volumes {
            settings.shares_volumes = shares_volumes;
            echo.shares_volumes = shares_volumes.then_some(true);
        }
        if let Some(pace) = given.rolling_update {
            echo.rolling_update = Some(pace).filter(|it| *it != pb::RollingUpdate::default());
            settings.rolling_update = echo.rolling_update.map(rolling_update).transpose()?;
        }
        if let Some(early) = &given.early_success_criteria {
            settings.early_success = early_success(early)?;
            echo.early_success_criteria = Some(*early);
        }
        if let Some(alarms) = &given.alarms {
            settings.alarms = parse_alarms(alarms)?;
            echo.alarms = Some(alarms.clone());
        }
        settings.hooks = hook::parse(&given.lifecycle_hooks, settings.shifting.is_some(), view)?;
        echo.lifecycle_hooks.clone_from(&given.lifecycle_hooks);
    }
    let bounds = bounds(given, current_bounds)?;
    if let Some(early) =
        settings.early_success.filter(|early| early.healthy_percent < bounds.minimum_healthy_percent)
    {
        let (percent, minimum) = (early.healthy_percent, bounds.minimum_healthy_percent);
        return Err(ApiError::invalid(format!(
            "healthyPercent of earlySuccessCriteria is {percent} and must be at least minimumHealthyPercent, {minimum}."
        )));
    }
    echo.maximum_percent = i32::try_from(bounds.maximum_percent).ok();
    echo.minimum_healthy_percent = i32::try_from(bounds.minimum_healthy_percent).ok();
    Ok(ParsedConfiguration { bounds, settings, echo })
}

// === impl ParsedConfiguration ===

impl ParsedConfiguration {
    /// Rejects deployment settings for a service with task sets. Only the percentages are allowed, because tools send
    /// them by default.
    pub(super) fn check_controller(&self, controller: Controller) -> Result<(), ApiError> {
        if controller == Controller::External && self.settings != DeploymentSettings::default() {
            return Err(ApiError::invalid(
                "With the EXTERNAL deployment controller, deploymentConfiguration can set only maximumPercent and \
                 minimumHealthyPercent.",
            ));
        }
        Ok(())
    }
}

fn rolling_update(given: pb::RollingUpdate) -> Result<RollingUpdate, ApiError> {
    let time = |member: &str, seconds: i32| {
        let seconds = u32::try_from(seconds).ok().filter(|it| *it <= ROLLING_UPDATE_SECONDS);
        seconds.map(|it| Duration::from_secs(it.into())).ok_or_else(|| {
            ApiError::invalid(format!(
                "{member} of rollingUpdate must be between 0 and {ROLLING_UPDATE_SECONDS}."
            ))
        })
    };
    Ok(RollingUpdate {
        parallelism: u32::try_from(given.parallelism())
            .map_err(|_| ApiError::invalid("parallelism of rollingUpdate must not be negative."))?,
        delay: time("delaySeconds", given.delay_seconds())?,
        monitor: time("monitorSeconds", given.monitor_seconds())?,
    })
}

fn parse_breaker(given: &pb::DeploymentCircuitBreaker) -> Result<Option<CircuitBreaker>, ApiError> {
    let mut breaker = CircuitBreaker { rollback: given.rollback(), ..CircuitBreaker::default() };
    breaker.reset_on_healthy_task = given.reset_on_healthy_task.unwrap_or(breaker.reset_on_healthy_task);
    if let Some(threshold) = &given.threshold_configuration {
        let value = threshold.value.and_then(|value| u32::try_from(value).ok()).filter(|value| *value > 0);
        let value =
            value.ok_or_else(|| ApiError::invalid("value of thresholdConfiguration must be at least 1."))?;
        breaker.threshold =
            match member::<pb::ThresholdType>("thresholdConfiguration.type", threshold.r#type)? {
                Some(pb::ThresholdType::Count) => Threshold::Count(value),
                Some(pb::ThresholdType::BoundedPercent) => Threshold::BoundedPercent(value),
                Some(pb::ThresholdType::UnboundedPercent) => Threshold::UnboundedPercent(value),
                None | Some(pb::ThresholdType::Unspecified) => {
                    return Err(ApiError::invalid("type of thresholdConfiguration should not be null."));
                }
            };
    }
    Ok(given.enable().then_some(breaker))
}

/// The alarms need not exist yet: one on the service's own metrics is created after it. Source: CDK,
/// `DeploymentAlarmOptions`.
fn parse_alarms(given: &pb::DeploymentAlarms) -> Result<Option<Alarms>, ApiError> {
    if !given.enable() {
        return Ok(None);
    }
    if given.alarm_names.is_empty() {
        return Err(ApiError::invalid("alarmNames of alarms cannot be empty when they are enabled."));
    }
    Ok(Some(Alarms { names: given.alarm_names.clone(), rollback: given.rollback() }))
}

fn early_success(given: &pb::DeploymentEarlySuccessCriteria) -> Result<Option<EarlySuccess>, ApiError> {
    let percent = given.healthy_percent.unwrap_or(100);
    let Some(healthy_percent) = u32::try_from(percent).ok().filter(|percent| *percent <= 100) else {
        return Err(ApiError::invalid("healthyPercent must be between 0 and 100."));
    };
    let cleanup = member::<pb::ServiceRevisionCleanup>(
        "earlySuccessCriteria.sourceServiceRevisionCleanup",
        given.source_service_revision_cleanup,
    )?;
    let after_cleanup = cleanup != Some(pb::ServiceRevisionCleanup::Deferred);
    Ok(given.enable().then_some(EarlySuccess { healthy_percent, after_cleanup }))
}

/// Validates and returns the deployment percentages. Omitted values are taken from `current`.
fn bounds(
    given: Option<&pb::DeploymentConfiguration>,
    current: DeploymentBounds,
) -> Result<DeploymentBounds, ApiError> {
    let percent = |value: Option<i32>, current: u32, member: &str| match value {
        None => Ok(current),
        Some(value) => {
            u32::try_from(value).map_err(|_| ApiError::invalid(format!("{member} must not be negative.")))
        }
    };
    let minimum = given.and_then(|given| given.minimum_healthy_percent);
    let maximum = given.and_then(|given| given.maximum_percent);
    let bounds = DeploymentBounds {
        minimum_healthy_percent: percent(minimum, current.minimum_healthy_percent, "minimumHealthyPercent")?,
        maximum_percent: percent(maximum, current.maximum_percent, "maximumPercent")?,
    };
    check(bounds)?;
    Ok(bounds)
}

fn check(bounds: DeploymentBounds) -> Result<(), ApiError> {
    if bounds.minimum_healthy_percent > 100 {
        return Err(ApiError::invalid("minimumHealthyPercent must be at most 100."));
    }
    if bounds.maximum_percent < 100 {
        return Err(ApiError::invalid("maximumPercent must be at least 100."));
    }
    if bounds.maximum_percent > i32::MAX.unsigned_abs() {
        return Err(ApiError::invalid("maximumPercent is too large."));
    }
    if bounds.minimum_healthy_percent == 100 && bounds.maximum_percent == 100 {
        let message =
            "Both maximumPercent and minimumHealthyPercent cannot be 100 as this will block deployments.";
        return Err(ApiError::invalid(message));
    }
    Ok(())
}

/// Returns the default rolling deployment configuration, as ECS shows it.
fn echo() -> pb::DeploymentConfiguration {
    pb::DeploymentConfiguration {
        deployment_circuit_breaker: Some(pb::DeploymentCircuitBreaker {
            enable: Some(false),
            rollback: Some(false),
            ..pb::DeploymentCircuitBreaker::default()
        }),
        strategy: Some(pb::DeploymentStrategy::Rolling.into()),
        bake_time_in_minutes: Some(0),
        ..pb::DeploymentConfiguration::default()
    }
}
