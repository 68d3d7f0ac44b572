//! Formats container instances as tables and text.

use berth_process::version::with_commit;
use berth_proto::AwsName as _;
use berth_proto::ecs::v1::{Attribute, ContainerInstance, Resource};
use berth_proto::host::v1::HostStatus;

use super::host::{disk_space, one_line};
use super::tags;
use crate::details::Details;
use crate::host_names::HostNames;
use crate::names::{short, short_id};
use crate::table::{Cell, Table, Visibility};
use crate::time::{age, date_time};

/// The prefix of the attributes that list the isolation levels a host offers to Fargate tasks.
const ISOLATION: &str = "berth.isolation.";
/// The attribute that holds a host's availability zone.
const ZONE: &str = "ecs.availability-zone";

/// Returns a table with one row per container instance.
pub(crate) fn table(instances: &[ContainerInstance], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("INSTANCE", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("CONNECTED", Visibility::Always),
        ("ZONE", Visibility::IfRoom(1)),
        ("HOST", Visibility::Always),
        ("TASKS", Visibility::IfRoom(2)),
        ("CPU FREE", Visibility::IfRoom(3)),
        ("MEMORY FREE", Visibility::IfRoom(3)),
        ("AGE", Visibility::IfRoom(4)),
        ("AGENT", Visibility::IfRoom(4)),
        ("ARN", Visibility::Wide),
    ]);
    for instance in instances {
        let version = instance
            .version_info
            .as_ref()
            .map(|version| one_line(&with_commit(version.agent_version(), version.agent_hash())));
        table.row([
            short_id(instance.container_instance_arn()).into(),
            Cell::status(status(instance)),
            Cell::status(if instance.agent_connected() { "yes" } else { "no" }),
            attribute(&instance.attributes, ZONE).into(),
            instance.ec2_instance_id().into(),
            tasks(instance).into(),
            free(instance, "CPU").into(),
            free(instance, "MEMORY").into(),
            age(instance.registered_at.as_ref(), now_unix_ms).into(),
            version.unwrap_or_default().into(),
            instance.container_instance_arn().into(),
        ]);
    }
    table
}

/// Returns the instance's status, with IMPAIRED instead of ACTIVE while a health check fails.
fn status(instance: &ContainerInstance) -> &str {
    if instance.status() == "ACTIVE" && !faults(instance).is_empty() { "IMPAIRED" } else { instance.status() }
}

/// The failed health checks of the container runtime and the proxy.
pub(crate) fn faults(instance: &ContainerInstance) -> Vec<String> {
    let checks = instance.health_status.iter().flat_map(|health| &health.details);
    let failed = checks.filter(|check| !check.status_reason().is_empty());
    failed
        .map(|check| {
            format!("{} (since {})", check.status_reason(), date_time(check.last_status_change.as_ref()))
        })
        .collect()
}

/// Formats the number of running tasks, with any pending tasks in brackets: `2 (+1)`.
fn tasks(instance: &ContainerInstance) -> String {
    match instance.pending_tasks_count() {
        0 => instance.running_tasks_count().to_string(),
        pending => format!("{} (+{pending})", instance.running_tasks_count()),
    }
}

/// Formats the remaining and registered amounts of a resource, such as `3072 of 4096`.
fn free(instance: &ContainerInstance, resource: &str) -> String {
    match (amount(&instance.remaining_resources, resource), amount(&instance.registered_resources, resource))
    {
        (Some(free), Some(all)) => format!("{free} of {all}"),
        _ => String::new(),
    }
}

fn amount(resources: &[Resource], name: &str) -> Option<i32> {
    resources.iter().find(|resource| resource.name() == name).map(Resource::integer_value)
}

fn attribute<'a>(attributes: &'a [Attribute], name: &str) -> &'a str {
    attributes.iter().find(|attribute| attribute.name() == name).map(Attribute::value).unwrap_or_default()
}

/// Returns true for capability attributes, which agents register so that task definitions can require them. They are
/// long and rarely of interest to users.
fn is_capability(attribute: &Attribute) -> bool {
    let name = attribute.name();
    name.starts_with("ecs.capability.") || name.starts_with("com.amazonaws.ecs.capability.")
}

/// Returns a table of attributes. Capability attributes are included only if `with_capabilities` is set.
pub(crate) fn attributes(attributes: &[Attribute], hosts: &HostNames, with_capabilities: bool) -> Table {
    let mut table = Table::new(&[
        ("HOST", Visibility::Always),
        ("NAME", Visibility::Always),
        ("VALUE", Visibility::Always),
    ]);
    for attribute in attributes.iter().filter(|one| with_capabilities || !is_capability(one)) {
        table.row([
            hosts.get(attribute.target_id()).into(),
            attribute.name().into(),
            attribute.value().into(),
        ]);
    }
    table
}

