//! Checks that a merged Compose model is consistent. Whether Berth supports its settings is decided elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde_json::Value;

use super::reader::Reader;
use super::tree::{entries, items, text};
use crate::json::nearest::suggestion;

/// Pairs of a service key and its equivalent under `deploy`.
const SYNONYMS: [(&str, &str); 5] = [
    ("scale", "/deploy/replicas"),
    ("cpus", "/deploy/resources/limits/cpus"),
    ("mem_limit", "/deploy/resources/limits/memory"),
    ("pids_limit", "/deploy/resources/limits/pids"),
    ("mem_reservation", "/deploy/resources/reservations/memory"),
];
const CONDITIONS: [&str; 3] = ["service_started", "service_healthy", "service_completed_successfully"];

/// Rejects unknown keys in a mapping. Used for mappings that are consumed during loading, because they cannot be
/// checked later in the model.
pub(super) fn keys(value: &Value, known: &[&str]) -> Result<(), String> {
    let unknown = entries(value).find(|(key, _)| !known.contains(&key.as_str()));
    unknown.map_or(Ok(()), |(key, _)| {
        Err(format!("unknown key `{key}`{}", suggestion(key, known.iter().copied())))
    })
}

/// Checks a merged project for inconsistencies, and records errors in `reader`. `disabled` must be sorted.
pub(super) fn project(model: &Value, disabled: &[String], reader: &mut Reader<'_>) {
    let services = &model["services"];
    if services.is_null() {
        reader.fail("", "the project has no `services`");
    }
    for (name, service) in entries(services) {
        let mut fail = |message: &str| reader.fail(&format!("services.{name}"), message);
        if name.is_empty() || !name.chars().all(|char| char.is_ascii_alphanumeric() || "._-".contains(char)) {
            fail("a service name may contain only letters, digits, `.`, `_` and `-`");
        }
        settings(service, &mut fail);
        for (other, dependency) in entries(&service["depends_on"]) {
            if !CONDITIONS.contains(&text(&dependency["condition"])) {
                fail(&format!(
                    "the condition of `depends_on.{other}` must be one of {}",
                    CONDITIONS.join(", ")
                ));
            }
            match (services.get(other), disabled.binary_search(other)) {
                (None, Err(_)) => fail(&format!("depends on the undefined service `{other}`")),
                (None, Ok(_)) if dependency["required"] == true => {
                    fail(&format!("depends on `{other}`, whose profile is not active"))
                }
                _ => {}
            }
        }
    }

    for kind in ["secrets", "configs"] {
        for (name, file) in entries(&model[kind]) {
            let sources =
                ["file", "environment", "content", "external"].iter().filter_map(|key| file.get(key));
            if sources.count() != 1 {
                reader.fail(
                    &format!("{kind}.{name}"),
                    "set exactly one of `file`, `environment`, `content` and `external`",
                );
            }
        }
    }
    for (name, volume) in entries(&model["volumes"]) {
        if volume["external"] == true && keys(volume, &["name", "external"]).is_err() {
            reader.fail(&format!("volumes.{name}"), "an external volume can only have a `name`");
        }
    }

    let blocked = blocked(services);
    if !blocked.is_empty() {
        reader.fail(
            "",
            &format!("`depends_on` has a cycle, so these services cannot start: {}", blocked.join(", ")),
        );
    }
}

fn settings(service: &Value, fail: &mut impl FnMut(&str)) {
    if ["image", "build", "provider"].iter().all(|key| service[key].is_null()) {
        fail("`image` is missing");
    }
    if !service["network_mode"].is_null() && !service["networks"].is_null() {
        fail("`network_mode` and `networks` cannot be combined");
    }
    if !matches!(service["healthcheck"]["test"][0].as_str(), None | Some("CMD" | "CMD-SHELL" | "NONE")) {
        fail("`healthcheck.test` must start with CMD, CMD-SHELL or NONE");
    }
    for (key, pointer) in SYNONYMS {
        if let Some(short) = service.get(key)
            && let Some(long) = service.pointer(pointer)
            && short != long
        {
            fail(&format!("`{key}` and `{}` differ", pointer[1..].replace('/', ".")));
        }
    }
    let is_negative = |count: &Value| count.as_i64().is_some_and(i64::is_negative);
    if is_negative(&service["scale"]) || is_negative(&service["deploy"]["replicas"]) {
        fail("the number of replicas must not be negative");
    }

    for port in items(&service["ports"]) {
        if !matches!(port["target"].as_u64(), Some(1..=65_535)) {
            fail("the `target` of a port must be between 1 and 65535");
        }
        if let Some(address) = port["host_ip"].as_str().filter(|address| address.parse::<IpAddr>().is_err()) {
            fail(&format!("`{address}` in `ports` is not an IP address"));
        }
    }

    let mut targets = BTreeSet::new();
    let tmpfs = items(&service["tmpfs"]).filter_map(|mount| text(mount).split(':').next());
    for target in items(&service["volumes"]).map(|mount| text(&mount["target"])).chain(tmpfs) {
        if !targets.insert(target) {
            fail(&format!("{target} is mounted twice"));
        }
    }
}

/// Returns the services that are in a dependency cycle or depend on one.
fn blocked(services: &Value) -> Vec<&str> {
    let mut waiting: BTreeMap<&str, usize> = BTreeMap::new();
    let mut dependents: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, service) in entries(services) {
        for (other, _) in entries(&service["depends_on"]).filter(|(other, _)| services.get(other).is_some()) {
            *waiting.entry(name).or_default() += 1;
            dependents.entry(other).or_default().push(name);
        }
    }

    let mut ready: Vec<&str> =
        dependents.keys().copied().filter(|name| !waiting.contains_key(name)).collect();
    while let Some(name) = ready.pop() {
        for dependent in dependents.remove(name).unwrap_or_default() {
            let unmet = waiting.entry(dependent).and_modify(|count| *count -= 1).or_default();
            if *unmet == 0 {
                waiting.remove(dependent);
                ready.push(dependent);
            }
        }
    }
    waiting.into_keys().collect()
}
