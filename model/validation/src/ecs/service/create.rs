//! Validates CreateService.

use std::collections::BTreeMap;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::{fargate, name};
use berth_state::state::{Installation, State};
use berth_state::volume::view::writers::Writer;
use berth_types::core::enums;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{ClusterName, Ids, ServiceKey, ServiceName, TaskDefinitionKey};
use berth_types::core::wire::Wire;
use berth_types::ecs::capacity_provider::is_custom;
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::limits::{SERVICES_PER_CLUSTER, TASKS_PER_SERVICE};
use berth_types::ecs::service::rollout::{NewRecord, Records};
use berth_types::ecs::service::task_set::Controller;
use berth_types::ecs::service::{Deployment, DeploymentBounds, Service, ServiceStatus};
use berth_types::ecs::task_definition::TaskDefinition;

use super::unsupported::Extras;
use super::{connect, daemon, deployment, load_balancer, rebalancing, registry, strategy};
use crate::draft::Draft;
use crate::ecs::gateway::{login, route};
use crate::ecs::launch::{self, Launch, ResolvedLaunch};
use crate::volume::writers;
use crate::{Accepted, Admission};

/// The maximum length of a client token. Source: ECS API, `CreateService.clientToken`.
const TOKEN_LENGTH: usize = 36;
/// The maximum length of a role ARN. Source: IAM API, `Role.Arn`.
const ROLE_LENGTH: usize = 2_048;
/// The generation of a service that has never been updated.
const FIRST_GENERATION: u64 = 1;

