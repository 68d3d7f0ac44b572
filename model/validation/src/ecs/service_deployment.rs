//! Validates requests for service deployments and service revisions.

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::capacity_provider::available_in;
use berth_state::ecs::view::launch::reverted_rules;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::arn::resource_part;
use berth_types::core::enums::{member, members};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{
    ClusterName, DeploymentId, HookId, ServiceDeploymentId, ServiceKey, ServiceName,
};
use berth_types::core::page::{self, Order};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ecs::capacity_provider::pool;
use berth_types::ecs::command::{
    ContinueServiceDeployment, NewDeployment, RollBackService, ServiceUpdate, StopServiceDeployment,
};
use berth_types::ecs::service::revert::reverted;
use berth_types::ecs::service::rollout::{
    HookStatus, NewRecord, ServiceDeployment, ServiceDeploymentStatus, ServiceRevision, StopKind,
};
use berth_types::ecs::service::settings::HookAction;
use berth_types::ecs::service::task_set::Controller;
use berth_types::ecs::service::{Service, ServiceStatus};

use crate::{Accepted, Admission, ListResult, check_names, failure, unsupported};

/// The default page size of ListServiceDeployments. Source: ECS API.
const LIST_RESULTS: usize = 20;

/// The maximum number of ARNs in one Describe request. Source: ECS API.
const ARNS_PER_DESCRIBE: usize = 20;

/// A deployment or revision that was found by its ARN, together with its service.
pub struct ServiceItem<'a, T> {
    pub service: &'a Service,
    /// The deployment or revision.
    pub item: &'a T,
}

/// Serves ListServiceDeployments, newest first.
pub fn list(
    request: &pb::ListServiceDeploymentsRequest,
    view: &State,
) -> ListResult<(ServiceKey, ServiceDeploymentId)> {
    let service = find(request.cluster.as_deref(), request.service.as_deref(), view)?;
    let statuses = members::<pb::ServiceDeploymentStatus>("status", &request.status)?;
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, LIST_RESULTS)?;
    let edge = |edge: Option<&prost_types::Timestamp>| edge.map(Timestamp::from_message);
    let created = request.created_at.as_ref();
    let before = edge(created.and_then(|created| created.before.as_ref()));
    let after = edge(created.and_then(|created| created.after.as_ref()));
    let matches = |deployment: &&ServiceDeployment| {
        (statuses.is_empty() || statuses.contains(&status(deployment.status)))
            && before.is_none_or(|before| deployment.created_at < before)
            && after.is_none_or(|after| deployment.created_at > after)
    };
    let entries = service.records.deployments.iter().map(|deployment| &**deployment).filter(matches);
    // Break ties in the creation time by list position: a later entry is newer.
    let entries = entries.enumerate().map(|(place, one)| (one.created_at, place, one.id));
    let key = |(at, place, _): &(Timestamp, usize, _)| format!("{:020}{place:06}", at.unix_ms());
    let page = bounds.paginate(entries, Order::Descending, key);
    let items = page.items.into_iter().map(|(_, _, id)| (service.key.clone(), id)).collect();
    Ok(page::Page { items, next_token: page.next_token })
}

/// Serves DescribeServiceDeployments.
pub fn describe<'a>(
    request: &pb::DescribeServiceDeploymentsRequest,
    view: &'a State,
) -> Result<(Vec<ServiceItem<'a, ServiceDeployment>>, Vec<pb::Failure>), ApiError> {
    check_names("serviceDeploymentArns", &request.service_deployment_arns, ARNS_PER_DESCRIBE)?;
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for arn in &request.service_deployment_arns {
        let (key, id) = deployment_arn(arn, view)?;
        let service = view.service(&key).map(|service| &**service);
        match service.and_then(|service| Some(ServiceItem { service, item: service.records.get(id)? })) {
            Some(part) => found.push(part),
            None => failures.push(failure(arn.clone(), "MISSING", None)),
        }
    }
    Ok((found, failures))
}

