//! Validates requests for Express services. The user supplies an image and a port, and gets an ordinary service with
//! auto scaling, behind a gateway (an automatically managed load balancer).

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::application_autoscaling;
use berth_types::core::enums;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{ClusterName, DeploymentId, ServiceKey};
use berth_types::ec2::subnet;
use berth_types::ecs::gateway::{Command as Change, Express, Gateway, Route};
use berth_types::ecs::service::rollout::ServiceRevision;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task_definition::TaskDefinition;

use super::{gateway, service};
use crate::draft::Draft;
use crate::{Accepted, Admission, required_text};

mod definition;
mod scaling;

use definition::TaskSettings;
pub(super) use definition::with_path_ports;
pub use definition::{CPU, MEMORY_MIB};

/// The default health check path. Source: ECS API, `CreateExpressGatewayService.healthCheckPath`.
const HEALTH_CHECK_PATH: &str = "/ping";
/// The default health check grace period. It is short enough that three tasks which never become healthy trip the
/// circuit breaker within ten minutes, the default wait of clients.
const GRACE_PERIOD_SECONDS: i32 = 120;
/// The name of the gateway that Express services share in clusters that have no other gateway.
const SHARED: &str = "express";
/// The fallback ports for the shared gateway, if its default port is in use.
const FALLBACK_PORTS: std::ops::Range<i32> = 8_080..8_090;

