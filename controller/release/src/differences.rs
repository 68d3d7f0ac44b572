//! Says how the content of two releases differs. Only images and counts appear with their values, because any other text can
//! hold a password.

use std::collections::{BTreeMap, BTreeSet};

use berth_client::json::to_value;
use berth_proto::admin::v1::{ProjectContent, ProjectService};
use serde_json::Value;

use crate::desired::Requested as _;

/// The settings of a service or a project, each by its description.
type Settings = BTreeMap<String, String>;

pub(crate) fn between(before: &ProjectContent, after: &ProjectContent) -> Vec<String> {
    let mut lines = Vec::new();
    for new in &after.services {
        let name = new.name();
        match before.services.iter().find(|it| it.name() == name) {
            Some(old) => lines.extend(
                compare(&of_service(before, old), &of_service(after, new))
                    .iter()
                    .map(|it| format!("{name}: {it}")),
            ),
            None => lines.push(format!("{name}: added")),
        }
    }
    let gone = before.services.iter().filter(|old| after.services.iter().all(|it| it.name() != old.name()));
    lines.extend(gone.map(|it| format!("{}: removed", it.name())));
    lines.extend(compare(&of_project(before), &of_project(after)));
    lines
}

pub(crate) fn compare(before: &Settings, after: &Settings) -> Vec<String> {
    let line = |key: &String| match (before.get(key), after.get(key)) {
        (old, new) if old == new => None,
        (Some(old), Some(new)) if key == "image" || key.starts_with("image of ") || key == "desiredCount" => {
            Some(format!("{key} {old} -> {new}"))
        }
        (Some(_), Some(_)) => Some(format!("{key} changed")),
        (Some(_), None) => Some(format!("{key} removed")),
        (None, _) => Some(format!("{key} added")),
    };
    BTreeSet::from_iter(before.keys().chain(after.keys())).into_iter().filter_map(line).collect()
}

fn of_project(content: &ProjectContent) -> Settings {
    // Compose names each value of a secret anew, which shows as a change of the service's files.
    let secrets = content.secrets.iter().filter(|_| content.compose_project.is_empty());
    let networks =
        content.networks.iter().map(|it| (format!("network {}", it.group), it.internal.to_string()));
    secrets.map(|it| (format!("secret {}", it.name), it.value.clone())).chain(networks).collect()
}

fn of_service(content: &ProjectContent, service: &ProjectService) -> Settings {
    let mut settings = Settings::from([
        ("ports".to_owned(), format!("{:?}", service.ports)),
        ("domains".to_owned(), format!("{:?}", (&service.domains, &service.redirects, &service.routing))),
        ("scaling".to_owned(), format!("{:?}", service.scaling)),
    ]);
    add(&mut settings, &to_value(service.request()), "");
    if let Some(definition) = content.task_definitions.iter().find(|it| it.family() == service.family()) {
        add(&mut settings, &to_value(definition), " of the task");
    }
    settings
}

fn add(settings: &mut Settings, object: &Value, suffix: &str) {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    for (key, value) in object.as_object().into_iter().flatten() {
        let items = value.as_array().map_or(&[][..], Vec::as_slice);
        match (key.as_str(), items) {
            ("containerDefinitions", [only]) => add(settings, only, ""),
            ("containerDefinitions", _) => {
                items.iter().for_each(|it| add(settings, it, &format!(" of {}", text(&it["name"]))))
            }
            ("dockerOptions", _) => add(settings, value, suffix),
            ("environment" | "secrets", _) => settings
                .extend(items.iter().map(|it| (format!("variable {}{suffix}", text(&it["name"])), text(it)))),
            _ => settings.entry(format!("{key}{suffix}")).or_default().push_str(&text(value)),
        }
    }
}
