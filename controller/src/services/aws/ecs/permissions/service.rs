//! The IAM permissions that the operations on services, their deployments and their task sets require.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::id::ServiceKey;
use berth_types::ecs::limits::HOOKS;
use berth_types::ecs::priority;
use berth_types::ecs::service::ServiceStatus;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_validation::ecs::{express_gateway_service as express, service_deployment};

use super::{create, launch_keys, pairs, raise_priority};
use crate::api::authorization::{Needs, Operations, Resource, Workload, declare, resources};

pub(super) fn declare(operations: &mut Operations) {
    declare!(operations, CreateServiceRequest, |request, needs| {
        needs.in_cluster(request.cluster());
        create(
            resources::service(request.cluster(), request.service_name(), needs.view),
            &with_priority(&request.tags, request.priority),
            needs,
        );
        launch_keys(&request.capacity_provider_strategy, request.network_configuration.as_ref(), needs);
        connect_keys(request.service_connect_configuration.as_ref(), request.cluster(), needs);
        default_keys(request, needs);
        needs.key("ecs:enable-execute-command", request.enable_execute_command());
        needs.key("ecs:enable-ecs-managed-tags", request.enable_ecs_managed_tags());
        needs.key("ecs:enable-ebs-volumes", !request.volume_configurations.is_empty());
        needs.optional_key(
            "ecs:propagate-tags",
            request.propagate_tags.map(|_| request.propagate_tags().aws_name()),
        );
        needs.run_definition(request.task_definition(), None);
        let key = resources::service_key(request.cluster(), request.service_name(), needs.view);
        raise_priority(&with_priority(&request.tags, request.priority), key.as_ref(), needs);
        run_hooks(hooks(request.deployment_configuration.as_ref()), key.as_ref(), needs);
    });
    declare!(operations, UpdateServiceRequest, |request, needs| update(request, needs));
    declare!(
        operations,
        DeleteServiceRequest | ListServiceDeploymentsRequest | UpdateServicePrimaryTaskSetRequest,
        |request, needs| {
            needs.in_cluster(request.cluster());
            needs.on(resources::service(request.cluster(), request.service(), needs.view));
        }
    );
    declare!(operations, DescribeServicesRequest, |request, needs| {
        let view = needs.view;
        needs.in_cluster(request.cluster());
        needs.on_each(&request.services, |service| resources::service(request.cluster(), service, view));
    });
    declare!(operations, ListServicesRequest, |request, needs| needs.in_cluster(request.cluster()));
    declare!(operations, ListServicesByNamespaceRequest, |request, needs| {
        needs.key("ecs:namespace", namespace(request.namespace(), needs.view));
    });
    deployments(operations);
    task_sets(operations);
    express(operations);
}

/// Sets the condition keys of the settings that a new service has by default.
fn default_keys(request: &pb::CreateServiceRequest, needs: &mut Needs<'_>) {
    let is_daemon = request.scheduling_strategy() == pb::SchedulingStrategy::Daemon;
    if request.capacity_provider_strategy.is_empty() && request.launch_type.is_none() && !is_daemon {
        needs.default_provider_key(request.cluster(), request.task_definition());
    }
    needs.add_key(
        "ecs:enable-service-connect",
        request.service_connect_configuration.is_none().then_some(false),
    );
    needs.add_key("ecs:propagate-tags", request.propagate_tags.is_none().then_some("NONE"));
    needs.add_key("ecs:enable-vpc-lattice", [!request.vpc_lattice_configurations.is_empty()]);
}