/// Serves DescribeServiceRevisions.
pub fn describe_revisions<'a>(
    request: &pb::DescribeServiceRevisionsRequest,
    view: &'a State,
) -> Result<(Vec<ServiceItem<'a, ServiceRevision>>, Vec<pb::Failure>), ApiError> {
    check_names("serviceRevisionArns", &request.service_revision_arns, ARNS_PER_DESCRIBE)?;
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for arn in &request.service_revision_arns {
        let (key, id) = revision_arn(arn, view)?;
        let service = view.service(&key).map(|service| &**service);
        match service
            .and_then(|service| Some(ServiceItem { service, item: &**service.records.revisions.get(&id)? }))
        {
            Some(part) => found.push(part),
            None => failures.push(failure(arn.clone(), "MISSING", None)),
        }
    }
    Ok((found, failures))
}

/// Validates StopServiceDeployment. Returns the service and deployment id for the response.
pub fn stop(
    request: &pb::StopServiceDeploymentRequest,
    view: &State,
) -> Accepted<(ServiceKey, ServiceDeploymentId)> {
    let (key, id) = deployment_arn(request.service_deployment_arn(), view)?;
    let (service, deployment) = find_deployment(&key, id, view)?;
    let kind = match member::<pb::StopServiceDeploymentStopType>("stopType", request.stop_type)? {
        Some(pb::StopServiceDeploymentStopType::Abort) => StopKind::Abort,
        Some(
            pb::StopServiceDeploymentStopType::Rollback | pb::StopServiceDeploymentStopType::Unspecified,
        )
        | None => StopKind::RollBack,
    };
    if !deployment.is_forward() {
        let message =
            format!("The service deployment {id} is {} and cannot be stopped.", name_of(deployment.status));
        let arn = view.scope().service_deployment(&key, id);
        return Err(ApiError::new(Exception::Conflict, message).about(vec![arn]));
    }
    let has_before =
        deployment.shift.before.is_some() || service.records.last_good(deployment.target).is_some();
    if kind == StopKind::RollBack && !has_before {
        let message = "There is no earlier service revision to roll back to. Use the stop type ABORT.";
        return Err(ApiError::client(message));
    }
    Ok(((key.clone(), id), Command::StopServiceDeployment(StopServiceDeployment { key, id, kind })))
}

/// Validates ContinueServiceDeployment. Returns the service and deployment id for the response.
pub fn continue_deployment(
    request: &pb::ContinueServiceDeploymentRequest,
    view: &State,
) -> Accepted<(ServiceKey, ServiceDeploymentId)> {
    let (key, id) = deployment_arn(request.service_deployment_arn(), view)?;
    let (_, deployment) = find_deployment(&key, id, view)?;
    let text = request.hook_id();
    let hook: HookId =
        text.parse().map_err(|_| ApiError::invalid(format!("Invalid hookId: {text:?} is not a UUID.")))?;
    let action = match member::<pb::DeploymentLifecycleHookAction>("action", request.action)? {
        Some(pb::DeploymentLifecycleHookAction::Rollback) => HookAction::RollBack,
        Some(
            pb::DeploymentLifecycleHookAction::Continue | pb::DeploymentLifecycleHookAction::Unspecified,
        )
        | None => HookAction::Continue,
    };
    let run = deployment.hooks.iter().find(|run| run.id == hook);
    let run = run.ok_or_else(|| ApiError::invalid(format!("The service deployment has no hook {hook}.")))?;
    if run.status != HookStatus::AwaitingAction {
        return Err(ApiError::invalid(format!("The hook {hook} is not awaiting an action.")));
    }
    let command = ContinueServiceDeployment { key: key.clone(), id, hook, action };
    Ok(((key, id), Command::ContinueServiceDeployment(command)))
}

