//! Formats tasks as tables and text.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1::{Connectivity, Container, HealthStatus, NetworkBinding, Task};

use super::tags;
use crate::details::Details;
use crate::host_names::HostNames;
use crate::names::{service_of_group, short, short_id};
use crate::table::{Cell, Table, Tone, Visibility};
use crate::time::{age, date_time};

/// Returns a table with one row per task.
pub(crate) fn table(tasks: &[Task], hosts: &HostNames, now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("TASK", Visibility::Always),
        ("SERVICE", Visibility::Always),
        ("TASK DEFINITION", Visibility::IfRoom(4)),
        ("STATUS", Visibility::Always),
        ("HEALTH", Visibility::IfRoom(6)),
        ("HOST", Visibility::IfRoom(3)),
        ("ZONE", Visibility::IfRoom(2)),
        ("PORTS", Visibility::IfRoom(5)),
        ("AGE", Visibility::IfRoom(1)),
        ("INSTANCE", Visibility::Wide),
        ("STARTED BY", Visibility::Wide),
        ("REASON", Visibility::Wide),
        ("ARN", Visibility::Wide),
    ]);
    for task in tasks {
        table.row([
            short_id(task.task_arn()).into(),
            service_of_group(task.group()).unwrap_or_default().into(),
            short(task.task_definition_arn()).into(),
            status(task),
            health(health_of(task)),
            hosts.get(instance_arn(task)).into(),
            task.availability_zone().into(),
            ports(task).into(),
            age(task.created_at.as_ref(), now_unix_ms).into(),
            short_id(instance_arn(task)).into(),
            task.started_by().into(),
            task.stopped_reason().into(),
            task.task_arn().into(),
        ]);
    }
    table
}

/// Returns the ARN of the container instance that the task was placed on. Prefers `placed_on_arn`, because ECS omits
/// `container_instance_arn` for some tasks. Older controller releases send only `container_instance_arn`.
pub(crate) fn instance_arn(task: &Task) -> &str {
    task.placed_on_arn.as_deref().unwrap_or_else(|| task.container_instance_arn())
}

/// Returns true if the task's host is lost, so that the task's real status is unknown.
fn is_lost(task: &Task) -> bool {
    task.connectivity() == Connectivity::Disconnected && task.last_status() != "STOPPED"
}

/// Formats a task's status. A stopped task also shows its first non-zero exit code, and a lost task shows its last
/// reported status.
fn status(task: &Task) -> Cell {
    let status = task.last_status();
    let code = task.containers.iter().filter_map(|container| container.exit_code).find(|code| *code != 0);
    match code {
        Some(code) if status == "STOPPED" => Cell::with_tone(format!("STOPPED ({code})"), Tone::Bad),
        _ if is_lost(task) => Cell::with_tone(format!("{status} (lost)"), Tone::Bad),
        // A task runs on while its traffic drains.
        _ if status == "RUNNING" && task.desired_status() == "STOPPED" => Cell::status("STOPPING"),
        _ => Cell::status(status),
    }
}

/// Returns the result of the task's own health checks, or else that of its image's.
pub(crate) fn health_of(task: &Task) -> HealthStatus {
    match (task.health_status(), task.image_health_status) {
        (HealthStatus::Unknown, Some(_)) => task.image_health_status(),
        (own, _) => own,
    }
}

fn health(health: HealthStatus) -> Cell {
    match health {
        HealthStatus::Healthy | HealthStatus::Unhealthy => Cell::status(health.aws_name()),
        // A task without a health check has no health status, so leave the cell empty.
        HealthStatus::Unknown | HealthStatus::Unspecified => Cell::with_tone("", Tone::Quiet),
    }
}

/// Formats every port at which the task can be reached, such as `8080->80, 5353->53/udp`.
pub(crate) fn ports(task: &Task) -> String {
    let bindings = task.containers.iter().flat_map(|container| &container.network_bindings);
    let mut ports: Vec<String> = bindings.map(port).collect();
    ports.dedup();
    ports.join(", ")
}

fn port(binding: &NetworkBinding) -> String {
    let protocol = match binding.protocol().aws_name() {
        "" | "tcp" => String::new(),
        other => format!("/{other}"),
    };
    match (&binding.host_port_range, &binding.container_port_range) {
        (Some(host), Some(container)) => format!("{host}->{container}{protocol}"),
        _ => format!("{}->{}{protocol}", binding.host_port(), binding.container_port()),
    }
}

/// Returns the detail view of a task.
pub(crate) fn details(task: &Task, now_unix_ms: i64) -> Details {
    let stop_code = task.stop_code().aws_name();
    let mut details = Details::new();
    details
        .field("Task", short(task.task_arn()))
        .field("ARN", task.task_arn())
        .field("Cluster", short(task.cluster_arn()))
        .field("Service", service_of_group(task.group()).unwrap_or_default())
        .field("Group", task.group())
        .field("Task definition", short(task.task_definition_arn()))
        .field("Status", format!("{}, desired {}", task.last_status(), task.desired_status()))
        .field("Lost", lost(task))
        .field("Health", health_of(task).aws_name())
        .field("Stopped reason", task.stopped_reason())
        .field("Stop code", stop_code)
        .field("Container instance", short(instance_arn(task)))
        .field("Availability zone", task.availability_zone())
        .field("Placement reason", placement(task))
        .field("Queue", queue(task))
        .field("Started by", task.started_by())
        .field("CPU units", task.cpu())
        .field("Memory MiB", task.memory())
        .field("Created", date_time(task.created_at.as_ref()))
        .field("Started", date_time(task.started_at.as_ref()))
        .field("Stopped", date_time(task.stopped_at.as_ref()))
        .field("Age", age(task.created_at.as_ref(), now_unix_ms))
        .field("Tags", tags(&task.tags))
        .table("Containers", containers(&task.containers))
        .lines("Last log lines", task.containers.iter().flat_map(last_log_lines).collect());
    details
}