/// A new service's task definition, launch settings and Service Connect configuration.
type InitialDeployment<'a> =
    (Option<&'a TaskDefinition>, Option<ResolvedLaunch>, Option<pb::ServiceConnectConfiguration>);

/// Validates CreateService. A retry with the same client token and parameters succeeds and changes nothing.
pub fn create(
    request: &pb::CreateServiceRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<ServiceKey> {
    let cluster = name::active_cluster(request.cluster.as_deref(), view)?;
    let key = ServiceKey { cluster: cluster.name.clone(), name: service_name(request.service_name())? };
    check_token(request.client_token.as_deref())?;
    extras(request).check()?;
    let (definition, launched) = match controller(request)? {
        Controller::Ecs => {
            let definition = name::usable_task_definition(request.task_definition.as_deref(), view)?;
            let launch = Launch {
                launch_type: launch_type(request, cluster)?,
                strategy: &request.capacity_provider_strategy,
                cluster,
                platform_version: request.platform_version.as_deref(),
                network: request.network_configuration.as_ref(),
            };
            let launched = launch.check(definition, view)?;
            (Some(&**definition), Some(launched))
        }
        Controller::External => {
            check_external(request)?;
            (None, None)
        }
    };
    let mut draft = Draft::new(view, admission);
    let through_gateways = with_gateway_routes(request, (&key, definition), &mut draft, admission)?;
    let (request, view) = (through_gateways.as_ref().unwrap_or(request), &draft.view().clone());
    load_balancer::check_service(
        &request.load_balancers,
        request.service_connect_configuration.as_ref(),
        definition,
        view,
    )?;
    registry::check_service(&request.service_registries, definition, view)?;
    let connected = request.service_connect_configuration.as_ref();
    let connected = connect::check(connected, (&key, definition), view, admission)?;
    let service =
        build(request, key.clone(), (definition, launched, connected.configuration), view, admission)?;
    crate::volume::launch::check_configurations(&service.spec.volume_configurations, admission)?;
    crate::volume::launch::check_service(
        &service.spec,
        &service.settings,
        service.desired_count,
        definition,
    )?;
    strategy::check(&service.spec, &service.settings, view)?;
    let service = rebalancing::with_default(request.availability_zone_rebalancing, service)?;
    let service = with_fellow_writers(request, service, view, admission)?;
    check_existing(view, &service)?;
    writers::check(Writer::deployed(view, &service), view)?;
    check_quota(view, &key.cluster)?;
    let command = connect::atomic_command(connected.names, Command::CreateService(Box::new(service)));
    super::lifetime::finish(
        key,
        (request.idle_seconds, request.expires_in_seconds),
        (draft, command),
        admission,
    )
}

fn with_fellow_writers(
    request: &pb::CreateServiceRequest,
    service: Service,
    view: &State,
    admission: &Admission,
) -> Result<Service, ApiError> {
    let mut spec = service.spec.to_owned_message();
    if request.fellow_writers.is_some() {
        writers::declare(request.fellow_writers.as_ref(), &mut spec)?;
    } else if let Some(existing) = view.service(&service.key).filter(|it| it.status == ServiceStatus::Active)
    {
        // A repeated request must equal the first, whatever was assumed then.
        spec.fellow_writers.clone_from(&existing.spec.fellow_writers);
        spec.assumed_writers.clone_from(&existing.spec.assumed_writers);
    } else {
        spec = writers::assume(Writer::deployed(view, &service), view, admission).unwrap_or(spec);
    }
    Ok(Service { spec: Wire::new(spec), ..service })
}

/// Returns the service's launch type. A DAEMON service runs on the hosts of all capacity providers. So if the cluster's
/// default strategy names user-created providers, a DAEMON service ignores it and defaults to EC2.
fn launch_type(request: &pb::CreateServiceRequest, cluster: &Cluster) -> Result<Option<i32>, ApiError> {
    if request.scheduling_strategy() != pb::SchedulingStrategy::Daemon {
        return Ok(request.launch_type);
    }
    let strategy = &request.capacity_provider_strategy;
    daemon::check_strategy(strategy)?;
    let ignores_default = strategy.is_empty() && is_custom(&cluster.spec.default_capacity_provider_strategy);
    Ok(request.launch_type.or_else(|| ignores_default.then_some(pb::LaunchType::Ec2.into())))
}

/// Creates the service's routes on ECS gateways (managed load balancers), and returns a copy of the request with those
/// load balancers added. Returns `None` if the request has no `gatewayConnectors`.
fn with_gateway_routes(
    request: &pb::CreateServiceRequest,
    (key, definition): (&ServiceKey, Option<&TaskDefinition>),
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<Option<pb::CreateServiceRequest>, ApiError> {
    if request.gateway_connectors.is_empty() {
        return Ok(None);
    }
    let definition = definition.filter(|_| controller_type(request) == pb::DeploymentControllerType::Ecs);
    let definition = definition.ok_or_else(|| {
        ApiError::invalid("gatewayConnectors are only supported with the ECS deployment controller.")
    })?;
    let made = route::connect(&request.gateway_connectors, (key, definition), draft, admission)?;
    let load_balancers: Vec<_> = request.load_balancers.iter().cloned().chain(made).collect();
    login::check_balancers(key, &load_balancers, draft.view())?;
    Ok(Some(pb::CreateServiceRequest { load_balancers, ..request.clone() }))
}

/// Checks that a service's desired count is neither negative nor above the limit.
pub(super) fn desired_count(count: i32) -> Result<u32, ApiError> {
    let count = u32::try_from(count).map_err(|_| ApiError::invalid("desiredCount must not be negative."))?;
    if count > TASKS_PER_SERVICE {
        return Err(ApiError::invalid("Desired count exceeds limit."));
    }
    Ok(count)
}

/// Validates a service's restart policy and returns it for storage. `None` means that every stopped task is replaced.
pub(super) fn restart_policy(
    given: Option<pb::ServiceRestartPolicy>,
    is_supported: bool,
) -> Result<Option<pb::ServiceRestartPolicy>, ApiError> {
    let Some(policy) = given else { return Ok(None) };
    if policy.max_attempts.is_some_and(|attempts| attempts < 0 || !policy.only_on_failure()) {
        return Err(ApiError::invalid(
            "restartPolicy.maxAttempts needs onlyOnFailure and must not be negative.",
        ));
    }
    if policy.only_on_failure() && !is_supported {
        return Err(ApiError::invalid(
            "restartPolicy is not supported for daemon services or with task sets.",
        ));
    }
    Ok(policy.only_on_failure().then_some(policy))
}

fn service_name(text: &str) -> Result<ServiceName, ApiError> {
    if text.is_empty() {
        return Err(ApiError::invalid("Service name can not be blank."));
    }
    if name::is_name(text) {
        return Ok(ServiceName::new(text));
    }
    let rule = "1 to 255 letters, numbers, hyphens and underscores";
    Err(ApiError::invalid(format!("Invalid service name: {text:?} must have {rule}.")))
}

pub(crate) fn check_token(token: Option<&str>) -> Result<(), ApiError> {
    let is_valid =
        |token: &str| token.len() <= TOKEN_LENGTH && token.bytes().all(|byte| (33..=126).contains(&byte));
    if token.is_none_or(is_valid) {
        return Ok(());
    }
    Err(ApiError::invalid(format!(
        "clientToken must have at most {TOKEN_LENGTH} printable ASCII characters."
    )))
}

fn extras(request: &pb::CreateServiceRequest) -> Extras<'_> {
    Extras {
        scheduling: request.scheduling_strategy,
        controller: request.deployment_controller.as_ref(),
        lattice: &request.vpc_lattice_configurations,
        grace_period_seconds: request.health_check_grace_period_seconds,
    }
}

/// Returns the deployment controller to store. `CODE_DEPLOY` is stored as `Controller::Ecs`.
fn controller(request: &pb::CreateServiceRequest) -> Result<Controller, ApiError> {
    let kind = request.deployment_controller.as_ref().and_then(|controller| controller.r#type);
    let kind = enums::member::<pb::DeploymentControllerType>("deploymentController.type", kind)?;
    Ok(match kind {
        Some(pb::DeploymentControllerType::External) => Controller::External,
        None
        | Some(
            pb::DeploymentControllerType::Ecs
            | pb::DeploymentControllerType::CodeDeploy
            | pb::DeploymentControllerType::Unspecified,
        ) => Controller::Ecs,
    })
}

/// Returns `CodeDeploy` if the request selects that deployment controller, and `Ecs` otherwise.
fn controller_type(request: &pb::CreateServiceRequest) -> pb::DeploymentControllerType {
    match request.deployment_controller.as_ref().map(|controller| controller.r#type()) {
        Some(pb::DeploymentControllerType::CodeDeploy) => pb::DeploymentControllerType::CodeDeploy,
        _ => pb::DeploymentControllerType::Ecs,
    }
}

/// For a service with the EXTERNAL deployment controller, rejects the fields that belong on its task sets.
fn check_external(request: &pb::CreateServiceRequest) -> Result<(), ApiError> {
    let given = [
        (request.task_definition.as_deref().is_some_and(|text| !text.is_empty()), "taskDefinition"),
        (request.network_configuration.is_some(), "networkConfiguration"),
        (request.platform_version.is_some(), "platformVersion"),
    ];
    match given.into_iter().find(|(is_given, _)| *is_given) {
        None => Ok(()),
        Some((_, member)) => {
            let problem = "cannot be specified for a service with the EXTERNAL deployment controller.";
            Err(ApiError::invalid(format!("{member} {problem} Specify it on its task sets.")))
        }
    }
}

fn build(
    request: &pb::CreateServiceRequest,
    key: ServiceKey,
    (definition, launched, connected): InitialDeployment<'_>,
    view: &State,
    admission: &mut Admission,
) -> Result<Service, ApiError> {
    let is_daemon = request.scheduling_strategy() == pb::SchedulingStrategy::Daemon;
    let is_fargate = launched.as_ref().is_some_and(ResolvedLaunch::is_fargate);
    if is_daemon && is_fargate {
        let message = "The daemon scheduling strategy is not supported with FARGATE launch type.";
        return Err(ApiError::invalid(message));
    }
    let defaults = if is_daemon { daemon::BOUNDS } else { DeploymentBounds::default() };
    let parsed = deployment::parse(request.deployment_configuration.as_ref(), None, defaults, view)?;
    let controller = controller(request)?;
    parsed.check_controller(controller)?;
    let desired_count = if is_daemon {
        daemon::check_controller(controller)?;
        daemon::check(request.desired_count, &request.placement_strategy, parsed.bounds)?;
        0
    } else {
        let missing = || {
            ApiError::invalid("desiredCount is required for services with the REPLICA scheduling strategy.")
        };
        desired_count(request.desired_count.ok_or_else(missing)?)?
    };
    let network = request.network_configuration.as_ref();
    let placement =
        launch::rules(is_fargate, &request.placement_constraints, &request.placement_strategy, network)?;
    let propagate = enums::member::<pb::PropagateTags>("propagateTags", request.propagate_tags)?;
    let spec = pb::Service {
        launch_type: launched
            .as_ref()
            .map_or_else(|| Some(pb::LaunchType::Ec2.into()), ResolvedLaunch::shown_launch_type),
        platform_family: is_fargate.then(|| fargate::FAMILY.to_owned()),
        platform_version: launched.as_ref().and_then(|launched| launched.platform_version.clone()),
        capacity_provider_strategy: launched.map(|launched| launched.strategy).unwrap_or_default(),
        deployment_configuration: Some(parsed.echo),
        volume_configurations: request.volume_configurations.clone(),
        placement_constraints: request.placement_constraints.clone(),
        placement_strategy: request.placement_strategy.clone(),
        network_configuration: launch::echo(request.network_configuration.as_ref()),
        load_balancers: request.load_balancers.clone(),
        service_registries: request.service_registries.clone(),
        monitoring: super::monitoring::parse(request.monitoring.as_ref())?,
        role_arn: role_arn(request.role(), &admission.installation)?,
        service_connect_configuration: connected,
        restart_policy: restart_policy(request.restart_policy, !is_daemon && controller == Controller::Ecs)?,
        health_check_grace_period_seconds: Some(request.health_check_grace_period_seconds()),
        scheduling_strategy: Some(scheduling(is_daemon).into()),
        deployment_controller: Some(pb::DeploymentController {
            r#type: Some(match controller {
                Controller::Ecs => controller_type(request).into(),
                Controller::External => pb::DeploymentControllerType::External.into(),
            }),
        }),
        tags: crate::ecs::priority::initial_tags(request)?,
        enable_ecs_managed_tags: Some(request.enable_ecs_managed_tags()),
        propagate_tags: Some(propagate.unwrap_or(pb::PropagateTags::None).into()),
        enable_execute_command: Some(request.enable_execute_command()),
        ..pb::Service::default()
    };
    let now = admission.now;
    let first = |definition: &TaskDefinition, ids: &mut Ids| {
        Deployment::new(ids.deployment(), definition.key.clone(), now)
    };
    let none = || TaskDefinitionKey { family: "".into(), revision: 0 };
    let mut service = Service {
        key,
        generation: FIRST_GENERATION,
        status: ServiceStatus::Active,
        created_at: now,
        created_by: admission.principal.clone(),
        desired_count,
        task_definition: definition.map_or_else(none, |definition| definition.key.clone()),
        bounds: parsed.bounds,
        placement,
        deployments: definition.map(|definition| first(definition, &mut admission.ids)).into_iter().collect(),
        events: imbl::Vector::new(),
        refused: None,
        availability: Default::default(),
        steady: false,
        client_token: request.client_token.clone(),
        controller,
        task_sets: Vec::new(),
        settings: parsed.settings,
        records: Records::default(),
        spec: Wire::new(spec),
    };
    let record = NewRecord { id: admission.ids.service_deployment(), images: BTreeMap::new() };
    service.begin_record(&record, now);
    Ok(service)
}

/// Returns the ARN of a role given by name, path or ARN. The role has no effect, because Berth registers targets
/// itself.
fn role_arn(role: &str, view: &Installation) -> Result<Option<String>, ApiError> {
    if role.len() > ROLE_LENGTH || !role.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(ApiError::invalid("role must be the name or the ARN of a role."));
    }
    Ok(match view.role(role) {
        _ if role.is_empty() => None,
        Some(known) => Some(view.scope().role(&known.path, &known.name)),
        None if role.starts_with("arn:") => Some(role.to_owned()),
        None => Some(view.scope().role("/", role.trim_start_matches('/'))),
    })
}

