//! Derives the cause of a failure from what agents and proxies have reported (docs/design/deployments.md).

use core::net::SocketAddr;

use berth_proto::convention::unexpected_status;
use berth_proto::ecs::v1 as pb;
use berth_types::ecs::attribute::CPU_ARCHITECTURE;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::diagnosis::{Cause, Diagnosis, Evidence};
use berth_types::ecs::image_health;
use berth_types::ecs::limits::DIAGNOSED_LISTENERS;
use berth_types::ecs::service::rollout::Stage;
use berth_types::ecs::service::{Deployment, Rollout, Service};
use berth_types::ecs::task::{ContainerObservation, DesiredStatus, Health, StopCode, Task, TaskStatus};
use berth_types::elbv2::TaskTargetStatus;

use berth_state::ecs::view::fit::{Conditions, Images};
use berth_state::ecs::view::readiness;
use berth_state::elbv2::view::target::target_endpoints;
use berth_state::servicediscovery::view::instances::awaited_ports;
use berth_state::state::State;

/// A cause, with the name of the container that has it.
type Finding<'a> = (&'a str, Cause);

/// Returns why the service's newest version has failed, or does not work now.
pub fn of_service(view: &State, service: &Service) -> Option<Diagnosis> {
    match service.verdict() {
        Some(verdict) => Some(verdict.diagnosis.clone()),
        None => of_primary(view, service),
    }
}

/// Like [`of_service`], but only for what is wrong now.
pub fn of_primary(view: &State, service: &Service) -> Option<Diagnosis> {
    let primary = service.primary()?;
    if service.steady && primary.trouble.abandoned_count.is_none() {
        return None;
    }
    let waiting = of_waiting_tasks(view, service, primary);
    // The successor of a crashed task is not listening yet either, which says less than the crash.
    if waiting.as_ref().is_some_and(|found| !matches!(found.cause, Cause::NotListening { .. })) {
        return waiting;
    }
    of_last_failure(view, service, primary).filter(|_| !has_recovered(view, service, primary)).or(waiting)
}

/// Returns whether the last failure was a single one of a version that had worked, and a later task is ready.
fn has_recovered(view: &State, service: &Service, deployment: &Deployment) -> bool {
    let Some(failure) = &deployment.trouble.last_failure else { return true };
    let is_successor =
        |task: &Task| task.deployment() == Some(deployment.id) && task.created_at >= failure.at;
    deployment.rollout == Rollout::Completed
        && deployment.crashes <= 1
        && view
            .tasks_of(&service.key)
            .any(|task| is_successor(task) && readiness::of(view, service, task).is_ready())
}

/// Returns why a deployment's tasks are not ready, or cannot be placed.
pub fn of_waiting_tasks(view: &State, service: &Service, deployment: &Deployment) -> Option<Diagnosis> {
    let waiting = view.tasks_of(&service.key).filter(|task| {
        task.deployment() == Some(deployment.id)
            && task.shown_desired() == DesiredStatus::Running
            && view.is_reachable(task)
            && !readiness::of(view, service, task).is_ready()
    });
    let mut found = waiting.filter_map(|task| diagnosis(task, unready(view, service, task)?));
    found.next().or_else(|| {
        let cause = architecture_mismatch(view, service, deployment)?;
        Some(Diagnosis { deployment: deployment.id, task: None, container: String::new(), cause })
    })
}

/// Returns why the deployment's most recent failed task failed.
pub fn of_last_failure(view: &State, service: &Service, deployment: &Deployment) -> Option<Diagnosis> {
    let task = view.task(deployment.trouble.last_failure.as_ref()?.task)?;
    if task.stop.is_some() || task.observed.stop.is_none() {
        // The scheduler has replaced it for failing a check.
        return diagnosis(task, unready(view, service, task)?);
    }
    diagnosis(task, ended(view, task)?)
}

/// Returns the output that belongs to a diagnosis: that of the health check, or the container's last lines.
pub fn output<'a>(view: &'a State, diagnosis: &Diagnosis) -> &'a [String] {
    let mut containers =
        diagnosis.task.and_then(|id| view.task(id)).into_iter().flat_map(|task| &task.observed.containers);
    let Some(container) = containers.find(|container| container.name == diagnosis.container) else {
        return &[];
    };
    if matches!(diagnosis.cause, Cause::HealthCheckFails { .. } | Cause::HealthCheckCannotRun { .. }) {
        let check = evidence(container).and_then(|evidence| evidence.failed_check.as_ref());
        return check.map_or(&[], |check| &check.output);
    }
    &container.last_log_lines
}

fn diagnosis(task: &Task, (container, cause): Finding<'_>) -> Option<Diagnosis> {
    Some(Diagnosis {
        deployment: task.deployment()?,
        task: Some(task.id),
        container: container.to_owned(),
        cause,
    })
}

fn evidence(container: &ContainerObservation) -> Option<&Evidence> {
    container.evidence.as_deref()
}