/// Describes when the task's host was lost. Returns an empty string if the task is not lost.
fn lost(task: &Task) -> String {
    match date_time(task.connectivity_at.as_ref()) {
        at if is_lost(task) => format!("with its host, at {at}; it may still be running there"),
        _ => String::new(),
    }
}

fn placement(task: &Task) -> &str {
    task.placement_decision.as_ref().map(|decision| decision.summary()).unwrap_or_default()
}

/// Formats the task's priority and expiry in the placement queue. Returns an empty string if it was never queued.
fn queue(task: &Task) -> String {
    let Some(queue) = &task.queue else { return String::new() };
    let expires = match date_time(queue.expires_at.as_ref()) {
        at if at.is_empty() => String::new(),
        at => format!(", expires at {at}"),
    };
    format!("priority {}{expires}", queue.priority())
}

/// Returns the last log lines of a container that exited abnormally, each prefixed with the container's name.
fn last_log_lines(container: &Container) -> impl Iterator<Item = String> {
    container.last_log_lines.iter().map(|line| format!("{} | {line}", container.name()))
}

fn containers(containers: &[Container]) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("EXIT", Visibility::Always),
        ("HEALTH", Visibility::IfRoom(3)),
        ("IMAGE", Visibility::IfRoom(2)),
        ("PORTS", Visibility::IfRoom(1)),
        ("RUNTIME ID", Visibility::Wide),
        ("REASON", Visibility::Wrapped(4)),
    ]);
    for container in containers {
        let ports: Vec<String> = container.network_bindings.iter().map(port).collect();
        table.row([
            container.name().into(),
            Cell::status(container.last_status()),
            super::count(container.exit_code).into(),
            health(container.health_status()),
            container.image().into(),
            ports.join(", ").into(),
            container.runtime_id().into(),
            container.reason().into(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use berth_proto::ecs::v1::TransportProtocol;

    use super::*;
    use crate::table::RenderOptions;

    fn task() -> Task {
        let binding = |host, container, protocol: TransportProtocol| NetworkBinding {
            host_port: Some(host),
            container_port: Some(container),
            protocol: Some(protocol.into()),
            ..NetworkBinding::default()
        };
        let container = Container {
            name: Some("app".to_owned()),
            last_status: Some("RUNNING".to_owned()),
            network_bindings: vec![
                binding(8080, 80, TransportProtocol::Tcp),
                binding(5353, 53, TransportProtocol::Udp),
            ],
            ..Container::default()
        };
        Task {
            task_arn: Some("arn:aws:ecs:r:0:task/default/0123456789abcdef0123456789abcdef".to_owned()),
            task_definition_arn: Some("arn:aws:ecs:r:0:task-definition/web:7".to_owned()),
            placed_on_arn: Some("arn:aws:ecs:r:0:container-instance/default/fedcba9876543210".to_owned()),
            group: Some("service:web".to_owned()),
            last_status: Some("RUNNING".to_owned()),
            health_status: Some(HealthStatus::Healthy.into()),
            availability_zone: Some("a".to_owned()),
            created_at: Some(prost_types::Timestamp { seconds: 1_000, nanos: 0 }),
            containers: vec![container],
            ..Task::default()
        }
    }

    #[test]
    fn a_task_is_rendered_as_one_row() {
        let expected = "\
TASK          SERVICE  TASK DEFINITION  STATUS   HEALTH   HOST          ZONE  PORTS                   AGE
0123456789ab  web      web:7            RUNNING  HEALTHY  fedcba987654  a     8080->80, 5353->53/udp  3m
";
        assert_eq!(
            table(&[task()], &HostNames::default(), 1_180_000).render(RenderOptions::default()),
            expected
        );
    }

    #[test]
    fn a_narrow_terminal_keeps_the_most_important_columns() {
        let surface = RenderOptions { width: Some(80), ..RenderOptions::default() };
        let text = table(&[task()], &HostNames::default(), 1_180_000).render(surface);
        let header = text.lines().next().expect("the table has a header");
        assert_eq!(header, "TASK          SERVICE  TASK DEFINITION  STATUS   HOST          ZONE  AGE");
    }

    #[test]
    fn a_stopped_task_shows_its_exit_code() {
        let mut task = task();
        task.last_status = Some("STOPPED".to_owned());
        task.containers[0].exit_code = Some(137);
        assert!(
            table(&[task], &HostNames::default(), 0)
                .render(RenderOptions::default())
                .contains("STOPPED (137)")
        );
    }

    #[test]
    fn a_lost_task_is_marked_as_lost() {
        let connectivity_at = Some(prost_types::Timestamp { seconds: 0, nanos: 0 });
        let lost = Task { connectivity: Some(Connectivity::Disconnected.into()), connectivity_at, ..task() };
        assert!(
            table(std::slice::from_ref(&lost), &HostNames::default(), 0)
                .render(RenderOptions::default())
                .contains("RUNNING (lost)")
        );
        let text = details(&lost, 0).render(RenderOptions::default());
        assert!(text.contains("with its host, at 1970-01-01"), "{text}");
        assert!(!details(&task(), 0).render(RenderOptions::default()).contains("Lost"));
    }
}