fn update(request: &pb::UpdateServiceRequest, needs: &mut Needs<'_>) {
    let view = needs.view;
    needs.in_cluster(request.cluster());
    needs.on(resources::service(request.cluster(), request.service(), view));
    let strategy = request.capacity_provider_strategy.as_ref().map(|list| list.items.as_slice());
    launch_keys(strategy.unwrap_or_default(), request.network_configuration.as_ref(), needs);
    connect_keys(request.service_connect_configuration.as_ref(), request.cluster(), needs);
    let lattice = request.vpc_lattice_configurations.as_ref();
    needs.add_key("ecs:enable-vpc-lattice", lattice.map(|it| !it.items.is_empty()));
    needs.optional_key("ecs:enable-execute-command", request.enable_execute_command);
    needs.optional_key("ecs:enable-ecs-managed-tags", request.enable_ecs_managed_tags);
    needs.optional_key(
        "ecs:enable-ebs-volumes",
        request.volume_configurations.as_ref().map(|it| !it.items.is_empty()),
    );
    needs.optional_key(
        "ecs:propagate-tags",
        request.propagate_tags.map(|_| request.propagate_tags().aws_name()),
    );
    if request.expires_in_seconds() > 0 {
        needs.also("ecs:DeleteService", resources::service(request.cluster(), request.service(), view));
    }
    let key = resources::service_key(request.cluster(), request.service(), view);
    run_hooks(hooks(request.deployment_configuration.as_ref()), key.as_ref(), needs);
    set_priority(request.priority, key.as_ref(), needs);
    if opens_service(request) {
        needs.enter_service(key.as_ref());
    }
    if request.task_definition.is_none() {
        return;
    }
    needs.run_definition(request.task_definition(), None);
    // Prevent privilege escalation: a calling task whose role has no policy may scale another service, but must not
    // make that service run the caller's own code.
    if let Some(current) = key.and_then(|key| current(&key, view)) {
        needs.prevent_escalation(Workload::of(&current.definition));
    }
}

/// Adds the tag that the field `priority` sets, so that a policy about the tag also holds for the field.
fn with_priority(tags: &[pb::Tag], given: Option<i32>) -> Vec<pb::Tag> {
    let given = given.filter(|_| tags.iter().all(|tag| tag.key() != priority::TAG));
    let tag = given.map(|it| pb::Tag { key: Some(priority::TAG.to_owned()), value: Some(it.to_string()) });
    tags.iter().cloned().chain(tag).collect()
}

fn set_priority(given: Option<i32>, key: Option<&ServiceKey>, needs: &mut Needs<'_>) {
    if let Some(key) = key.filter(|_| given.is_some()) {
        needs.request_tags(pairs(&with_priority(&[], given)));
        needs.also("ecs:TagResource", resources::service_of(key, needs.view));
        raise_priority(&with_priority(&[], given), Some(key), needs);
    }
}

/// Returns whether an update can open a way into the service's tasks, or choose their hosts or volumes. Scaling and
/// restarting cannot.
fn opens_service(request: &pb::UpdateServiceRequest) -> bool {
    request.enable_execute_command()
        || !hooks(request.deployment_configuration.as_ref()).is_empty()
        || request.capacity_provider_strategy.is_some()
        || request.placement_constraints.is_some()
        || request.placement_strategy.is_some()
        || request.network_configuration.is_some()
        || request.load_balancers.is_some()
        || request.service_registries.is_some()
        || request.service_connect_configuration.is_some()
        || request.volume_configurations.is_some()
        || request.fellow_writers.is_some()
        || !request.replace_volumes.is_empty()
}

fn hooks(configuration: Option<&pb::DeploymentConfiguration>) -> &[pb::DeploymentLifecycleHook] {
    configuration.map_or(&[], |it| it.lifecycle_hooks.as_slice())
}

/// Requires the permissions to run the task of each new hook, which gives the caller's command that task's roles and
/// secrets.
fn run_hooks(given: &[pb::DeploymentLifecycleHook], key: Option<&ServiceKey>, needs: &mut Needs<'_>) {
    let (view, Some(key)) = (needs.view, key) else { return };
    let service = view.service(key).filter(|it| it.status == ServiceStatus::Active);
    let known = hooks(service.and_then(|it| it.spec.deployment_configuration.as_ref()));
    for hook in given.iter().take(HOOKS).filter(|hook| !known.contains(hook)) {
        let found = match hook.hook_target_arn() {
            "task-definition:target" => service.and_then(|it| view.task_definition(&it.task_definition)),
            reference => name::task_definition(reference, view).ok().flatten(),
        };
        if let Some(found) = found {
            let definition = view.scope().task_definition(&found.key);
            let service = resources::service_of(key, view).add_key("ecs:task-definition", Some(definition));
            needs.run_also(Workload::of(&found.definition), service);
        }
    }
}

