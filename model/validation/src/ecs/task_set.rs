//! Validates requests for task sets.

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::{fargate, name};
use berth_state::state::State;
use berth_types::core::arn::resource_part;
use berth_types::core::enums::{member, members};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{DeploymentId, ServiceKey};
use berth_types::core::tag;
use berth_types::core::wire::Wire;
use berth_types::ecs::command::{ChangeTaskSets, TaskSetChange};
use berth_types::ecs::limits::TASK_SETS;
use berth_types::ecs::service::task_set::{Controller, TaskSet, TaskSetStatus};
use berth_types::ecs::service::{Deployment, Service, ServiceStatus};
use berth_types::ecs::task_definition::TaskDefinition;

use super::launch::{self, Launch, ResolvedLaunch};
use super::service::{load_balancer, registry};
use crate::{Accepted, Admission, MaybeAccepted, failure};

/// Validates CreateTaskSet. A retry with the same client token returns the existing task set.
pub fn create(
    request: &pb::CreateTaskSetRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<(ServiceKey, DeploymentId)> {
    let service = find(request.cluster.as_deref(), request.service.as_deref(), view)?;
    let token = request.client_token.as_deref().filter(|token| !token.is_empty());
    let known = service.task_sets.iter().find(|set| token.is_some() && set.client_token.as_deref() == token);
    if let Some(known) = known {
        return Ok(((service.key.clone(), known.id()), None));
    }
    let definition = name::usable_task_definition(request.task_definition.as_deref(), view)?;
    load_balancer::check(&request.load_balancers, definition, view)?;
    registry::check(&request.service_registries, definition, view)?;
    crate::volume::replacement::check(service, definition, &[], view)?;
    crate::volume::writers::check_definition(service, definition, view)?;
    let launch = Launch {
        launch_type: request.launch_type,
        strategy: &request.capacity_provider_strategy,
        cluster: name::active_cluster(Some(service.key.cluster.as_str()), view)?,
        platform_version: request.platform_version.as_deref(),
        network: request.network_configuration.as_ref(),
    };
    let launched = launch.check(definition, view)?;
    if service.task_sets.len() >= TASK_SETS {
        let message = format!("At most {TASK_SETS} task sets are allowed in a service.");
        return Err(ApiError::new(Exception::LimitExceeded, message));
    }
    let set = build(request, definition, launched, admission)?;
    let id = set.id();
    Ok(((service.key.clone(), id), Some(command(service, TaskSetChange::Create(Box::new(set))))))
}

/// Serves DescribeTaskSets: returns the named task sets, or all of the service's if the request names none.
pub fn describe<'a>(
    request: &pb::DescribeTaskSetsRequest,
    view: &'a State,
) -> Result<(&'a Service, Vec<&'a TaskSet>, Vec<pb::Failure>), ApiError> {
    let service = find(request.cluster.as_deref(), request.service.as_deref(), view)?;
    members::<pb::TaskSetField>("include", &request.include)?;
    if request.task_sets.is_empty() {
        return Ok((service, service.task_sets.iter().collect(), Vec::new()));
    }
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for reference in &request.task_sets {
        let id = parse(reference, service, view)?;
        match service.task_sets.iter().find(|set| set.id() == id) {
            Some(set) => found.push(set),
            None => failures.push(failure(view.scope().task_set(&service.key, id), "MISSING", None)),
        }
    }
    Ok((service, found, failures))
}

/// Validates UpdateTaskSet.
pub fn update(request: &pb::UpdateTaskSetRequest, view: &State) -> Accepted<(ServiceKey, DeploymentId)> {
    let service = find(request.cluster.as_deref(), request.service.as_deref(), view)?;
    let set = find_task_set(service, view, request.task_set.as_deref())?;
    let scale = request.scale.as_ref().ok_or_else(|| ApiError::invalid("scale should not be null."))?;
    let change = TaskSetChange::Scale { id: set.id(), basis_points: basis_points(Some(scale))? };
    Ok(((service.key.clone(), set.id()), command(service, change)))
}

/// Validates UpdateServicePrimaryTaskSet.
pub fn promote(
    request: &pb::UpdateServicePrimaryTaskSetRequest,
    view: &State,
) -> Accepted<(ServiceKey, DeploymentId)> {
    let service = find(request.cluster.as_deref(), request.service.as_deref(), view)?;
    let set = find_task_set(service, view, request.primary_task_set.as_deref())?;
    if set.status == TaskSetStatus::Draining {
        return Err(ApiError::invalid("A task set that is DRAINING cannot become the primary one."));
    }
    Ok(((service.key.clone(), set.id()), command(service, TaskSetChange::Promote(set.id()))))
}

