//! Completes a merged Compose model: applies profiles, reads environment files, adds implied dependencies and networks,
//! and names resources.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

use super::reader::Reader;
use super::tree::{self, entries, entries_mut, items, set_default, text};
use super::{Variables, check, dotenv};

/// Returns the services that another one needs to have completed.
pub(super) fn migrations(model: &Value) -> BTreeSet<String> {
    entries(&model["services"])
        .flat_map(|(_, service)| entries(&service["depends_on"]))
        .filter(|(_, dependency)| dependency["condition"] == "service_completed_successfully")
        .map(|(name, _)| name.clone())
        .collect()
}

/// Removes the services that have no active profile, and returns their names.
pub(super) fn select(model: &mut Value, active: &[String]) -> Vec<String> {
    let active: BTreeSet<&str> = active.iter().map(String::as_str).collect();
    let is_enabled = |service: &Value| {
        let mut profiles = items(&service["profiles"]).peekable();
        profiles.peek().is_none() || active.contains("*") || profiles.any(|name| active.contains(text(name)))
    };

    let disabled: Vec<String> = entries(&model["services"])
        .filter(|(_, service)| !is_enabled(service))
        .map(|(name, _)| name.clone())
        .collect();
    for name in &disabled {
        tree::remove(&mut model["services"], name);
    }
    disabled
}

pub(super) fn services(model: &mut Value, dir: &Path, variables: &Variables, reader: &mut Reader<'_>) {
    for (name, service) in entries_mut(model, "services") {
        defaults(service);
        build(service, dir, variables);
        dependencies(service);
        let read = env_files(service, variables, reader);
        reader.record(&format!("services.{name}.env_file"), read);
        let read = label_files(service, reader);
        reader.record(&format!("services.{name}.label_file"), read);
    }
}

/// Removes the networks, volumes, secrets and configs that no service uses, and assigns names to the rest.
pub(super) fn resources(model: &mut Value, reader: &mut Reader<'_>) {
    for kind in ["networks", "volumes", "secrets", "configs"] {
        let mut declared = tree::remove(model, kind);
        let used: BTreeSet<String> = entries(&model["services"])
            .flat_map(|(_, service)| references(&service[kind]).chain(references(&service["build"][kind])))
            .collect();
        for key in used {
            if declared.get(&key).is_none() {
                let message =
                    format!("`{key}` is used by a service but not declared under the top-level `{kind}`");
                match kind {
                    "networks" if key == "default" => {}
                    // Compose rejects undeclared networks and volumes too, but Berth only warns, for compatibility with
                    // existing projects.
                    "networks" | "volumes" => reader.warn_with_fallback(message, "Using default settings."),
                    _ => reader.fail("", &message),
                }
            }

            let mut resource = tree::remove(&mut declared, &key);
            let name = if resource["external"] == true {
                key.clone()
            } else {
                format!("{}_{key}", text(&model["name"]))
            };
            set_default(&mut resource, "name", name);
            if kind == "networks" {
                set_default(&mut resource, "ipam", json!({}));
            }
            model[kind][key] = resource;
        }
    }
}

fn references(uses: &Value) -> impl Iterator<Item = String> {
    let mounts = items(uses).filter(|mount| mount["type"].is_null() || mount["type"] == "volume");
    let sources = mounts.map(|mount| text(&mount["source"]).to_owned()).filter(|source| !source.is_empty());
    entries(uses).map(|(key, _)| key.clone()).chain(sources)
}

fn build(service: &mut Value, dir: &Path, variables: &Variables) {
    let Some(build) = service.get_mut("build").filter(|build| build.is_object()) else { return };
    set_default(build, "context", dir.to_string_lossy());
    if build["dockerfile_inline"].is_null() {
        set_default(build, "dockerfile", "Dockerfile");
    }
    for (name, value) in entries_mut(build, "args").filter(|(_, value)| value.is_null()) {
        *value = variables.get(name).cloned().into();
    }
    // Drop build arguments without a value, so that the Dockerfile's default applies.
    if let Some(Value::Object(arguments)) = build.get_mut("args") {
        arguments.retain(|_, value| !value.is_null());
    }
}

fn defaults(service: &mut Value) {
    set_default(service, "command", Value::Null);
    set_default(service, "entrypoint", Value::Null);
    if text(&service["network_mode"]).is_empty() && entries(&service["networks"]).next().is_none() {
        service["networks"] = json!({"default": null});
    }
    if service["pull_policy"] == "if_not_present" {
        service["pull_policy"] = "missing".into();
    }
    if service["deploy"].is_object() {
        let scale = service["scale"].clone();
        set_default(&mut service["deploy"], "replicas", scale);
        set_default(&mut service["deploy"], "resources", json!({}));
        set_default(&mut service["deploy"], "placement", json!({}));
    }
    if let Some(Value::Array(hosts)) = service.get_mut("extra_hosts") {
        hosts.sort_by(|left, right| text(left).cmp(text(right)));
    }
    if let Some(Value::Array(servers)) = service.get_mut("dns") {
        servers.retain(|server| server != "");
    }
}

/// Adds the dependencies that links, shared namespaces and `volumes_from` imply, and the defaults of all.
fn dependencies(service: &mut Value) {
    let first_part = |item: &Value| text(item).split(':').next().unwrap_or_default().to_owned();
    let links = items(&service["links"]).map(first_part);
    let namespaces = ["network_mode", "ipc", "pid", "uts", "cgroup"]
        .into_iter()
        .filter_map(|key| text(&service[key]).strip_prefix("service:").map(str::to_owned));
    let volumes = items(&service["volumes_from"]).filter(|item| !text(item).starts_with("container:"));
    let implied: Vec<(String, bool)> = links
        .chain(namespaces)
        .map(|name| (name, true))
        .chain(volumes.map(|item| (first_part(item), false)))
        .collect();

    for (name, restart) in implied {
        set_default(&mut service["depends_on"], &name, json!({"restart": restart}));
    }
    for (_, dependency) in entries_mut(service, "depends_on") {
        set_default(dependency, "condition", "service_started");
        set_default(dependency, "required", true);
    }
}

fn env_files(service: &mut Value, variables: &Variables, reader: &mut Reader<'_>) -> Result<(), String> {
    let own: Variables = entries(&service["environment"])
        .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
        .collect();
    let mut found = Variables::new();
    for entry in items(&tree::remove(service, "env_file")) {
        check::keys(entry, &["path", "required", "format"])?;
        let is_raw = match text(&entry["format"]) {
            "" => false,
            "raw" => true,
            other => return Err(format!("unknown format `{other}`")),
        };
        let path = Path::new(entry["path"].as_str().ok_or("`path` is missing")?);
        let file = dotenv::File { path, is_required: entry["required"] != false, is_raw };
        file.read(&[variables, &own], &mut found, reader)?;
    }
    add_missing(&mut service["environment"], found);
    Ok(())
}

fn label_files(service: &mut Value, reader: &mut Reader<'_>) -> Result<(), String> {
    let mut found = Variables::new();
    for path in items(&service["label_file"]) {
        dotenv::File::required(Path::new(text(path))).read(&[], &mut found, reader)?;
    }
    add_missing(&mut service["labels"], found);
    Ok(())
}

fn add_missing(map: &mut Value, found: Variables) {
    for (name, value) in found {
        if map.get(&name).is_none() {
            map[name] = value.into();
        }
    }
}
