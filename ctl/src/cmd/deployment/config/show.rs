//! Prints the configuration of a service's container. The values of secrets are never read.

use std::collections::BTreeMap;

use berth_proto::ecs::v1 as ecs;
use serde_json::json;

use crate::context::Context;
use crate::details::Details;
use crate::failure::Failure;
use crate::names::short;
use crate::release::{self, Release};

pub(super) fn print(
    context: &Context,
    service: &ecs::Service,
    container: &ecs::ContainerDefinition,
) -> Result<(), Failure> {
    let variables: BTreeMap<_, _> = container.environment.iter().map(|it| (it.name(), it.value())).collect();
    let secrets: BTreeMap<_, _> = container.secrets.iter().map(|it| (it.name(), it.value_from())).collect();
    let mount = |it: &ecs::MountPoint| {
        format!("{}:{}{}", it.source_volume(), it.container_path(), if it.read_only() { ":ro" } else { "" })
    };
    let volumes: Vec<String> = container.mount_points.iter().map(mount).collect();
    let release = release::hooks(service).iter().find_map(Release::of);
    let document = json!({
        "container": container.name(),
        "variables": variables,
        "secrets": secrets,
        "volumes": volumes,
        "release": release.as_ref().map(|it| json!({"command": it.command, "timeoutInMinutes": it.timeout_minutes})),
    });
    let lines = |pairs: &BTreeMap<&str, &str>, between: &str| -> Vec<String> {
        pairs.iter().map(|(name, value)| format!("{}{between}{}", quoted(name), quoted(value))).collect()
    };
    let mut details = Details::new();
    details
        .field("Task definition", short(service.task_definition()))
        .field("Container", container.name())
        .optional("Release command", release.as_ref().map(|it| quoted(&release::line(it))))
        .optional("Release timeout", release.as_ref().map(|it| format!("{}m", it.timeout_minutes)))
        .lines("Variables", lines(&variables, "="))
        .lines("Secrets", lines(&secrets, " from "))
        .lines("Volumes", volumes.iter().map(|it| quoted(it)).collect());
    context.output.document(
        &document,
        || variables.keys().chain(secrets.keys()).map(|name| quoted(name)).collect(),
        || details.render(context.output.render_options()),
    )
}

/// Quotes text that would be invisible in a terminal, or would control it.
fn quoted(text: &str) -> String {
    if text.contains(char::is_control) || text.trim() != text { format!("{text:?}") } else { text.to_owned() }
}
