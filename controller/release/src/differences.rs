//! Says how a task definition and published ports differ from those that run. Only images, counts and ports appear with their
//! values, because any other text can hold a password.

use std::collections::{BTreeMap, BTreeSet};

use berth_client::deploy::deployed::comparable;
use berth_client::json::to_value;
use berth_proto::admin::v1::{DescribeExposedPortsResponse, ExposedPort};
use berth_proto::convention::copy_of;
use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

/// Settings by their description.
type Settings = BTreeMap<String, String>;

pub(crate) fn request_for(definition: &ecs::TaskDefinition) -> ecs::RegisterTaskDefinitionRequest {
    copy_of(ecs::DescribeTaskDefinitionResponse {
        task_definition: Some(definition.clone()),
        tags: Vec::new(),
    })
}

pub(crate) fn of_definitions(
    running: &ecs::TaskDefinition,
    next: ecs::RegisterTaskDefinitionRequest,
) -> Vec<String> {
    let settings = |request| {
        let mut settings = Settings::new();
        add(&mut settings, &to_value(&comparable(request)), " of the task");
        settings
    };
    compare(&settings(request_for(running)), &settings(next))
}

/// Compares the digests of containers. One that is unknown on either side is no difference.
pub(crate) fn of_digests(running: &Settings, wanted: &Settings) -> Vec<String> {
    let short = |digest: &str| format!("{:.12}", digest.trim_start_matches("sha256:"));
    let moved = wanted.iter().filter_map(|(container, digest)| {
        let other = running.get(container).filter(|other| *other != digest)?;
        Some(format!("digest of {container} {} -> {}", short(other), short(digest)))
    });
    moved.collect()
}

pub(crate) fn of_ports(wanted: &[ExposedPort], known: &DescribeExposedPortsResponse) -> Vec<String> {
    if known.is_current {
        return Vec::new();
    }
    let wanted: BTreeSet<i32> = wanted.iter().map(|port| port.port).collect();
    let open: BTreeSet<i32> = known.open_ports.iter().copied().collect();
    let added = wanted.difference(&open).map(|port| format!("port {port} added"));
    let removed = open.difference(&wanted).map(|port| format!("port {port} removed"));
    let lines: Vec<String> = added.chain(removed).collect();
    if lines.is_empty() { vec!["ports changed".to_owned()] } else { lines }
}

pub(crate) fn compare(before: &Settings, after: &Settings) -> Vec<String> {
    let line = |key: &String| match (before.get(key), after.get(key)) {
        (old, new) if old == new => None,
        (Some(old), Some(new)) if key == "image" || key.starts_with("image of ") => {
            Some(format!("{key} {old} -> {new}"))
        }
        (Some(_), Some(_)) => Some(format!("{key} changed")),
        (Some(_), None) => Some(format!("{key} removed")),
        (None, _) => Some(format!("{key} added")),
    };
    BTreeSet::from_iter(before.keys().chain(after.keys())).into_iter().filter_map(line).collect()
}

fn add(settings: &mut Settings, object: &Value, suffix: &str) {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    for (key, value) in object.as_object().into_iter().flatten() {
        let items = value.as_array().map_or(&[][..], Vec::as_slice);
        match (key.as_str(), items) {
            ("containerDefinitions", [only]) => add(settings, only, ""),
            ("containerDefinitions", containers) => {
                for container in containers {
                    add(settings, container, &format!(" of {}", text(&container["name"])));
                }
            }
            ("dockerOptions", _) => add(settings, value, suffix),
            ("environment" | "secrets", variables) => {
                let noun = if key == "secrets" { "secret" } else { "variable" };
                for variable in variables {
                    settings.insert(format!("{noun} {}{suffix}", text(&variable["name"])), text(variable));
                }
            }
            ("mountPoints", mounts) => {
                for mount in mounts {
                    settings.insert(format!("mount {}{suffix}", text(&mount["containerPath"])), text(mount));
                }
            }
            ("portMappings", mappings) => {
                for mapping in mappings {
                    let port = format!("container port {}{suffix}", mapping["containerPort"]);
                    settings.entry(port).or_default().push_str(&text(mapping));
                }
            }
            ("files", files) => {
                for file in files {
                    settings.insert(format!("file {}{suffix}", text(&file["path"])), text(file));
                }
            }
            ("archives", archives) => {
                for archive in archives {
                    settings.insert(format!("files of {}{suffix}", text(&archive["volume"])), text(archive));
                }
            }
            (_, []) if value.is_array() => {}
            _ => settings.entry(format!("{key}{suffix}")).or_default().push_str(&text(value)),
        }
    }
}