fn definitions<'a>(view: &'a State, task: &Task) -> &'a [pb::ContainerDefinition] {
    view.task_definition(&task.definition).map_or(&[], |found| &found.definition.container_definitions)
}

fn definition_of<'a>(view: &'a State, task: &Task, name: &str) -> Option<&'a pb::ContainerDefinition> {
    definitions(view, task).iter().find(|definition| definition.name() == name)
}

/// Explains a task that has stopped by itself.
fn ended<'a>(view: &State, task: &'a Task) -> Option<Finding<'a>> {
    let containers = &task.observed.containers;
    if let Some(found) = containers.iter().find_map(|container| killed_or_foreign(view, task, container)) {
        return Some(found);
    }
    let stop = task.observed.stop.as_ref()?;
    // The agent keeps the last lines only of a container that exited unasked, which tells it from its sidecars.
    let exited =
        containers.iter().filter(|container| container.exit_code.is_some()).max_by_key(|container| {
            let is_essential =
                definition_of(view, task, &container.name).is_some_and(|it| it.essential != Some(false));
            let is_signalled = container.exit_code > Some(128);
            (
                !container.last_log_lines.is_empty(),
                is_essential,
                !is_signalled,
                container.exit_code != Some(0),
            )
        });
    if stop.code == StopCode::TaskFailedToStart
        && exited.is_none_or(|container| container.exit_code == Some(0))
    {
        let failed = containers.iter().find(|container| !container.reason.is_empty());
        let name = failed.map_or("", |container| &container.name);
        return Some((name, Cause::FailedToStart { reason: stop.reason.to_string() }));
    }
    let exited = exited?;
    Some((&exited.name, Cause::Exited { code: exited.exit_code? }))
}

fn killed_or_foreign<'a>(
    view: &State,
    task: &Task,
    container: &'a ContainerObservation,
) -> Option<Finding<'a>> {
    let evidence = evidence(container)?;
    if evidence.is_out_of_memory {
        let own = definition_of(view, task, &container.name).and_then(|definition| definition.memory);
        let of_task = view.task_definition(&task.definition).and_then(|found| found.facts.task_memory_mib);
        let limit_mib = own.map(i32::unsigned_abs).or(of_task);
        return Some((&container.name, Cause::OutOfMemory { limit_mib }));
    }
    let image = evidence.foreign_architecture.clone()?;
    let host = view.instance(task.instance)?.attribute(CPU_ARCHITECTURE)?.to_owned();
    Some((&container.name, Cause::WrongArchitecture { image, host }))
}

/// Explains a task that runs, but is not ready. The causes come in the order in which one leads to the next.
fn unready<'a>(view: &'a State, service: &'a Service, task: &'a Task) -> Option<Finding<'a>> {
    let check = failed_check(view, service, task);
    if matches!(check, Some((_, Cause::HealthCheckCannotRun { .. }))) {
        return check;
    }
    closed_port(view, service, task)
        .or_else(|| silent_container(view, task, check.as_ref()?.0))
        .or(check)
        .or_else(|| failed_balancer_check(view, service, task))
}

fn failed_check<'a>(view: &State, service: &Service, task: &'a Task) -> Option<Finding<'a>> {
    task.observed.containers.iter().find_map(|container| {
        let definition =
            definition_of(view, task, &container.name).filter(|it| it.essential != Some(false))?;
        let is_inherited = image_health::is_inherited(definition);
        let has_failed = if is_inherited {
            image_health::has_failed(service, task)
        } else {
            container.health == Health::Unhealthy
        };
        let counts = !is_inherited || image_health::is_awaited(service, task);
        let cause = match evidence(container).and_then(|evidence| evidence.failed_check.as_ref()) {
            Some(check) if counts && check.cannot_run => {
                Cause::HealthCheckCannotRun { exit_code: check.exit_code }
            }
            Some(check) if counts => Cause::HealthCheckFails { exit_code: check.exit_code, is_inherited },
            None if has_failed => Cause::HealthCheckFails { exit_code: None, is_inherited },
            Some(_) | None => return None,
        };
        Some((container.name.as_str(), cause))
    })
}

/// Compares the ports that get requests with those that are open. At least one must be, and each that the task requires.
fn closed_port<'a>(view: &State, service: &Service, task: &'a Task) -> Option<Finding<'a>> {
    let (mut needed, mut required) = (Vec::new(), Vec::new());
    for (given, arn) in service.balancers_of(task) {
        let group = view.elb().group(arn, view.scope());
        let Ok(port) = u16::try_from(given.container_port()) else { continue };
        if group.is_none_or(|group| group.spec.protocol() != "UDP") {
            needed.push(port);
            required.extend(
                group.filter(|group| readiness::requires_port(service, task, group, port)).map(|_| port),
            );
        }
    }
    if task.observed.last_status < TaskStatus::Running {
        needed.extend(awaited_ports(view, task).into_iter().filter_map(|port| u16::try_from(port).ok()));
    }
    task.observed.containers.iter().find_map(|container| {
        let mappings = &definition_of(view, task, &container.name)?.port_mappings;
        let is_own = |port: &u16| mappings.iter().any(|mapping| mapping.container_port() == i32::from(*port));
        let own: Vec<u16> = needed.iter().copied().filter(is_own).collect();
        let listeners = evidence(container)?.listeners.as_ref()?;
        // A full list may have left out a port that is open.
        let mut known = required.iter().filter(|port| is_own(port) && listeners.len() < DIAGNOSED_LISTENERS);
        let cause = compare_ports(&own, listeners)
            .or_else(|| known.find_map(|port| compare_ports(&[*port], listeners)))?;
        Some((container.name.as_str(), cause))
    })
}

