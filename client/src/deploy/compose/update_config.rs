//! Maps Compose's `deploy.update_config` to a deployment configuration: in which order and how fast tasks are replaced.

use berth_proto::ecs::v1 as ecs;

use super::deploy::{is_global, replicas};
use super::load::duration;
use super::{Scope, items, overlap, text};

pub(super) fn map(scope: &mut Scope<'_>, is_one_shot: bool) -> Option<ecs::DeploymentConfiguration> {
    let given = &scope.value["deploy"]["update_config"];
    let obeyed = ["order", "failure_action", "parallelism", "delay", "monitor", "max_failure_ratio"];
    scope.check_keys("deploy.update_config.", given, &obeyed, &[]);

    let maximum_percent = maximum_percent(scope, is_one_shot);
    let is_paced = !is_one_shot && (maximum_percent.is_some() || is_global(scope.value));
    let seconds = |text: &str| i32::try_from(duration(text).ok()?.as_millis().div_ceil(1000)).ok();
    let count = |text: &str| text.parse::<u16>().ok().map(i32::from);
    let pace = ecs::RollingUpdate {
        parallelism: setting(scope, "parallelism", count).or_else(|| is_paced.then_some(1)),
        delay_seconds: setting(scope, "delay", seconds),
        monitor_seconds: setting(scope, "monitor", seconds),
    };

    let configuration = ecs::DeploymentConfiguration {
        // `parallelism` sets the minimum, because a percentage would be wrong once the service is scaled.
        minimum_healthy_percent: maximum_percent.map(|_| 0),
        maximum_percent,
        rolling_update: Some(pace).filter(|pace| *pace != ecs::RollingUpdate::default()),
        deployment_circuit_breaker: circuit_breaker(scope),
        shares_volumes: overlap::shares_volumes(scope, is_one_shot).then_some(true),
        ..Default::default()
    };
    Some(configuration).filter(|configuration| *configuration != ecs::DeploymentConfiguration::default())
}

/// Returns 100 if tasks always stop first, 200 if they stop first unless a host is spare, and `None` if they never do.
fn maximum_percent(scope: &mut Scope<'_>, is_one_shot: bool) -> Option<i32> {
    let service = scope.value;
    let order = &service["deploy"]["update_config"]["order"];
    if order == "stop-first" || is_one_shot {
        return Some(100);
    }

    let needs_own_host = super::host_ports::applies(scope)
        || service["network_mode"] == "host"
        || service["deploy"]["placement"]["max_replicas_per_node"] == 1;
    if needs_own_host {
        return Some(if order == "start-first" && !is_global(service) { 200 } else { 100 });
    }
    if order == "start-first" {
        return None;
    }
    if !is_global(service) && overlap::is_known_by_address(scope) {
        return Some(100);
    }

    if service["container_name"].is_null() {
        return None;
    }
    // A service without ports or a domain stops first, as in Compose, which never runs two containers of one name.
    // Clients from outside would notice that pause.
    if !overlap::is_published(service) {
        return Some(100);
    }
    let writes_to_volume = items(&service["volumes"])
        .iter()
        .any(|mount| mount["type"] == "volume" && mount["read_only"] != true);
    if !writes_to_volume {
        scope.note(
            "despite `container_name`, old and new containers may overlap in an update, so that clients see no pause; \
             `deploy.update_config.order: stop-first` prevents that",
        );
    }
    None
}

fn circuit_breaker(scope: &mut Scope<'_>) -> Option<ecs::DeploymentCircuitBreaker> {
    let action = &scope.value["deploy"]["update_config"]["failure_action"];
    let ratio = setting(scope, "max_failure_ratio", |text| {
        text.parse().ok().filter(|ratio: &f64| (0.0..=1.0).contains(ratio))
    });
    let is_enabled = action == "pause" || action == "rollback" || (action.is_null() && ratio.is_some());
    let tolerated = ratio.map(|ratio| (ratio * f64::from(replicas(scope.value).unwrap_or(1))) as i32);
    is_enabled.then(|| ecs::DeploymentCircuitBreaker {
        enable: Some(true),
        rollback: Some(action == "rollback"),
        reset_on_healthy_task: ratio.map(|_| false),
        threshold_configuration: tolerated.map(|tolerated| ecs::ThresholdConfiguration {
            r#type: Some(ecs::ThresholdType::Count.into()),
            value: Some(tolerated + 1),
        }),
    })
}

/// Parses one key. A bad value gets a note instead of an error, because files with such values deployed before 0.6.0.
fn setting<T>(scope: &mut Scope<'_>, key: &str, parse: fn(&str) -> Option<T>) -> Option<T> {
    let given = text(scope.value["deploy"]["update_config"].get(key)?);
    let parsed = parse(&given);
    if parsed.is_none() {
        scope.note(format!("`deploy.update_config.{key}` has no effect: {given:?} is out of range"));
    }
    parsed
}
