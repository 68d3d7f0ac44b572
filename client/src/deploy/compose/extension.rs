//! Maps the `x-berth` settings of services, volumes and mounts. Backup settings and groups become container labels.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::deploy::{is_global, replicas};
use super::{Scope, entries, items, text};

const KEY: &str = "x-berth";
const EVERY_LABEL: &str = "berth.backup.every";
const COMMAND_LABEL: &str = "berth.backup.command";
pub(super) const GROUP_LABEL: &str = "berth.service-group";
const RECOVER_LABEL: &str = "berth.backup.recover";

/// Returns whether the volumes that a service's image declares are to be persistent.
pub(super) fn keeps_image_volumes(service: &Value) -> bool {
    flag(&service[KEY]["image_volumes"]) != Some(false)
}

pub(super) fn service(
    scope: &mut Scope<'_>,
    container: &mut ecs::ContainerDefinition,
    request: &mut ecs::CreateServiceRequest,
) {
    let settings = &scope.value[KEY];
    let labels = &mut container.docker_labels;
    check(
        scope,
        "",
        settings,
        &[
            "allow_http",
            "backup",
            "domain",
            "domain_port",
            "dns_validation",
            "group",
            "idle",
            "image_volumes",
            "login",
            "paths",
            "placement_strategy",
            "priority",
            "public_paths",
            "redirect",
            "release",
            "release_timeout",
            "request_timeout",
            "secret_variables",
        ],
        &["every", "command", "recover"],
    );
    let backup = &settings["backup"];
    for (path, value) in
        [("image_volumes", &settings["image_volumes"]), ("backup.recover", &backup["recover"])]
    {
        if !value.is_null() && flag(value).is_none() {
            scope.error(format!("`{KEY}.{path}` must be true or false"));
        }
    }

    match &settings["group"] {
        Value::Null => {}
        _ if is_global(scope.value) => {
            scope.error(format!("`{KEY}.group` does not apply to a global service"))
        }
        // A second copy of the project, such as a preview, has groups of its own.
        Value::String(name) if !name.is_empty() => {
            labels.insert(GROUP_LABEL.to_owned(), format!("{}-{name}", scope.project.name));
        }
        _ => scope.error(format!("`{KEY}.group` must be a name")),
    }

    if let Some(every) = interval(scope.value) {
        labels.insert(EVERY_LABEL.to_owned(), every);
    }
    if let Some(line) = command(&backup["command"]) {
        labels.insert(COMMAND_LABEL.to_owned(), line);
    } else if !backup["command"].is_null() {
        scope.error(format!("`{KEY}.backup.command` must be a command line or a list of words"));
    }
    if flag(&backup["recover"]) == Some(true) {
        if is_global(scope.value) || replicas(scope.value) > Some(1) {
            scope.error(format!("`{KEY}.backup.recover` needs a service with one replica"));
        }
        labels.insert(RECOVER_LABEL.to_owned(), "true".to_owned());
        request.deployment_configuration.get_or_insert_default().at_most_one = Some(true);
    }
}

/// Checks the settings of a top-level volume or a mount.
pub(super) fn check_volume(scope: &mut Scope<'_>, path: &str, given: &Value) {
    let keys: &[&str] = if given["type"] == "bind" { &["backup", "kind"] } else { &["backup"] };
    check(scope, path, &given[KEY], keys, &["every"]);
}

/// Labels a container with the backup interval of a volume that it mounts. A setting on any mount of the volume applies
/// to all of them, and overrides that of the top-level volume.
pub(super) fn volume(
    scope: &mut Scope<'_>,
    mount: &Value,
    name: Option<&str>,
    container: &mut ecs::ContainerDefinition,
) {
    let source = text(&mount["source"]);
    let all = entries(scope.services()).flat_map(|(_, service)| items(&service["volumes"]));
    let same = all.filter(|other| !source.is_empty() && other["source"] == mount["source"]);
    let mut intervals: BTreeSet<String> = same.chain([mount]).filter_map(interval).collect();
    if intervals.len() > 1 {
        scope.error(format!("the mounts of {source} differ in `{KEY}.backup`"));
    }

    let Some(every) = intervals.pop_first().or_else(|| interval(&scope.project.model["volumes"][&source]))
    else {
        return;
    };
    match name {
        Some(name) => {
            container.docker_labels.insert(format!("{EVERY_LABEL}.{name}"), every);
        }
        None => scope.note(format!(
            "`{KEY}.backup` has no effect on {}, which is not a persistent volume",
            text(&mount["target"])
        )),
    }
}

fn check(scope: &mut Scope<'_>, path: &str, settings: &Value, keys: &[&str], backup_keys: &[&str]) {
    let backup = &settings["backup"];
    if !settings.is_null() && !settings.is_object() {
        scope.error(format!("`{path}{KEY}` must be a mapping"));
    }
    if !backup.is_null() && !backup.is_object() && flag(backup).is_none() {
        scope.error(format!("`{path}{KEY}.backup` must be false or a mapping"));
    }
    scope.check_keys(&format!("{path}{KEY}."), settings, keys, &[]);
    scope.check_keys(&format!("{path}{KEY}.backup."), backup, backup_keys, &[]);

    // The controllers check the unit and the range.
    let is_interval = |text: &str| {
        text == "off"
            || (text.starts_with(|first: char| first.is_ascii_digit()) && text.ends_with(char::is_alphabetic))
    };
    if !backup["every"].is_null() && !is_interval(&text(&backup["every"])) {
        scope.error(format!("`{path}{KEY}.backup.every` must be an interval such as 15m, 6h or 1d"));
    }
}

fn interval(owner: &Value) -> Option<String> {
    let backup = &owner[KEY]["backup"];
    if flag(backup) == Some(false) {
        return Some("off".to_owned());
    }
    backup["every"].as_str().map(str::to_owned)
}

fn command(given: &Value) -> Option<String> {
    let line = match given {
        Value::String(line) => line.clone(),
        Value::Array(words) if words.iter().all(|word| !word.is_array() && !word.is_object()) => {
            let words: Vec<String> = words.iter().map(text).collect();
            shlex::try_join(words.iter().map(String::as_str)).ok()?
        }
        _ => return None,
    };
    Some(line).filter(|line| !line.trim().is_empty())
}

/// Reads a boolean, which is a string if it comes from a variable.
pub(super) fn flag(value: &Value) -> Option<bool> {
    match text(value).to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => Some(true),
        "false" | "no" | "off" => Some(false),
        _ => None,
    }
}