fn compare_ports(needed: &[u16], listeners: &[SocketAddr]) -> Option<Cause> {
    let port = *needed.first()?;
    let on_needed = || listeners.iter().filter(|address| needed.contains(&address.port()));
    if on_needed().any(|address| !address.ip().is_loopback()) {
        return None;
    }
    Some(match on_needed().next() {
        Some(address) => Cause::LoopbackAddress { address: *address },
        None if listeners.is_empty() => Cause::NotListening { port },
        None => Cause::OtherPort { port, listeners: listeners.to_vec() },
    })
}

/// Finds a container that has ports and listens on none, so that its health check fails because it is still starting.
fn silent_container<'a>(view: &State, task: &Task, name: &'a str) -> Option<Finding<'a>> {
    let container = task.observed.containers.iter().find(|container| container.name == name)?;
    evidence(container)?.listeners.as_ref().filter(|listeners| listeners.is_empty())?;
    let port = definition_of(view, task, name)?.port_mappings.first()?.container_port().try_into().ok()?;
    Some((name, Cause::NotListening { port }))
}

fn failed_balancer_check<'a>(view: &State, service: &'a Service, task: &Task) -> Option<Finding<'a>> {
    if task.standing != Some(TaskTargetStatus::Unhealthy) {
        return None;
    }
    let failures = target_endpoints(view, service, task).into_iter().filter_map(|(arn, address)| {
        let group = view.elb().group(&arn, view.scope())?;
        let error = view.elb().health(&group.name)?.verdict(address, Some(task.id))?.failure.clone()?;
        let (given, _) = service.balancers_of(task).find(|(_, own)| *own == arn)?;
        let cause = Cause::LoadBalancerCheckFails {
            port: given.container_port().try_into().ok()?,
            path: group.spec.health_check_path().to_owned(),
            status: unexpected_status::parse(&error),
            error,
        };
        let is_optional = !readiness::requires_port(service, task, group, address.port());
        Some((is_optional, (given.container_name(), cause)))
    });
    failures.min_by_key(|(is_optional, _)| *is_optional).map(|(_, finding)| finding)
}

/// Finds an image that no host of the cluster can run.
fn architecture_mismatch(view: &State, service: &Service, deployment: &Deployment) -> Option<Cause> {
    // A queued task waits for a machine that a capacity provider starts.
    let is_refused = service.refused.is_some() && !view.tasks_of(&service.key).any(|task| task.is_queued());
    // A release command is queued whatever it lacks, and no task of the service is tried before it has run.
    let awaits_command =
        service.records.deployments.back().is_some_and(|record| record.stage == Stage::PreScaleUp)
            && view.capacity_providers().next().is_none();
    if !is_refused && !awaits_command {
        return None;
    }
    let facts = &view.task_definition(&deployment.task_definition)?.facts;
    let conditions =
        Conditions::new(facts, &[]).with_images(view, Images::of_deployment(view, service, deployment));
    let hosts =
        view.instances_in(&service.key.cluster).filter(|host| host.status != InstanceStatus::Inactive);
    let mut first = None;
    for host in hosts {
        let image = conditions.foreign_architecture(host)?;
        let host = host.attribute(CPU_ARCHITECTURE)?.to_owned();
        first.get_or_insert(Cause::WrongArchitecture { image, host });
    }
    first
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_compared_with_the_sockets_that_listen() {
        let address = |text: &str| text.parse::<SocketAddr>().unwrap();
        let other = |text| Some(Cause::OtherPort { port: 8000, listeners: vec![address(text)] });
        let rows = [
            (vec!["0.0.0.0:8000"], None),
            (vec!["127.0.0.1:8000", "[::]:8443"], None),
            (vec![], Some(Cause::NotListening { port: 8000 })),
            (
                vec!["0.0.0.0:9000", "[::1]:8000"],
                Some(Cause::LoopbackAddress { address: address("[::1]:8000") }),
            ),
            (vec!["0.0.0.0:9000"], other("0.0.0.0:9000")),
            (vec!["127.0.0.1:5000"], other("127.0.0.1:5000")),
        ];
        for (listeners, expected) in rows {
            let listeners = Vec::from_iter(listeners.into_iter().map(address));
            assert_eq!(compare_ports(&[8000, 8443], &listeners), expected, "{listeners:?}");
        }
        assert_eq!(compare_ports(&[], &[]), None);
    }
}