fn scheduling(is_daemon: bool) -> pb::SchedulingStrategy {
    if is_daemon { pb::SchedulingStrategy::Daemon } else { pb::SchedulingStrategy::Replica }
}

/// Rejects a name that an ACTIVE or DRAINING service already has. A retry of the request that created the existing
/// service is accepted.
fn check_existing(view: &State, wanted: &Service) -> Result<(), ApiError> {
    let Some(existing) = view.service(&wanted.key) else { return Ok(()) };
    match existing.status {
        ServiceStatus::Inactive => return Ok(()),
        ServiceStatus::Draining => {
            return Err(ApiError::invalid("Unable to Start a service that is still Draining."));
        }
        ServiceStatus::Active => {}
    }
    let same_token = existing.client_token.is_some() && existing.client_token == wanted.client_token;
    // An update overwrites the creation parameters, so only the client token is compared for a service that has been
    // updated.
    let same_count = existing.is_daemon() || existing.desired_count == wanted.desired_count;
    let same_parameters = existing.generation > FIRST_GENERATION
        || (same_count
            && existing.task_definition == wanted.task_definition
            && existing.bounds == wanted.bounds
            && existing.spec == wanted.spec);
    if same_token && same_parameters {
        return Ok(());
    }
    Err(ApiError::invalid("Creation of service was not idempotent."))
}

fn check_quota(view: &State, cluster: &ClusterName) -> Result<(), ApiError> {
    let live = view.services_in(cluster).filter(|service| service.status != ServiceStatus::Inactive).count();
    if live < SERVICES_PER_CLUSTER {
        return Ok(());
    }
    let message = format!("At most {SERVICES_PER_CLUSTER} services are allowed in a cluster.");
    Err(ApiError::new(Exception::LimitExceeded, message))
}
