//! Validates UpdateService. An omitted field keeps its value, an empty list clears it, and only some fields start a
//! deployment.

use std::collections::BTreeMap;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::{fargate, name};
use berth_state::state::State;
use berth_state::volume::view::writers::Writer;
use berth_types::core::enums;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ServiceKey;
use berth_types::core::wire::Wire;
use berth_types::ecs::capacity_provider::is_custom;
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::command::{NewDeployment, ServiceUpdate};
use berth_types::ecs::gateway::Route;
use berth_types::ecs::placement::{PlacementRules, parse};
use berth_types::ecs::service::rollout::NewRecord;
use berth_types::ecs::service::task_set::Controller;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task_definition::TaskDefinition;

use super::create::{desired_count, restart_policy};
use super::unsupported::Extras;
use super::{connect, daemon, deployment, load_balancer, rebalancing, registry, strategy};
use crate::draft::Draft;
use crate::ecs::capacity_provider::strategy::with_defaults;
use crate::ecs::gateway::{login, route};
use crate::ecs::launch::{self, Launch};
use crate::volume::writers;
use crate::{Accepted, Admission};

/// Validates UpdateService. A deployment starts if `forceNewDeployment` or `platformVersion` is set, or if the task
/// definition, network configuration, volumes, `atMostOne`, capacity provider strategy, load balancers, service
/// registries, monitoring or Service Connect configuration change.
pub fn update(
    request: &pb::UpdateServiceRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<ServiceKey> {
    let service = super::find(request.cluster.as_deref(), request.service.as_deref(), view)?;
    if request.expected_generation.is_some_and(|seen| u64::try_from(seen) != Ok(service.generation)) {
        let message = format!("Service {} has changed since it was read. Try again.", service.key.name);
        return Err(ApiError::new(Exception::Conflict, message));
    }
    if service.uses_codedeploy() {
        reject_deployment_fields(request, "CODE_DEPLOY", "Use AWS CodeDeploy to trigger a new deployment.")?;
    }
    deploy(request, view, admission)
}

/// Validates UpdateService like [`update`], but also allows deployments of services that CodeDeploy controls.
pub(crate) fn deploy(
    request: &pb::UpdateServiceRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<ServiceKey> {
    let service = super::find(request.cluster.as_deref(), request.service.as_deref(), view)?;
    if service.status != ServiceStatus::Active {
        return Err(ApiError::service_not_active());
    }
    extras(request).check()?;
    if service.controller == Controller::External {
        reject_deployment_fields(request, "EXTERNAL", TASK_SETS)?;
    }
    let parsed = request.deployment_configuration.as_ref();
    let parsed = parsed
        .map(|given| deployment::parse(Some(given), Some(service), service.bounds, view))
        .transpose()?;
    parsed.iter().try_for_each(|parsed| parsed.check_controller(service.controller))?;
    let current = view.task_definition(&service.task_definition);
    let definition = match request.task_definition.as_deref().filter(|text| !text.is_empty()) {
        Some(reference) => Some(name::usable_task_definition(Some(reference), view)?),
        None => current,
    };
    let mut spec = spec(request, service, parsed.as_ref())?;
    let mut draft = Draft::new(view, admission);
    let own = definition.map(AsRef::as_ref);
    spec.load_balancers =
        updated_balancers(request, service, (spec.load_balancers, own), &mut draft, admission)?;
    let view = &draft.view().clone();
    // Revalidate Service Connect even if it is unchanged, because a new task definition must still have the ports that
    // Service Connect uses.
    let connected = request.service_connect_configuration.as_ref();
    let connected = connected.or(spec.service_connect_configuration.as_ref()).cloned();
    let for_whom = (&service.key, definition.map(AsRef::as_ref));
    let connected = connect::check(connected.as_ref(), for_whom, view, admission)?;
    spec.service_connect_configuration = connected.configuration;
    if service.is_daemon() {
        let bounds = parsed.as_ref().map_or(service.bounds, |parsed| parsed.bounds);
        daemon::check(request.desired_count, &spec.placement_strategy, bounds)?;
        daemon::check_strategy(&spec.capacity_provider_strategy)?;
    }
    let count = request.desired_count.map_or(Ok(service.desired_count), desired_count)?;
    if spec.volume_configurations != service.spec.volume_configurations {
        crate::volume::launch::check_configurations(&spec.volume_configurations, admission)?;
    }
    crate::volume::launch::check_service(
        &spec,
        parsed.as_ref().map_or(&service.settings, |it| &it.settings),
        count,
        own,
    )?;
    let starts = starts_deployment(request, service, &spec, definition.map(AsRef::as_ref));
    if let Some(definition) = definition.filter(|_| starts) {
        let cluster = name::active_cluster(Some(service.key.cluster.as_str()), view)?;
        check_launch(&mut spec, definition, cluster, view)?;
        load_balancer::check_service(
            &spec.load_balancers,
            spec.service_connect_configuration.as_ref(),
            Some(definition),
            view,
        )?;
        registry::check(&spec.service_registries, definition, view)?;
        crate::volume::replacement::check(service, definition, &request.replace_volumes, view)?;
        let at_most_one = parsed.as_ref().map_or(&service.settings, |it| &it.settings).at_most_one;
        if request.fellow_writers.is_none() {
            let writer = Writer { service, spec: &spec, definition: own, at_most_one };
            spec = writers::assume(writer, view, admission).unwrap_or(spec);
        }
        writers::check(Writer { service, spec: &spec, definition: own, at_most_one }, view)?;
    }
    if starts || parsed.is_some() {
        let settings = parsed.as_ref().map_or(&service.settings, |parsed| &parsed.settings);
        if settings.shifting.is_some() && spec.load_balancers == service.spec.load_balancers {
            service.restore_pairs(&mut spec.load_balancers);
        }
        strategy::check(&spec, settings, view)?;
    }
    let new_task_definition =
        definition.map_or(&service.task_definition, |definition| &definition.key).clone();
    let key = service.key.clone();
    let rules = rules(&key, &spec, view)?;
    let bounds = parsed.as_ref().map(|parsed| parsed.bounds).filter(|bounds| *bounds != service.bounds);
    if rebalancing::parse_setting(request.availability_zone_rebalancing)?
        == Some(pb::AvailabilityZoneRebalancing::Enabled)
    {
        let bounds = bounds.unwrap_or(service.bounds);
        rebalancing::check(&Service { bounds, placement: rules.clone(), ..(**service).clone() })?;
    }
    let command = ServiceUpdate {
        key: key.clone(),
        generation: service.generation,
        desired_count: request.desired_count.map(desired_count).transpose()?,
        bounds,
        placement: (rules != service.placement).then_some(rules),
        spec: (spec != *service.spec).then(|| Wire::new(spec)),
        deployment: starts.then(|| NewDeployment {
            id: admission.ids.deployment(),
            task_definition: new_task_definition,
            record: Some(NewRecord { id: admission.ids.service_deployment(), images: BTreeMap::new() }),
        }),
        settings: parsed.map(|parsed| parsed.settings).filter(|settings| *settings != service.settings),
    };
    let command = connect::atomic_command(connected.names, Command::UpdateService(Box::new(command)));
    super::lifetime::finish(
        key,
        (request.idle_seconds, request.expires_in_seconds),
        (draft, command),
        admission,
    )
}

/// Returns a service's placement rules. Express services are the only Fargate services that may have a strategy.
fn rules(key: &ServiceKey, spec: &pb::Service, view: &State) -> Result<PlacementRules, ApiError> {
    let (is_fargate, network) = (fargate::is_fargate_service(spec), spec.network_configuration.as_ref());
    let with = |strategy| launch::rules(is_fargate, &spec.placement_constraints, strategy, network);
    if view.gateways().express(key).is_none() {
        return with(&spec.placement_strategy);
    }
    Ok(PlacementRules { strategy: parse::rules(&[], &spec.placement_strategy)?.strategy, ..with(&[])? })
}

/// Returns the service's load balancers after an update, including those of its gateway routes. A new deployment
/// resolves the gateway connectors again, because the cluster's gateways or the port may have changed.
fn updated_balancers(
    request: &pb::UpdateServiceRequest,
    service: &Service,
    (balancers, definition): (Vec<pb::LoadBalancer>, Option<&TaskDefinition>),
    draft: &mut Draft,
    admission: &mut Admission,
) -> Result<Vec<pb::LoadBalancer>, ApiError> {
    let key = &service.key;
    let routes = draft.view().gateways().routes_of(key).filter(|route| route.is_in_use(service));
    let known: Vec<Route> = routes.cloned().collect();
    let given = request.gateway_connectors.as_ref().map(|list| list.items.clone());
    if known.is_empty() && given.as_ref().is_none_or(Vec::is_empty) {
        return Ok(balancers);
    }
    let own = draft.view().user_balancers(key, &balancers);
    let is_left = draft.view().gateways_of(&key.cluster).next().is_none();
    let is_deployed = request.force_new_deployment() || request.task_definition.is_some();
    if is_deployed && is_left && given.is_none() {
        // The cluster has been disassociated from its gateways, so drop the service's gateway routes. They last only
        // until the service's next deployment, which this update starts.
        return Ok(own);
    }
    let connectors = given.or_else(|| {
        is_deployed.then(|| draft.view().gateways().connectors(key, &service.spec.load_balancers))
    });
    let Some(connectors) = connectors else {
        let made = known.iter().map(|route| route.balancer.to_owned_message());
        let all: Vec<_> = own.into_iter().chain(made).collect();
        login::check_balancers(key, &all, draft.view())?;
        return Ok(all);
    };
    let definition =
        definition.filter(|_| service.controller == Controller::Ecs && !service.uses_codedeploy());
    let definition = definition.ok_or_else(|| {
        ApiError::invalid("gatewayConnectors are only supported with the ECS deployment controller.")
    })?;
    let made = route::connect(&connectors, (key, definition), draft, admission)?;
    let all: Vec<_> = own.into_iter().chain(made).collect();
    login::check_balancers(key, &all, draft.view())?;
    Ok(all)
}

fn extras(request: &pb::UpdateServiceRequest) -> Extras<'_> {
    fn items<L, T>(list: Option<&L>, items: impl Fn(&L) -> &[T]) -> &[T] {
        list.map_or(&[], items)
    }
    Extras {
        scheduling: None,
        controller: request.deployment_controller.as_ref(),
        lattice: items(request.vpc_lattice_configurations.as_ref(), |list| &list.items),
        grace_period_seconds: request.health_check_grace_period_seconds,
    }
}

/// Returns the service fields that responses echo, with the update applied.
fn spec(
    request: &pb::UpdateServiceRequest,
    service: &Service,
    parsed: Option<&deployment::ParsedConfiguration>,
) -> Result<pb::Service, ApiError> {
    let mut spec = service.spec.to_owned_message();
    crate::ecs::priority::update_tags(request, &mut spec.tags)?;
    writers::declare(request.fellow_writers.as_ref(), &mut spec)?;
    if let Some(list) = &request.placement_constraints {
        spec.placement_constraints.clone_from(&list.items);
    }
    if let Some(list) = &request.volume_configurations {
        spec.volume_configurations.clone_from(&list.items);
    }
    if let Some(list) = &request.placement_strategy {
        spec.placement_strategy.clone_from(&list.items);
    }
    if request.network_configuration.is_some() {
        // An empty `networkConfiguration` clears the stored one, to allow a change to another network mode.
        let given = request.network_configuration.as_ref().filter(|it| it.awsvpc_configuration.is_some());
        spec.network_configuration = launch::echo(given);
    }
    if let Some(list) = &request.load_balancers {
        spec.load_balancers.clone_from(&list.items);
    }
    if let Some(list) = &request.service_registries {
        spec.service_registries.clone_from(&list.items);
    }
    if let Some(version) = request.platform_version.as_ref().filter(|version| !version.is_empty()) {
        spec.platform_version = Some(version.clone());
    }
    if let Some(list) = &request.capacity_provider_strategy {
        // If the capacity provider strategy is cleared, the service falls back to the equivalent launch type, FARGATE
        // or EC2.
        spec.launch_type = match (list.items.is_empty(), fargate::is_fargate_service(&spec)) {
            (true, true) => Some(pb::LaunchType::Fargate.into()),
            (true, false) => spec.launch_type.or(Some(pb::LaunchType::Ec2 as i32)),
            (false, _) => None,
        };
        spec.capacity_provider_strategy = with_defaults(&list.items);
        if is_custom(&list.items) {
            // The previous Fargate platform version does not apply to user-created capacity providers.
            spec.platform_version = request.platform_version.clone().filter(|version| !version.is_empty());
        }
    }
    if let Some(propagate) = enums::member::<pb::PropagateTags>("propagateTags", request.propagate_tags)? {
        spec.propagate_tags = Some(propagate.into());
    }
    if let Some(setting) = rebalancing::parse_setting(request.availability_zone_rebalancing)? {
        spec.availability_zone_rebalancing = Some(setting.into());
    }
    if request.restart_policy.is_some() {
        let is_supported = !service.is_daemon() && service.controller == Controller::Ecs;
        spec.restart_policy = restart_policy(request.restart_policy, is_supported)?;
    }
    if request.monitoring.is_some() {
        spec.monitoring = super::monitoring::parse(request.monitoring.as_ref())?;
    }
    if request.enable_ecs_managed_tags.is_some() {
        spec.enable_ecs_managed_tags = request.enable_ecs_managed_tags;
    }
    if request.enable_execute_command.is_some() {
        spec.enable_execute_command = request.enable_execute_command;
    }
    if request.health_check_grace_period_seconds.is_some() {
        spec.health_check_grace_period_seconds = request.health_check_grace_period_seconds;
    }
    if let Some(parsed) = parsed {
        spec.deployment_configuration = Some(parsed.echo.clone());
    }
    Ok(spec)
}

const TASK_SETS: &str = "Use task sets instead.";

/// Rejects changes that need a deployment, for a service whose deployments are controlled by CodeDeploy or through task
/// sets.
fn reject_deployment_fields(
    request: &pb::UpdateServiceRequest,
    by: &str,
    instead: &str,
) -> Result<(), ApiError> {
    let given = [
        (request.task_definition.as_deref().is_some_and(|text| !text.is_empty()), "task definition"),
        (request.network_configuration.is_some(), "network configuration"),
        (request.load_balancers.is_some(), "load balancers"),
        (request.service_registries.is_some(), "service registries"),
        (request.platform_version.is_some(), "platform version"),
        (request.force_new_deployment(), "deployment"),
    ];
    match given.into_iter().find(|(is_given, _)| *is_given) {
        None => Ok(()),
        Some((_, what)) => Err(wrong_controller(what, by, instead)),
    }
}

fn wrong_controller(what: &str, by: &str, instead: &str) -> ApiError {
    ApiError::invalid(format!(
        "Unable to update {what} on services with a {by} deployment controller. {instead}"
    ))
}

fn starts_deployment(
    request: &pb::UpdateServiceRequest,
    service: &Service,
    spec: &pb::Service,
    definition: Option<&TaskDefinition>,
) -> bool {
    if service.controller == Controller::External {
        return false;
    }
    request.force_new_deployment()
        || definition.is_some_and(|definition| definition.key != service.task_definition)
        || spec.network_configuration != service.spec.network_configuration
        || spec.volume_configurations != service.spec.volume_configurations
        // `atMostOne` takes effect only when a task starts, so changing it needs new tasks.
        || spec.deployment_configuration.as_ref().is_some_and(|it| it.at_most_one() != service.settings.at_most_one)
        || spec.capacity_provider_strategy != service.spec.capacity_provider_strategy
        // Only revisions show `monitoring`, so a change needs a new one.
        || (spec.monitoring != service.spec.monitoring && !service.uses_codedeploy())
        || spec.load_balancers != service.spec.load_balancers
        || spec.service_registries != service.spec.service_registries
        || spec.service_connect_configuration != service.spec.service_connect_configuration
        || request.platform_version.as_deref().is_some_and(|version| !version.is_empty())
}

/// Validates the launch settings of the new deployment, and fills in the defaults of its platform version and capacity
/// provider strategy.
fn check_launch(
    spec: &mut pb::Service,
    definition: &TaskDefinition,
    cluster: &Cluster,
    view: &State,
) -> Result<(), ApiError> {
    let launch = Launch {
        launch_type: spec.launch_type,
        strategy: &spec.capacity_provider_strategy,
        cluster,
        platform_version: spec.platform_version.as_deref(),
        network: spec.network_configuration.as_ref(),
    };
    let launched = launch.check(definition, view)?;
    spec.platform_family = launched.is_fargate().then(|| fargate::FAMILY.to_owned());
    spec.platform_version = launched.platform_version;
    spec.capacity_provider_strategy = launched.strategy;
    Ok(())
}