/// Validates RollBackService. `revision` is an ARN or a number. It defaults to the last successful revision other than
/// the current one. If there is no such revision, it defaults to the previous revision.
pub fn roll_back(
    cluster: Option<&str>,
    service: Option<&str>,
    revision: Option<&str>,
    view: &State,
    admission: &mut Admission,
) -> Accepted<(ServiceKey, ServiceDeploymentId)> {
    let service = find(cluster, service, view)?;
    if service.status != ServiceStatus::Active {
        return Err(ApiError::service_not_active());
    }
    if service.controller != Controller::Ecs {
        return Err(unsupported("A rollback of a service with task sets"));
    }
    let revision = roll_back_target(service, revision, view)?;
    let Some(definition) = view.task_definition(&revision.task_definition) else {
        let message =
            format!("The task definition {} of the revision no longer exists.", revision.task_definition);
        return Err(ApiError::client(message));
    };
    crate::volume::replacement::check(service, definition, &[], view)?;
    crate::volume::writers::check_definition(service, definition, view)?;
    if let Some(image) = berth_state::ecr::view::deleted_image(revision, view) {
        return Err(ApiError::client(format!("The image {image} of the revision no longer exists.")));
    }
    let mut groups = revision.spec.load_balancers.iter().map(pb::LoadBalancer::target_group_arn);
    if let Some(lost) = groups.find(|arn| !arn.is_empty() && view.elb().group(arn, view.scope()).is_none()) {
        return Err(ApiError::client(format!("The target group {lost} of the revision no longer exists.")));
    }
    let available = view.cluster(&service.key.cluster).map(|it| available_in(view, it)).unwrap_or_default();
    let mut providers = revision
        .spec
        .capacity_provider_strategy
        .iter()
        .filter_map(|it| pool(it.capacity_provider.as_deref()));
    if let Some(lost) = providers.find(|name| available.iter().all(|known| known != name)) {
        let message =
            format!("The capacity provider {lost} of the revision is no longer associated with the cluster.");
        return Err(ApiError::client(message));
    }
    let record = NewRecord { id: admission.ids.service_deployment(), images: revision.images.clone() };
    let key = service.key.clone();
    let mut spec = reverted(&service.spec, &revision.spec).to_owned_message();
    service.restore_pairs(&mut spec.load_balancers);
    if service.settings.shifting.is_some() && spec.load_balancers != revision.spec.load_balancers {
        // The revision to roll back to predates the service's traffic-shifting strategy, which needs two target groups.
        // So deploy a copy of the revision with both groups set.
        let (id, task_definition) = (admission.ids.deployment(), revision.task_definition.clone());
        let update = ServiceUpdate {
            key: key.clone(),
            generation: service.generation,
            desired_count: None,
            bounds: None,
            placement: Some(reverted_rules(service, &revision.spec).into_owned()),
            spec: Some(Wire::new(spec)),
            deployment: Some(NewDeployment { id, task_definition, record: Some(record.clone()) }),
            settings: None,
        };
        return Ok(((key, record.id), Command::UpdateService(Box::new(update))));
    }
    let command = RollBackService {
        key: key.clone(),
        generation: service.generation,
        revision: revision.id,
        deployment: admission.ids.deployment(),
        record: record.clone(),
    };
    Ok(((key, record.id), Command::RollBackService(Box::new(command))))
}

/// Returns the service revision that RollBackService rolls back to.
pub fn roll_back_target<'a>(
    service: &'a Service,
    revision: Option<&str>,
    view: &State,
) -> Result<&'a ServiceRevision, ApiError> {
    let current = service.primary().map(|primary| primary.id);
    Ok(match revision.filter(|text| !text.is_empty()) {
        None => current
            .and_then(|current| service.records.predecessor(current))
            .ok_or_else(|| ApiError::client("There is no earlier service revision to roll back to."))?,
        Some(text) => {
            let id = revision_number(text, &service.key, view)?;
            service.records.revisions.get(&id).map(|revision| &**revision).ok_or_else(|| {
                let name = &service.key.name;
                ApiError::invalid(format!("The service {name} has no service revision {}.", id.number()))
            })?
        }
    })
}

