//! Maps Compose's `deploy`, `scale` and `restart` to ECS service settings: how many tasks run, where, and what happens
//! when one exits.

use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::super::manifest::DesiredService;
use super::dependencies::must_complete;
use super::{Scope, entries, items, text};

/// The maximum number of replicas. Source: ECS quotas, "Tasks per service".
const MAX_REPLICAS: i32 = 5_000;

pub(super) fn is_global(service: &Value) -> bool {
    service["deploy"]["mode"] == "global"
}

/// Returns a service's replica count, which defaults to 1, or `None` if the count is invalid.
pub(super) fn replicas(service: &Value) -> Option<i32> {
    let given = service["deploy"].get("replicas").or_else(|| service.get("scale"));
    given.map_or(Some(1), |count| text(count).parse().ok()).filter(|count| (0..=MAX_REPLICAS).contains(count))
}

pub(super) fn map(scope: &mut Scope<'_>, desired_service: &mut DesiredService) {
    let service = scope.value;
    let request = &mut desired_service.request;
    let obeyed =
        ["mode", "endpoint_mode", "replicas", "resources", "restart_policy", "placement", "update_config"];
    scope.check_keys("deploy.", &service["deploy"], &obeyed, &["labels", "rollback_config"]);

    match text(&service["deploy"]["mode"]).as_str() {
        "" | "replicated" | "replicated-job" => request.desired_count = replicas(service),
        "global" => request.scheduling_strategy = Some(ecs::SchedulingStrategy::Daemon.into()),
        other => scope.error(format!("`deploy.mode: {other}` is not supported")),
    }
    if replicas(service).is_none() {
        scope.error(format!("the number of replicas must be between 0 and {MAX_REPLICAS}"));
    }

    request.health_check_grace_period_seconds = Some(berth_proto::convention::COMPOSE_GRACE_PERIOD_SECONDS);
    request.restart_policy = restart(scope);
    desired_service.is_one_shot = request.restart_policy.is_some()
        && (has_to_complete(scope.services(), scope.key) || !is_server(scope.services(), scope.key));
    desired_service.is_migration =
        desired_service.is_one_shot && scope.project.awaited_jobs.contains(scope.key);
    // Inactive services count too, so that the task definition does not change with the active profiles.
    desired_service.may_be_called = entries(scope.services()).count() + scope.project.disabled.len() > 1;
    desired_service.keeps_failed_version = service["deploy"]["update_config"]["failure_action"] == "continue";

    request.placement_constraints = super::constraints::map(scope);
    request.deployment_configuration = super::update_config::map(scope, desired_service.is_one_shot);
}

/// Adds a note about services that have no `restart` and may be meant to run once. Berth restarts them when they exit,
/// whereas Compose would leave them stopped.
pub(super) fn note_default_restart(scope: &mut Scope<'_>) {
    let services = scope.services();
    let unset = entries(services).filter(|(key, service)| {
        policy(service).is_empty() && !is_server(services, key) && !has_to_complete(services, key)
    });
    let keys: Vec<&str> = unset.map(|(key, _)| key).collect();
    if !keys.is_empty() {
        scope.note(format!(
            "services without `restart` are restarted when they exit ({}); `restart: \"no\"` runs one once",
            keys.join(", ")
        ));
    }
}

fn has_to_complete(services: &Value, key: &str) -> bool {
    must_complete(services, key) || services[key]["deploy"]["mode"] == "replicated-job"
}

/// Returns whether anything in the file shows that a service keeps running.
fn is_server(services: &Value, key: &str) -> bool {
    let service = &services[key];
    entries(services).any(|(_, other)| other["depends_on"][key]["condition"] == "service_healthy")
        || !items(&service["ports"]).is_empty()
        || !items(&service["expose"]).is_empty()
        || !service["healthcheck"]["test"].is_null()
}

fn policy(service: &Value) -> String {
    text(service["deploy"]["restart_policy"].get("condition").unwrap_or_else(|| &service["restart"]))
}

/// Returns `None` for a service that is restarted whenever it exits, as in ECS.
fn restart(scope: &mut Scope<'_>) -> Option<ecs::ServiceRestartPolicy> {
    let given = &scope.value["deploy"]["restart_policy"];
    let policy = policy(scope.value);
    scope.check_keys("deploy.restart_policy.", given, &["condition", "max_attempts"], &["delay", "window"]);

    let attempts = text(&given["max_attempts"]);
    let has_to_complete = has_to_complete(scope.services(), scope.key);
    // `restart` has the limit after a colon, and `deploy.restart_policy` in a key of its own.
    let max_attempts = match policy.split_once(':').unwrap_or((&policy, &attempts)) {
        ("no" | "none" | "false", _) => Some(0),
        ("", _) if has_to_complete => Some(0),
        ("always" | "unless-stopped" | "any", _) if has_to_complete => {
            scope.note("it has to complete, so it is restarted only when it fails");
            None
        }
        ("" | "always" | "unless-stopped" | "any", attempts) => {
            if !attempts.is_empty() {
                scope.note("a limit on restarts has no effect without `on-failure`");
            }
            return None;
        }
        ("on-failure", "" | "0") => None,
        ("on-failure", count) if count.parse::<u16>().is_ok() => count.parse().ok(),
        _ => {
            scope.error(format!(
                "invalid restart policy {policy:?}: use no, always, unless-stopped or on-failure[:COUNT]"
            ));
            return None;
        }
    };

    if is_global(scope.value) {
        if has_to_complete || max_attempts == Some(0) {
            scope.error("a global service that runs once is not supported");
        }
        scope.note("a global service is restarted whenever it exits");
        return None;
    }
    Some(ecs::ServiceRestartPolicy { only_on_failure: Some(true), max_attempts })
}