/// Validates DeleteTaskSet.
pub fn delete(request: &pb::DeleteTaskSetRequest, view: &State) -> Accepted<(ServiceKey, DeploymentId)> {
    let service = find(request.cluster.as_deref(), request.service.as_deref(), view)?;
    let set = find_task_set(service, view, request.task_set.as_deref())?;
    if set.scale_basis_points > 0 && !request.force() {
        return Err(ApiError::invalid(
            "The task set cannot be deleted while it is scaled above 0. Use force.",
        ));
    }
    Ok(((service.key.clone(), set.id()), command(service, TaskSetChange::Delete(set.id()))))
}

fn command(service: &Service, change: TaskSetChange) -> Command {
    let (key, generation) = (service.key.clone(), service.generation);
    Command::ChangeTaskSets(Box::new(ChangeTaskSets { key, generation, change }))
}

/// Finds the service of a task set request. It must be ACTIVE and use the EXTERNAL deployment controller, and its
/// cluster must be named explicitly.
fn find<'a>(cluster: Option<&str>, service: Option<&str>, view: &'a State) -> Result<&'a Service, ApiError> {
    let given = |text: Option<&str>, what: &str| {
        let text = text.filter(|text| !text.is_empty());
        text.map(str::to_owned).ok_or_else(|| ApiError::invalid(format!("{what} can not be blank.")))
    };
    let cluster = &name::active_cluster(Some(&given(cluster, "Cluster")?), view)?.name;
    let service = view.service(&name::service(&given(service, "Service")?, cluster, view)?);
    let service = service.ok_or_else(ApiError::service_not_found)?;
    if service.status != ServiceStatus::Active {
        return Err(ApiError::service_not_active());
    }
    if service.controller != Controller::External {
        return Err(ApiError::invalid(
            "Task sets require a service with the EXTERNAL deployment controller. The deployment controller \
             is ECS.",
        ));
    }
    Ok(service)
}

fn find_task_set<'a>(
    service: &'a Service,
    view: &State,
    reference: Option<&str>,
) -> Result<&'a TaskSet, ApiError> {
    let reference = reference.filter(|text| !text.is_empty());
    let reference = reference.ok_or_else(|| ApiError::invalid("Task set can not be blank."))?;
    let id = parse(reference, service, view)?;
    let found = service.task_sets.iter().find(|set| set.id() == id);
    found.ok_or_else(|| ApiError::new(Exception::TaskSetNotFound, "The specified task set was not found."))
}

/// Parses a task set reference: an id such as `ecs-svc/123…`, or the ARN of one of the service's task sets.
fn parse(reference: &str, service: &Service, view: &State) -> Result<DeploymentId, ApiError> {
    let malformed = || ApiError::invalid(format!("Invalid task set identifier: {reference}."));
    let part = resource_part("task-set", reference).map_err(|_| malformed())?;
    let id = match part.rfind("ecs-svc/") {
        Some(at) => &part[at..],
        None => part,
    };
    let id = id.parse().map_err(|_| malformed())?;
    if reference.starts_with("arn:") && reference != view.scope().task_set(&service.key, id) {
        return Err(malformed());
    }
    Ok(id)
}

fn build(
    request: &pb::CreateTaskSetRequest,
    definition: &TaskDefinition,
    resolved_launch: ResolvedLaunch,
    admission: &mut Admission,
) -> Result<TaskSet, ApiError> {
    let now = admission.now;
    let spec = pb::TaskSet {
        external_id: request.external_id.clone(),
        started_by: None,
        launch_type: resolved_launch.shown_launch_type(),
        platform_family: resolved_launch.is_fargate().then(|| fargate::FAMILY.to_owned()),
        platform_version: resolved_launch.platform_version,
        capacity_provider_strategy: resolved_launch.strategy,
        network_configuration: launch::echo(request.network_configuration.as_ref()),
        load_balancers: request.load_balancers.clone(),
        service_registries: request.service_registries.clone(),
        tags: tag::render(&tag::parse(&request.tags)?),
        ..pb::TaskSet::default()
    };
    Ok(TaskSet {
        deployment: Deployment::new(admission.ids.deployment(), definition.key.clone(), now),
        status: TaskSetStatus::Active,
        scale_basis_points: basis_points(request.scale.as_ref())?,
        stable: false,
        stable_at: now,
        client_token: request.client_token.clone().filter(|token| !token.is_empty()),
        spec: Wire::new(spec),
    })
}

/// Converts a task set's scale to hundredths of a percent of the service's desired count. The default is 100%.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "between 0 and 10,000")]
fn basis_points(scale: Option<&pb::Scale>) -> Result<u32, ApiError> {
    let Some(scale) = scale else { return Ok(10_000) };
    member::<pb::ScaleUnit>("scale.unit", scale.unit)?;
    let value = scale.value.unwrap_or(100.0);
    if !(0.0..=100.0).contains(&value) {
        return Err(ApiError::invalid(format!(
            "The value of a scale must be between 0 and 100, is {value}."
        )));
    }
    Ok((value * 100.0).round() as u32)
}