/// Declares the permissions of deployment operations. Stopping a deployment needs no `iam:PassRole`, because it rolls
/// back to a revision that the service runs or last ran.
fn deployments(operations: &mut Operations) {
    declare!(operations, DescribeServiceDeploymentsRequest, |request, needs| {
        parts("service-deployment", &request.service_deployment_arns, needs);
    });
    declare!(operations, DescribeServiceRevisionsRequest, |request, needs| {
        parts("service-revision", &request.service_revision_arns, needs);
    });
    declare!(
        operations,
        StopServiceDeploymentRequest | ContinueServiceDeploymentRequest,
        |request, needs| {
            parts("service-deployment", &[request.service_deployment_arn().to_owned()], needs);
        }
    );
}

fn task_sets(operations: &mut Operations) {
    declare!(operations, CreateTaskSetRequest, |request, needs| {
        if request.capacity_provider_strategy.is_empty() && request.launch_type.is_none() {
            needs.default_provider_key(request.cluster(), request.task_definition());
        }
        create(task_set(request.cluster(), request.service(), needs), &request.tags, needs);
        launch_keys(&request.capacity_provider_strategy, request.network_configuration.as_ref(), needs);
        needs.run_definition(request.task_definition(), None);
    });
    declare!(
        operations,
        DescribeTaskSetsRequest | UpdateTaskSetRequest | DeleteTaskSetRequest,
        |request, needs| {
            let resource = task_set(request.cluster(), request.service(), needs);
            needs.on(resource);
        }
    );
}

fn express(operations: &mut Operations) {
    declare!(operations, CreateExpressGatewayServiceRequest, |request, needs| {
        let name = Some(request.service_name()).filter(|name| !name.is_empty()).unwrap_or("express-");
        needs.in_cluster(request.cluster());
        create(
            resources::service(request.cluster(), name, needs.view),
            &with_priority(&request.tags, request.priority),
            needs,
        );
        let key = resources::service_key(request.cluster(), name, needs.view);
        raise_priority(&with_priority(&request.tags, request.priority), key.as_ref(), needs);
        needs.network_keys(Some(&express::network(request.network_configuration.as_ref(), needs.view)));
        run_hooks(&request.lifecycle_hooks, key.as_ref(), needs);
        if let Some(reference) = &request.task_definition_arn {
            return needs.run_definition(reference, None);
        }
        let own = pb::TaskDefinition {
            task_role_arn: request.task_role_arn.clone(),
            execution_role_arn: request.execution_role_arn.clone(),
            container_definitions: request.primary_container.iter().map(container).collect(),
            cpu: request.cpu.clone().or_else(|| Some(express::CPU.to_owned())),
            memory: request.memory.clone().or_else(|| Some(express::MEMORY_MIB.to_owned())),
            volumes: request.storage.clone().unwrap_or_default().volumes,
            ..pb::TaskDefinition::default()
        };
        register(key.as_ref(), &own, needs);
    });
    declare!(operations, UpdateExpressGatewayServiceRequest, |request, needs| {
        let (view, key) = (needs.view, express_service(request.service_arn(), needs));
        needs.enter_service(key.as_ref());
        if let Some(key) = key.as_ref().filter(|_| request.expires_in_seconds() > 0) {
            needs.also("ecs:DeleteExpressGatewayService", resources::service_of(key, view));
        }
        set_priority(request.priority, key.as_ref(), needs);
        if let Some(given) = &request.network_configuration {
            needs.network_keys(Some(&express::network(Some(given), view)));
        }
        if let Some(hooks) = &request.lifecycle_hooks {
            run_hooks(&hooks.items, key.as_ref(), needs);
        }
        if let Some(reference) = &request.task_definition_arn {
            return needs.run_definition(reference, None);
        }
        let Some(current) = key.as_ref().and_then(|key| current(key, view)) else { return };
        let mut own = current.definition.to_owned_message();
        own.cpu = request.cpu.clone().or(own.cpu);
        own.memory = request.memory.clone().or(own.memory);
        own.task_role_arn = request.task_role_arn.clone().or(own.task_role_arn);
        own.execution_role_arn = request.execution_role_arn.clone().or(own.execution_role_arn);
        if let Some(storage) = &request.storage {
            own.volumes.clone_from(&storage.volumes);
        }
        if let Some(primary) = &request.primary_container {
            own.container_definitions = vec![container(primary)];
        }
        register(key.as_ref(), &own, needs);
    });
    declare!(
        operations,
        DescribeExpressGatewayServiceRequest | DeleteExpressGatewayServiceRequest,
        |request, needs| {
            express_service(request.service_arn(), needs);
        }
    );
}

