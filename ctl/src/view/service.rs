//! Formats ECS services as tables and text.

use berth_proto::AwsName as _;
pub(crate) use berth_proto::convention::primary;
use berth_proto::ecs::v1::{
    ContainerDefinition, Deployment, PlacementConstraint, PlacementStrategy, Service, ServiceEvent,
};

use super::host::one_line;
use super::tags;
use crate::details::Details;
use crate::names::lost;
use crate::names::short;
use crate::table::{Cell, Table, Tone, Visibility};
use crate::time::{age, date_time, span_ms, time_of_day, unix_ms};

/// The number of events in a service's detail view. `berth service events` shows all retained events.
const EVENTS_SHOWN: usize = 10;

/// Returns a table with one row per service.
pub(crate) fn table(services: &[Service], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("RUNNING", Visibility::Always),
        ("PENDING", Visibility::IfRoom(4)),
        ("TASK DEFINITION", Visibility::IfRoom(3)),
        ("ROLLOUT", Visibility::IfRoom(2)),
        ("STRATEGY", Visibility::Wide),
        ("AGE", Visibility::IfRoom(1)),
        ("ARN", Visibility::Wide),
    ]);
    for service in services {
        let rollout =
            primary(service).map(|deployment| deployment.rollout_state().aws_name()).unwrap_or_default();
        table.row([
            service.service_name().into(),
            status(service),
            running(service),
            service.pending_count().to_string().into(),
            short(service.task_definition()).into(),
            Cell::status(rollout),
            service.scheduling_strategy().aws_name().into(),
            age(service.created_at.as_ref(), now_unix_ms).into(),
            service.service_arn().into(),
        ]);
    }
    table
}

/// Returns the service's status, or `DOWN` or `SLEEPING`.
pub(crate) fn status(service: &Service) -> Cell {
    if service.outage.is_some() {
        Cell::with_tone("DOWN", Tone::Bad)
    } else if service.sleeping() {
        "SLEEPING".into()
    } else {
        Cell::status(service.status())
    }
}

/// Formats the running and desired task counts, such as `6/6`, followed by the number of lost tasks. A task is lost if
/// its host is unreachable, so it is unknown whether it still runs.
fn running(service: &Service) -> Cell {
    let (running, desired) = (service.running_count(), service.desired_count());
    match lost(service) {
        lost if lost.is_empty() => ratio(running, desired),
        lost => Cell::with_tone(format!("{running}/{desired}{lost}"), Tone::Busy),
    }
}

/// Formats the running and desired task counts, such as `2/3`, in green if they are equal.
fn ratio(running: i32, desired: i32) -> Cell {
    let tone = match running {
        _ if running == desired => Tone::Good,
        0 => Tone::Bad,
        _ => Tone::Busy,
    };
    Cell::with_tone(format!("{running}/{desired}"), tone)
}

/// Returns the detail view of a service.
pub(crate) fn details(
    service: &Service,
    addresses: &[String],
    containers: &[ContainerDefinition],
    now_unix_ms: i64,
) -> Details {
    let status = match &service.outage {
        Some(outage) => format!("DOWN for {}. {}", age(outage.since.as_ref(), now_unix_ms), outage.reason()),
        None if service.sleeping() => "SLEEPING".to_owned(),
        None => service.status().to_owned(),
    };
    let images = of_containers(containers, |container| vec![container.image().to_owned()]);
    let mut details = Details::new();
    details
        .field("Name", service.service_name())
        .field("Status", status)
        .field("Address", one_line(&addresses.join(", ")))
        .field("Image", images.join(", "))
        .field("Variables", of_containers(containers, variables).join("\n"))
        .field("ARN", service.service_arn())
        .field("Cluster", short(service.cluster_arn()))
        .field("Task definition", short(service.task_definition()))
        .field("Scheduling strategy", service.scheduling_strategy().aws_name())
        .field(
            "Tasks",
            format!(
                "{} desired, {} running, {} pending{}",
                service.desired_count(),
                service.running_count(),
                service.pending_count(),
                lost(service)
            ),
        )
        .field("Launch type", service.launch_type().aws_name())
        .field("Capacity providers", super::strategy(&service.capacity_provider_strategy))
        .field("Placement", placement(&service.placement_strategy, &service.placement_constraints))
        .field("Priority", service.priority.map(|it| it.to_string()).unwrap_or_default())
        .field("Deployment", deployment_rules(service))
        .field("Created", date_time(service.created_at.as_ref()))
        .field("Tags", tags(&service.tags));
    super::scaling::sleep_fields(&mut details, service);
    details
        .lines("Diagnosis", service.diagnosis.iter().flat_map(super::diagnosis::lines).collect())
        .table("Deployments", deployments(&service.deployments, now_unix_ms))
        .lines("Waiting", service.deployments.iter().filter_map(|one| waiting(one, now_unix_ms)).collect())
        .lines(
            "Events",
            service.events.iter().take(EVENTS_SHOWN).map(|event| event_line(event, now_unix_ms)).collect(),
        );
    details
}

/// Returns the lines of all containers, each with its container's name if there are several.
fn of_containers(
    containers: &[ContainerDefinition],
    lines: fn(&ContainerDefinition) -> Vec<String>,
) -> Vec<String> {
    let mut all = Vec::new();
    for container in containers {
        let prefix = if containers.len() > 1 { format!("{}: ", container.name()) } else { String::new() };
        all.extend(lines(container).iter().map(|line| one_line(&format!("{prefix}{line}"))));
    }
    all
}

