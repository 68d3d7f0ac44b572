//! Derives the start order of services, and the conditions that they wait for, from Compose's `depends_on`.

use serde_json::Value;

use super::super::manifest::{Condition, Dependency};
use super::{Scope, entries, service_name, text};

const COMPLETED: &str = "service_completed_successfully";

/// Returns the names of the Compose services in dependency order. Services at the same depth are adjacent, so they
/// start together.
pub(super) fn order<'a>(scope: &mut Scope<'a>) -> Vec<&'a str> {
    let services = scope.services();
    let mut ordered = Vec::new();
    let mut left: Vec<&str> = entries(services).map(|(key, _)| key).collect();
    while !left.is_empty() {
        let is_ready =
            |key: &&str| entries(&services[*key]["depends_on"]).all(|(needed, _)| !left.contains(&needed));
        let (ready, blocked): (Vec<&str>, Vec<&str>) = left.iter().copied().partition(is_ready);
        if ready.is_empty() {
            scope.error(format!("`depends_on` has a cycle: {}", blocked.join(", ")));
            ordered.extend(blocked);
            break;
        }
        ordered.extend(ready);
        left = blocked;
    }
    ordered
}

pub(super) fn of(scope: &mut Scope<'_>) -> Vec<Dependency> {
    let mut all = Vec::new();
    for (key, given) in entries(&scope.value["depends_on"]) {
        scope.check_keys(&format!("depends_on.{key}."), given, &["condition", "required", "restart"], &[]);
        let is_required = given["required"] != false;
        if scope.services().get(key).is_none() {
            if is_required {
                scope.error(format!("it depends on the undefined service {key}"));
            }
            continue;
        }

        let condition = match text(&given["condition"]).as_str() {
            "" | "service_started" => Condition::Started,
            "service_healthy" => Condition::Healthy,
            COMPLETED => Condition::Completed,
            other => {
                scope.error(format!("the condition {other:?} of `depends_on.{key}` is not supported"));
                continue;
            }
        };
        let service = service_name(&scope.target.prefix, key);
        all.push(Dependency { service, condition, is_required, restarts: given["restart"] == true });
    }
    all
}

/// Returns whether another service waits for the service `key` to complete.
pub(super) fn must_complete(services: &Value, key: &str) -> bool {
    entries(services).any(|(_, other)| other["depends_on"][key]["condition"] == COMPLETED)
}