/// Converts a service deployment status to the API's enum.
pub fn status(status: ServiceDeploymentStatus) -> pb::ServiceDeploymentStatus {
    match status {
        ServiceDeploymentStatus::Pending => pb::ServiceDeploymentStatus::Pending,
        ServiceDeploymentStatus::InProgress => pb::ServiceDeploymentStatus::InProgress,
        ServiceDeploymentStatus::StopRequested => pb::ServiceDeploymentStatus::StopRequested,
        ServiceDeploymentStatus::Stopped => pb::ServiceDeploymentStatus::Stopped,
        ServiceDeploymentStatus::Successful => pb::ServiceDeploymentStatus::Successful,
        ServiceDeploymentStatus::RollbackRequested => pb::ServiceDeploymentStatus::RollbackRequested,
        ServiceDeploymentStatus::RollbackInProgress => pb::ServiceDeploymentStatus::RollbackInProgress,
        ServiceDeploymentStatus::RollbackSuccessful => pb::ServiceDeploymentStatus::RollbackSuccessful,
        ServiceDeploymentStatus::RollbackFailed => pb::ServiceDeploymentStatus::RollbackFailed,
    }
}

fn name_of(status: ServiceDeploymentStatus) -> &'static str {
    use berth_proto::AwsName as _;
    self::status(status).aws_name()
}

fn find<'a>(cluster: Option<&str>, service: Option<&str>, view: &'a State) -> Result<&'a Service, ApiError> {
    let cluster = &name::active_cluster(cluster, view)?.name;
    let reference = service.filter(|text| !text.is_empty());
    let reference = reference.ok_or_else(|| ApiError::invalid("Service can not be blank."))?;
    let found = view.service(&name::service(reference, cluster, view)?);
    found.map(|service| &**service).ok_or_else(ApiError::service_not_found)
}

fn find_deployment<'a>(
    key: &ServiceKey,
    id: ServiceDeploymentId,
    view: &'a State,
) -> Result<(&'a Service, &'a ServiceDeployment), ApiError> {
    let service = view.service(key).map(|service| &**service);
    let found = service.and_then(|service| Some((service, service.records.get(id)?)));
    found.ok_or_else(|| {
        ApiError::new(Exception::ServiceDeploymentNotFound, "The service deployment was not found.")
    })
}

/// Splits the ARN of a service deployment or revision into the service's key and the trailing id.
pub fn split_arn<'a>(kind: &str, arn: &'a str, view: &State) -> Result<(ServiceKey, &'a str), ApiError> {
    let malformed = || ApiError::invalid(format!("Invalid identifier: {arn:?} is not the ARN of a {kind}."));
    if !arn.starts_with("arn:") {
        return Err(malformed());
    }
    name::check_scope(arn, view)?;
    let part = resource_part(kind, arn).map_err(|_| malformed())?;
    match part.split('/').collect::<Vec<_>>().as_slice() {
        [cluster, service, id] if ServiceName::new(service).daemon().is_none() => {
            let key = ServiceKey { cluster: ClusterName::new(cluster), name: ServiceName::new(service) };
            Ok((key, id))
        }
        _ => Err(malformed()),
    }
}

fn deployment_arn(arn: &str, view: &State) -> Result<(ServiceKey, ServiceDeploymentId), ApiError> {
    let (key, id) = split_arn("service-deployment", arn, view)?;
    let id =
        id.parse().map_err(|_| ApiError::invalid(format!("Invalid service deployment identifier: {id}.")))?;
    Ok((key, id))
}

fn revision_arn(arn: &str, view: &State) -> Result<(ServiceKey, DeploymentId), ApiError> {
    let (key, id) = split_arn("service-revision", arn, view)?;
    Ok((key, number(id)?))
}

fn revision_number(text: &str, key: &ServiceKey, view: &State) -> Result<DeploymentId, ApiError> {
    if !text.starts_with("arn:") {
        return number(text.strip_prefix("ecs-svc/").unwrap_or(text));
    }
    let (of, id) = revision_arn(text, view)?;
    if of == *key {
        return Ok(id);
    }
    Err(ApiError::invalid(format!("Invalid identifier: {text} is a revision of another service.")))
}

fn number(text: &str) -> Result<DeploymentId, ApiError> {
    format!("ecs-svc/{text}")
        .parse()
        .map_err(|_| ApiError::invalid(format!("Invalid service revision identifier: {text}.")))
}