/// Lists a container's variables. Secrets and environment files appear only with their source.
fn variables(container: &ContainerDefinition) -> Vec<String> {
    let plain = container.environment.iter().map(|it| format!("{}={}", it.name(), it.value()));
    let secrets = container.secrets.iter().map(|it| format!("{} (secret {})", it.name(), it.value_from()));
    let files = container.environment_files.iter().map(|it| format!("(file {})", it.value()));
    plain.chain(secrets).chain(files).collect()
}

fn deployment_rules(service: &Service) -> String {
    let Some(configuration) = &service.deployment_configuration else {
        return String::new();
    };
    let mut rules = vec![format!(
        "{}% to {}% of the desired count",
        configuration.minimum_healthy_percent(),
        configuration.maximum_percent()
    )];
    if let Some(breaker) =
        configuration.deployment_circuit_breaker.as_ref().filter(|breaker| breaker.enable())
    {
        rules.push(
            if breaker.rollback() { "circuit breaker with rollback" } else { "circuit breaker" }.to_owned(),
        );
    }
    rules.join(", ")
}

fn placement(strategies: &[PlacementStrategy], constraints: &[PlacementConstraint]) -> String {
    let strategy = |strategy: &PlacementStrategy| match strategy.field.as_deref() {
        Some(field) if !field.is_empty() => format!("{}={field}", strategy.r#type().aws_name()),
        _ => strategy.r#type().aws_name().to_owned(),
    };
    let constraint = |constraint: &PlacementConstraint| match constraint.expression.as_deref() {
        Some(expression) if !expression.is_empty() => {
            format!("{}={expression}", constraint.r#type().aws_name())
        }
        _ => constraint.r#type().aws_name().to_owned(),
    };
    strategies.iter().map(strategy).chain(constraints.iter().map(constraint)).collect::<Vec<_>>().join(", ")
}

fn deployments(deployments: &[Deployment], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("ID", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("ROLLOUT", Visibility::Always),
        ("TASK DEFINITION", Visibility::IfRoom(1)),
        ("RUNNING", Visibility::Always),
        ("PENDING", Visibility::IfRoom(3)),
        ("FAILED", Visibility::IfRoom(4)),
        ("AGE", Visibility::IfRoom(2)),
        ("REASON", Visibility::Wrapped(5)),
    ]);
    for deployment in deployments {
        table.row([
            deployment.id().into(),
            Cell::status(deployment.status()),
            Cell::status(deployment.rollout_state().aws_name()),
            short(deployment.task_definition()).into(),
            ratio(deployment.running_count(), deployment.desired_count()),
            deployment.pending_count().to_string().into(),
            deployment.failed_tasks().to_string().into(),
            age(deployment.created_at.as_ref(), now_unix_ms).into(),
            deployment.rollout_state_reason().into(),
        ]);
    }
    table
}

/// Describes when a deployment will start its next tasks, if it is backing off after task failures. Otherwise returns
/// `None`.
fn waiting(deployment: &Deployment, now_unix_ms: i64) -> Option<String> {
    let at = deployment.next_attempt_at.as_ref()?;
    let left = span_ms(unix_ms(at) - now_unix_ms);
    let reason = deployment.last_failure_reason();
    Some(format!("{} starts its next tasks in {left}; the last one failed: {reason}", deployment.id()))
}

/// Formats a service event as one line, prefixed with its age.
pub(crate) fn event_line(event: &ServiceEvent, now_unix_ms: i64) -> String {
    format!("{:>5}  {}", age(event.created_at.as_ref(), now_unix_ms), event.message())
}

/// Formats a service event as one line, prefixed with its time of day.
pub(crate) fn timed_event_line(event: &ServiceEvent) -> String {
    let time = event.created_at.as_ref().map(time_of_day).unwrap_or_default();
    format!("{time}  {}", event.message())
}

#[cfg(test)]
mod tests {
    use berth_proto::ecs::v1::{DeploymentRolloutState, SchedulingStrategy};

    use super::*;
    use crate::table::RenderOptions;

    #[test]
    fn a_service_is_rendered_as_one_row() {
        let time = prost_types::Timestamp { seconds: 1_000, nanos: 0 };
        let deployment = Deployment {
            status: Some("PRIMARY".to_owned()),
            rollout_state: Some(DeploymentRolloutState::InProgress.into()),
            ..Deployment::default()
        };
        let service = Service {
            service_name: Some("web".to_owned()),
            status: Some("ACTIVE".to_owned()),
            desired_count: Some(3),
            running_count: Some(2),
            pending_count: Some(1),
            task_definition: Some("arn:aws:ecs:r:0:task-definition/web:7".to_owned()),
            scheduling_strategy: Some(SchedulingStrategy::Replica.into()),
            created_at: Some(time),
            deployments: vec![deployment],
            ..Service::default()
        };
        let expected = "\
NAME  STATUS  RUNNING  PENDING  TASK DEFINITION  ROLLOUT      AGE
web   ACTIVE  2/3      1        web:7            IN_PROGRESS  3m
";
        assert_eq!(
            table(std::slice::from_ref(&service), 1_180_000).render(RenderOptions::default()),
            expected
        );
        let text = details(&service, &[], &[], 1_180_000).render(RenderOptions::default());
        assert!(text.contains("Tasks:                3 desired, 2 running, 1 pending\n"), "{text}");
        assert!(text.contains("Deployments:\n  ID  STATUS"), "{text}");

        let service =
            Service { running_count: Some(3), pending_count: Some(0), lost_count: Some(2), ..service };
        let line = table(std::slice::from_ref(&service), 1_180_000).render(RenderOptions::default());
        assert!(line.contains("web   ACTIVE  3/3, 2 lost  0 "), "{line}");
        let text = details(&service, &[], &[], 1_180_000).render(RenderOptions::default());
        assert!(text.contains("3 desired, 3 running, 0 pending, 2 lost\n"), "{text}");
    }
}