/// Requires `ecs:RegisterTaskDefinition` too: an Express service registers a task definition, in a family that another
/// service may use.
fn register(service: Option<&ServiceKey>, definition: &pb::TaskDefinition, needs: &mut Needs<'_>) {
    if let Some(ServiceKey { cluster, name }) = service {
        needs.also(
            "ecs:RegisterTaskDefinition",
            resources::any_revision(&format!("{cluster}-{name}"), needs.view),
        );
    }
    needs.run(Workload::of(definition));
}

fn container(primary: &pb::ExpressGatewayContainer) -> pb::ContainerDefinition {
    let credentials = primary.repository_credentials.as_ref().map(|it| it.credentials_parameter.clone());
    pb::ContainerDefinition {
        secrets: primary.secrets.clone(),
        repository_credentials: credentials
            .map(|credentials_parameter| pb::RepositoryCredentials { credentials_parameter }),
        ..pb::ContainerDefinition::default()
    }
}

/// Authorises the operation on the Express service with this ARN, and returns the service's key.
fn express_service(arn: &str, needs: &mut Needs<'_>) -> Option<ServiceKey> {
    let cluster = arn.rsplit('/').nth(1)?;
    let key = resources::service_key(cluster, arn, needs.view)?;
    needs.in_cluster(cluster);
    needs.on(resources::service_of(&key, needs.view));
    Some(key)
}

/// Authorises the operation on service deployments or revisions. Each is checked together with its service.
fn parts(kind: &str, arns: &[String], needs: &mut Needs<'_>) {
    let view = needs.view;
    let service = |arn: &str| {
        let (key, id) = service_deployment::split_arn(kind, arn, view).ok()?;
        let own = resources::arn("ecs", format_args!("{kind}/{}/{}/{id}", key.cluster, key.name), view);
        Some((resources::service_of(&key, view), own))
    };
    needs.on_each(arns, |arn| service(arn).map(|(service, _)| service).unwrap_or_default());
    needs.on_each(arns, |arn| {
        service(arn).map(|(service, own)| service.sub_resource(own)).unwrap_or_default()
    });
}

/// Returns the IAM resource that stands for any task set of a service.
fn task_set(cluster: &str, service: &str, needs: &mut Needs<'_>) -> Resource {
    let view = needs.view;
    needs.in_cluster(cluster);
    let Some(key) = resources::service_key(cluster, service, view) else { return Resource::any() };
    let arn = resources::arn("ecs", format_args!("task-set/{}/{}/*", key.cluster, key.name), view);
    resources::service_of(&key, view).sub_resource(arn)
}

fn current<'a>(key: &ServiceKey, view: &'a State) -> Option<&'a TaskDefinition> {
    view.task_definition(&view.service(key)?.task_definition).map(AsRef::as_ref)
}

fn connect_keys(connect: Option<&pb::ServiceConnectConfiguration>, cluster: &str, needs: &mut Needs<'_>) {
    let Some(connect) = connect else { return };
    needs.key("ecs:enable-service-connect", connect.enabled());
    needs.optional_key("ecs:namespace", connect.namespace.as_deref().map(|it| namespace(it, needs.view)));
    if connect.enabled() && connect.namespace().is_empty() {
        let view = needs.view;
        let cluster = name::active_cluster(Some(cluster), view).ok();
        let defaults = cluster.and_then(|cluster| cluster.spec.service_connect_defaults.as_ref());
        needs.add_key("ecs:namespace", defaults.map(|it| namespace(it.namespace(), view)));
    }
}

/// The ARN of a namespace that is given by name or ARN.
fn namespace(reference: &str, view: &State) -> String {
    let found = view.discovery().namespaces().find(|namespace| namespace.name == reference);
    found.map_or_else(|| reference.to_owned(), |namespace| namespace.arn(view.scope()))
}