/// Validates CreateExpressGatewayService.
pub fn create(
    request: &pb::CreateExpressGatewayServiceRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<ServiceKey> {
    let role = required_text("infrastructureRoleArn", request.infrastructure_role_arn.as_deref())?;
    let cluster = name::active_cluster(request.cluster.as_deref(), view)?.name.clone();
    let by_itself = || format!("express-{:08x}", admission.ids.clone().short() & 0xffff_ffff);
    let name = request.service_name.clone().filter(|name| !name.is_empty()).unwrap_or_else(by_itself);
    let key = name::service(&name, &cluster, view)?;
    let mut draft = Draft::new(view, admission);
    let tasks = TaskSettings {
        container: request.primary_container.clone(),
        execution_role_arn: request.execution_role_arn.clone(),
        task_role_arn: request.task_role_arn.clone(),
        cpu: request.cpu.clone(),
        memory: request.memory.clone(),
        architecture: request.cpu_architecture,
        storage: request.storage.clone(),
        definition: request.task_definition_arn.clone(),
        path_ports: BTreeSet::new(),
    };
    let definition = tasks.register(&key, &mut draft, admission)?;
    let found = draft.view().task_definition(&definition).cloned();
    let found = found.ok_or_else(|| ApiError::client("TaskDefinition not found."))?;
    ensure_gateway(&cluster, role, &mut draft, admission)?;
    let path = path(request.health_check_path.as_deref(), None);
    let create = pb::CreateServiceRequest {
        cluster: Some(cluster.to_string()),
        service_name: Some(key.name.to_string()),
        task_definition: Some(definition.to_string()),
        desired_count: Some(scaling::initial_tasks(request)),
        launch_type: Some(pb::LaunchType::Fargate.into()),
        network_configuration: Some(network(request.network_configuration.as_ref(), view)),
        gateway_connectors: vec![connector(&found, path, request.login.clone())?],
        deployment_configuration: Some(pb::DeploymentConfiguration {
            // Roll back automatically, so that a revision that fails to start never replaces a working one.
            deployment_circuit_breaker: Some(pb::DeploymentCircuitBreaker {
                enable: Some(true),
                rollback: Some(true),
                ..pb::DeploymentCircuitBreaker::default()
            }),
            lifecycle_hooks: request.lifecycle_hooks.clone(),
            ..pb::DeploymentConfiguration::default()
        }),
        health_check_grace_period_seconds: request
            .health_check_grace_period_seconds
            .or(Some(GRACE_PERIOD_SECONDS)),
        tags: request.tags.clone(),
        idle_seconds: request.idle_seconds,
        expires_in_seconds: request.expires_in_seconds,
        priority: request.priority,
        ..pb::CreateServiceRequest::default()
    };
    draft.accept(&create, admission, service::create)?;
    let express = Express { infrastructure_role_arn: role.to_owned(), updated_at: admission.now };
    draft.add(Command::Gateway(Change::PutExpress(key.clone(), express)))?;
    if request.placement_strategy.is_some() {
        // The service may have a strategy only now that it is an Express service.
        let update = pb::UpdateServiceRequest {
            cluster: create.cluster,
            service: create.service_name,
            placement_strategy: request.placement_strategy.clone(),
            ..pb::UpdateServiceRequest::default()
        };
        draft.accept(&update, admission, service::update)?;
    }
    let target = scaling::with_idle_time(request.scaling_target, request.idle_seconds, &key, view)?;
    scaling::scale(&target.unwrap_or_default(), &key, &mut draft, admission)?;
    let command = draft.finish().ok_or_else(|| ApiError::invalid("There is nothing to create."))?;
    Ok((key, command))
}

fn path(given: Option<&str>, known: Option<String>) -> String {
    given
        .filter(|path| !path.is_empty())
        .map(str::to_owned)
        .or(known)
        .unwrap_or_else(|| HEALTH_CHECK_PATH.to_owned())
}

fn connector(
    definition: &TaskDefinition,
    path: String,
    login: Option<pb::GatewayConnectorLogin>,
) -> Result<pb::GatewayConnector, ApiError> {
    Ok(pb::GatewayConnector {
        login,
        port_name: Some(definition::port_name(definition)?.to_owned()),
        health_check: Some(pb::GatewayConnectorHealthCheck {
            health_check_path: Some(path),
            ..pb::GatewayConnectorHealthCheck::default()
        }),
        ..pb::GatewayConnector::default()
    })
}

/// Builds the service's network configuration. If the request gives no subnets, uses one for every zone that has an
/// instance.
pub fn network(
    given: Option<&pb::ExpressGatewayServiceNetworkConfiguration>,
    view: &State,
) -> pb::NetworkConfiguration {
    let given = given.cloned().unwrap_or_default();
    let mut subnets = if given.subnets.is_empty() { gateway::every_subnet(view) } else { given.subnets };
    if subnets.is_empty() {
        // No instance is registered yet, so use a placeholder subnet that implies no availability zone.
        subnets.push(subnet::id("subnet", ""));
    }
    let own = pb::AwsVpcConfiguration {
        subnets,
        security_groups: given.security_groups,
        ..pb::AwsVpcConfiguration::default()
    };
    pb::NetworkConfiguration { awsvpc_configuration: Some(own) }
}

/// If the cluster has no gateway, associates it with the shared Express gateway, which is created on first use.
pub(super) fn ensure_gateway(
    cluster: &ClusterName,
    role: &str,
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<(), ApiError> {
    if draft.view().gateways_of(cluster).next().is_some() {
        return Ok(());
    }
    if draft.view().gateways().gateway(SHARED).is_none() {
        let mut own = pb::HostSharedAlbConfiguration::default();
        if admission.installation.level() >= berth_types::elbv2::ipv6::LEVEL {
            own.network_configuration
                .get_or_insert_default()
                .set_ip_address_type(pb::GatewayElbIpAddressType::Dualstack);
        }
        let mut request = pb::CreateGatewayRequest {
            name: Some(SHARED.to_owned()),
            infrastructure_role_arn: Some(role.to_owned()),
            deletion_protection: Some(false),
            configuration: Some(pb::GatewayConfiguration { host_shared_alb: Some(own.clone()) }),
            ..pb::CreateGatewayRequest::default()
        };
        let mut made = draft.decide(&request, admission, gateway::create);
        for port in FALLBACK_PORTS {
            if made.is_ok() {
                break;
            }
            let own = pb::HostSharedAlbConfiguration { port: Some(port), ..own.clone() };
            request.configuration = Some(pb::GatewayConfiguration { host_shared_alb: Some(own) });
            made = draft.decide(&request, admission, gateway::create);
        }
        made?;
    }
    let associate = pb::AssociateGatewayWithClusterRequest {
        gateway: Some(SHARED.to_owned()),
        cluster: Some(cluster.to_string()),
    };
    draft.decide(&associate, admission, |request, view, _| gateway::associate(request, view)).map(drop)
}

/// Validates UpdateExpressGatewayService. Omitted fields keep their values.
pub fn update(
    request: &pb::UpdateExpressGatewayServiceRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<ServiceKey> {
    let (service, express) = find(request.service_arn.as_deref(), view)?;
    if service.status != ServiceStatus::Active {
        return Err(ApiError::service_not_active());
    }
    let (key, mut draft) = (service.key.clone(), Draft::new(view, admission));
    let current =
        definition::current(&key, view).ok_or_else(|| ApiError::client("TaskDefinition not found."))?;
    let requested = TaskSettings {
        container: request.primary_container.clone(),
        execution_role_arn: request.execution_role_arn.clone(),
        task_role_arn: request.task_role_arn.clone(),
        cpu: request.cpu.clone(),
        memory: request.memory.clone(),
        architecture: request.cpu_architecture,
        storage: request.storage.clone(),
        definition: request.task_definition_arn.clone(),
        path_ports: BTreeSet::new(),
    };
    let definition = if requested.is_empty() {
        current.key.clone()
    } else {
        let wanted = if requested.definition.is_some() {
            requested
        } else {
            requested.merged_onto(TaskSettings::of(current))
        };
        wanted.register(&key, &mut draft, admission)?
    };
    let found = draft.view().task_definition(&definition).cloned();
    let found = found.ok_or_else(|| ApiError::client("TaskDefinition not found."))?;
    let known = view.gateways().routes_of(&key).next().map(health_check_path);
    let connector =
        connector(&found, path(request.health_check_path.as_deref(), known), request.login.clone())?;
    let mut connectors = view.gateways().connectors(&key, &service.spec.load_balancers);
    connectors.retain(|it| it.paths_only() && service::connect::tcp_port(&found, it.port_name()).is_ok());
    connectors.insert(0, connector);
    let update = pb::UpdateServiceRequest {
        cluster: Some(key.cluster.to_string()),
        service: Some(key.name.to_string()),
        task_definition: Some(definition.to_string()),
        network_configuration: request.network_configuration.as_ref().map(|given| network(Some(given), view)),
        gateway_connectors: Some(pb::GatewayConnectorList { items: connectors }),
        health_check_grace_period_seconds: request.health_check_grace_period_seconds,
        idle_seconds: request.idle_seconds,
        expires_in_seconds: request.expires_in_seconds,
        priority: request.priority,
        deployment_configuration: request.lifecycle_hooks.as_ref().map(|hooks| pb::DeploymentConfiguration {
            lifecycle_hooks: hooks.items.clone(),
            ..pb::DeploymentConfiguration::default()
        }),
        force_new_deployment: request.force_new_deployment,
        placement_strategy: request.placement_strategy.clone(),
        ..pb::UpdateServiceRequest::default()
    };
    draft.accept(&update, admission, service::update)?;
    if let Some(target) = &scaling::with_idle_time(request.scaling_target, request.idle_seconds, &key, view)?
    {
        scaling::scale(target, &key, &mut draft, admission)?;
    }
    let express = Express { updated_at: admission.now, ..express.clone() };
    draft.add(Command::Gateway(Change::PutExpress(key.clone(), express)))?;
    let command = draft.finish().ok_or_else(|| ApiError::invalid("There is nothing to update."))?;
    Ok((key, command))
}

/// Validates DeleteExpressGatewayService. The service's gateway resources are removed once its last task has stopped.
pub fn delete(
    request: &pb::DeleteExpressGatewayServiceRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<ServiceKey> {
    let (found, _) = find(request.service_arn.as_deref(), view)?;
    if found.status != ServiceStatus::Active {
        return Err(ApiError::service_not_active());
    }
    let (key, mut draft) = (found.key.clone(), Draft::new(view, admission));
    if view.autoscaling().target(&key).is_some() {
        draft.add(Command::Autoscaling(Box::new(application_autoscaling::Command::DeleteTarget(
            key.clone(),
        ))))?;
    }
    let request = pb::DeleteServiceRequest {
        cluster: Some(key.cluster.to_string()),
        service: Some(key.name.to_string()),
        force: Some(true),
    };
    draft.accept(&request, admission, |request, view, _| service::delete(request, view))?;
    let command = draft.finish().ok_or_else(ApiError::service_not_active)?;
    Ok((key, command))
}

/// Finds an Express service by ARN.
fn find<'a>(arn: Option<&str>, view: &'a State) -> Result<(&'a Service, &'a Express), ApiError> {
    let arn = required_text("Service", arn)?;
    name::check_scope(arn, view)?;
    let found = view.services().find(|service| view.scope().service(&service.key) == arn);
    let found = found.and_then(|service| Some((service.as_ref(), view.gateways().express(&service.key)?)));
    found.ok_or_else(ApiError::service_not_found)
}

/// Serves DescribeExpressGatewayService.
pub fn describe(
    request: &pb::DescribeExpressGatewayServiceRequest,
    view: &State,
) -> Result<pb::EcsExpressGatewayService, ApiError> {
    let include = enums::members::<pb::ExpressGatewayServiceInclude>("include", &request.include)?;
    let (service, _) = find(request.service_arn.as_deref(), view).map_err(|error| {
        if error.exception != Exception::ServiceNotFound {
            return error;
        }
        let text = format!("Service not found: {}.", request.service_arn());
        ApiError::new(Exception::ResourceNotFound, text)
    })?;
    let mut shown = render_service(&service.key, view)?;
    if include.is_empty() {
        shown.tags.clear();
    }
    Ok(shown)
}

/// Renders an Express service with all its active configurations.
pub fn render_service(key: &ServiceKey, view: &State) -> Result<pb::EcsExpressGatewayService, ApiError> {
    let (service, express) = find(Some(&view.scope().service(key)), view)?;
    let current = service.records.current().map(|one| view.scope().service_deployment(key, one.id));
    let status = match service.status {
        ServiceStatus::Active => pb::ExpressGatewayServiceStatusCode::Active,
        ServiceStatus::Draining => pb::ExpressGatewayServiceStatusCode::Draining,
        ServiceStatus::Inactive => pb::ExpressGatewayServiceStatusCode::Inactive,
    };
    Ok(pb::EcsExpressGatewayService {
        cluster: Some(key.cluster.to_string()),
        service_name: Some(key.name.to_string()),
        service_arn: Some(view.scope().service(key)),
        infrastructure_role_arn: Some(express.infrastructure_role_arn.clone()),
        status: Some(pb::ExpressGatewayServiceStatus {
            status_code: Some(status.into()),
            status_reason: None,
        }),
        current_deployment: current,
        active_configurations: service
            .deployments
            .iter()
            .filter_map(|deployment| configuration(service, deployment.id, view))
            .collect(),
        tags: service.spec.tags.clone(),
        created_at: Some(service.created_at.to_message()),
        updated_at: Some(express.updated_at.to_message()),
    })
}

/// Renders an Express service with the target configuration of its latest deployment, for the response to an update.
pub fn updated(key: &ServiceKey, view: &State) -> Result<pb::UpdatedExpressGatewayService, ApiError> {
    let shown = render_service(key, view)?;
    Ok(pb::UpdatedExpressGatewayService {
        service_arn: shown.service_arn,
        cluster: shown.cluster,
        service_name: shown.service_name,
        status: shown.status,
        target_configuration: shown.active_configurations.into_iter().next(),
        created_at: shown.created_at,
        updated_at: shown.updated_at,
    })
}

fn configuration(
    service: &Service,
    id: DeploymentId,
    view: &State,
) -> Option<pb::ExpressGatewayServiceConfiguration> {
    let revision: &ServiceRevision = service.records.revisions.get(&id)?;
    let definition = view.task_definition(&revision.task_definition)?;
    let tasks = TaskSettings::of(definition);
    let network = revision.spec.network_configuration.as_ref();
    let network = network.and_then(|network| network.awsvpc_configuration.as_ref());
    let routes = || {
        view.gateways()
            .routes_of(&service.key)
            .filter(|route| route.is_used_by(&revision.spec.load_balancers) && !route.connector.paths_only())
    };
    let ingress = |route: &Route| pb::IngressPathSummary {
        access_type: view
            .gateways()
            .gateway(&route.gateway)
            .and_then(|gateway: &Gateway| gateway.spec.access_type),
        endpoint: Some(route.url.clone()),
    };
    Some(pb::ExpressGatewayServiceConfiguration {
        service_revision_arn: Some(view.scope().service_revision(&service.key, id)),
        execution_role_arn: tasks.execution_role_arn,
        task_role_arn: tasks.task_role_arn,
        task_definition_arn: Some(view.scope().task_definition(&revision.task_definition)),
        cpu: tasks.cpu,
        memory: tasks.memory,
        cpu_architecture: tasks.architecture,
        network_configuration: network.map(|network| pb::ExpressGatewayServiceNetworkConfiguration {
            security_groups: network.security_groups.clone(),
            subnets: network.subnets.clone(),
        }),
        health_check_path: routes().next().map(health_check_path),
        login: routes().find_map(|route| route.connector.login.clone()),
        primary_container: tasks.container,
        scaling_target: scaling::described(&service.key, view),
        ingress_paths: routes().map(ingress).collect(),
        created_at: Some(revision.created_at.to_message()),
    })
}

fn health_check_path(route: &Route) -> String {
    let check = route.connector.health_check.as_ref();
    check.map(|check| check.health_check_path().to_owned()).unwrap_or_default()
}