/// Returns the detail view of a container instance.
pub(crate) fn details(
    instance: &ContainerInstance,
    host: Option<&HostStatus>,
    now_unix_ms: i64,
    with_capabilities: bool,
) -> Details {
    let version = instance.version_info.clone().unwrap_or_default();
    let attribute = |attribute: &Attribute| match attribute.value() {
        "" => attribute.name().to_owned(),
        value => format!("{}={value}", attribute.name()),
    };
    let shown = instance.attributes.iter().filter(|one| with_capabilities || !is_capability(one));
    let hidden = instance.attributes.len() - shown.clone().count();
    let mut details = Details::new();
    details
        .field("Container instance", short(instance.container_instance_arn()))
        .field("ARN", instance.container_instance_arn())
        .field("Host", instance.ec2_instance_id())
        .field("Status", instance.status())
        .field("Reason", instance.status_reason())
        .field("Agent connected", if instance.agent_connected() { "yes" } else { "no" })
        .optional("Health", instance.health_status.as_ref().map(|health| health.overall_status().aws_name()))
        .field("Failed checks", faults(instance).join("; "))
        .field("Agent version", one_line(&with_commit(version.agent_version(), version.agent_hash())))
        .field("Container runtime", version.docker_version());
    if let Some(host) = host {
        add_host(&mut details, host);
    }
    details
        .field("Running tasks", instance.running_tasks_count().to_string())
        .field("Pending tasks", instance.pending_tasks_count().to_string())
        .field("Registered", date_time(instance.registered_at.as_ref()))
        .field("Age", age(instance.registered_at.as_ref(), now_unix_ms))
        .field("Isolation", isolation(&instance.attributes))
        .field("Tags", tags(&instance.tags))
        .table("Resources", resources(instance))
        .lines("Attributes", shown.map(attribute).collect());
    if hidden > 0 {
        details.lines("Capabilities", vec![format!("{hidden}; `-o wide` lists them")]);
    }
    details
}

/// Adds the host's network and usage, which ECS's description lacks.
fn add_host(details: &mut Details, host: &HostStatus) {
    let peers = match host.peer_transport.as_str() {
        "" => "not at all: the host has no task network",
        "direct" => "by plain routes within its subnet, and over VXLAN beyond it",
        "vxlan" => "over VXLAN",
        "wireguard" => "over WireGuard",
        other => other,
    };
    details
        .optional("Live restore", host.live_restore.map(|is_on| if is_on { "on" } else { "off" }))
        .field("Address", host.address.as_str())
        .field("Task block", host.task_block.as_str())
        .field("Peers reached", peers)
        .field("Disk of Docker", host.docker_disk.map_or_else(|| "unknown".to_owned(), disk_space))
        .optional("Disk of the agent", host.agent_disk.map(disk_space))
        .optional("Memory used", host.memory_percent.map(|percent| format!("{percent:.0}%")))
        .optional("Load", host.load.map(|load| format!("{load:.2}")));
}

/// Returns the strongest isolation level that the instance offers to Fargate tasks, or "" if it offers none.
fn isolation(attributes: &[Attribute]) -> &str {
    let offered =
        |level: &&&str| attributes.iter().any(|one| one.name().strip_prefix(ISOLATION) == Some(**level));
    ["sandbox", "shared"].iter().find(offered).copied().unwrap_or_default()
}

fn resources(instance: &ContainerInstance) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("REGISTERED", Visibility::Always),
        ("FREE", Visibility::Always),
    ]);
    for registered in &instance.registered_resources {
        let remaining = instance.remaining_resources.iter().find(|one| one.name() == registered.name());
        table.row([
            registered.name().into(),
            value(registered).into(),
            remaining.map(value).unwrap_or_default().into(),
        ]);
    }
    table
}

fn value(resource: &Resource) -> String {
    match resource.r#type() {
        "STRINGSET" => resource.string_set_value.join(" "),
        "DOUBLE" => resource.double_value().to_string(),
        "LONG" => resource.long_value().to_string(),
        _ => resource.integer_value().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::RenderOptions;

    #[test]
    fn an_instance_is_rendered_as_one_row() {
        let resource = |name: &str, value| Resource {
            name: Some(name.to_owned()),
            integer_value: Some(value),
            ..Resource::default()
        };
        let zone =
            Attribute { name: Some(ZONE.to_owned()), value: Some("a".to_owned()), ..Attribute::default() };
        let instance = ContainerInstance {
            container_instance_arn: Some(
                "arn:aws:ecs:r:0:container-instance/default/fedcba9876543210".to_owned(),
            ),
            status: Some("ACTIVE".to_owned()),
            agent_connected: Some(true),
            running_tasks_count: Some(2),
            pending_tasks_count: Some(1),
            registered_resources: vec![resource("CPU", 4096), resource("MEMORY", 8000)],
            remaining_resources: vec![resource("CPU", 3072), resource("MEMORY", 7000)],
            attributes: vec![zone],
            registered_at: Some(prost_types::Timestamp { seconds: 0, nanos: 0 }),
            ..ContainerInstance::default()
        };
        let expected = "\
INSTANCE      STATUS  CONNECTED  ZONE  HOST  TASKS   CPU FREE      MEMORY FREE   AGE  AGENT
fedcba987654  ACTIVE  yes        a     -     2 (+1)  3072 of 4096  7000 of 8000  3m   -
";
        assert_eq!(table(&[instance], 180_000).render(RenderOptions::default()), expected);
    }
}
