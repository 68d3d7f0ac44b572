//! The IAM permissions that the operations on tasks and task definitions require.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::name;
use berth_validation::ecs::execute_command;

use super::{create, launch_keys, tag_new};
use crate::api::authorization::{Needs, Operations, Resource, Workload, declare, resources};

pub(super) fn declare(operations: &mut Operations) {
    definitions(operations);
    declare!(operations, RunTaskRequest, |request, needs| {
        if request.capacity_provider_strategy.is_empty() && request.launch_type.is_none() {
            needs.default_provider_key(request.cluster(), request.task_definition());
        }
        launch_keys(&request.capacity_provider_strategy, request.network_configuration.as_ref(), needs);
        needs.key("ecs:enable-execute-command", request.enable_execute_command());
        needs.key("ecs:enable-ebs-volumes", !request.volume_configurations.is_empty());
        run(request.cluster(), request.task_definition(), request.overrides.as_ref(), &request.tags, needs);
    });
    declare!(operations, StartTaskRequest, |request, needs| {
        let view = needs.view;
        let instances = request.container_instances.iter();
        needs.keys(
            "ecs:container-instances",
            instances.map(|one| resources::instance(request.cluster(), one, view).arn),
        );
        launch_keys(&[], request.network_configuration.as_ref(), needs);
        needs.key("ecs:enable-execute-command", request.enable_execute_command());
        needs.key("ecs:enable-ebs-volumes", !request.volume_configurations.is_empty());
        run(request.cluster(), request.task_definition(), request.overrides.as_ref(), &request.tags, needs);
    });
    declare!(operations, StopTaskRequest, |request, needs| {
        needs.in_cluster(request.cluster());
        needs.on(resources::task(request.cluster(), request.task(), needs.view));
    });
    declare!(
        operations,
        DescribeTasksRequest | GetTaskProtectionRequest | UpdateTaskProtectionRequest,
        |request, needs| {
            let view = needs.view;
            needs.in_cluster(request.cluster());
            needs.on_each(&request.tasks, |task| resources::task(request.cluster(), task, view));
        }
    );
    declare!(operations, ListTasksRequest, |request, needs| {
        needs.in_cluster(request.cluster());
        needs.on(match request.container_instance() {
            "" => all_in("container-instance", request.cluster(), needs),
            instance => resources::instance(request.cluster(), instance, needs.view),
        });
    });
    declare!(operations, ExecuteCommandRequest, |request, needs| {
        let task = resources::task(request.cluster(), request.task(), needs.view);
        let container =
            execute_command::container(request.cluster(), request.task(), request.container(), needs.view);
        needs.in_cluster(request.cluster());
        needs.enter_task(request.cluster(), request.task());
        needs.key("ecs:task", &task.arn);
        needs.optional_key("ecs:container-name", container);
        needs.on(task.clone());
        needs.on(task.sub_resource(resources::cluster(request.cluster(), needs.view).arn));
    });
}

fn definitions(operations: &mut Operations) {
    operations.any_resource(&["ListTaskDefinitions", "ListTaskDefinitionFamilies"]);
    declare!(operations, RegisterTaskDefinitionRequest, |request, needs| {
        create(resources::any_revision(request.family(), needs.view), &request.tags, needs);
        needs.keys("ecs:compute-compatibility", request.requires_compatibilities().map(|it| it.aws_name()));
        register(request, needs);
    });
    // On AWS these two operations have no IAM resource. Berth gives them one, so that a policy can restrict a team to
    // its own task definition families. A policy with the resource `*` still matches.
    declare!(
        operations,
        DescribeTaskDefinitionRequest | DeregisterTaskDefinitionRequest,
        |request, needs| {
            needs.on(resources::definition(request.task_definition(), needs.view));
        }
    );
    declare!(operations, DeleteTaskDefinitionsRequest, |request, needs| {
        let view = needs.view;
        needs.on_each(&request.task_definitions, |one| resources::definition(one, view));
    });
}

/// Adds the permissions to run the task definition that a request registers.
pub(super) fn register(request: &pb::RegisterTaskDefinitionRequest, needs: &mut Needs<'_>) {
    needs.run(Workload::of(&pb::TaskDefinition {
        task_role_arn: request.task_role_arn.clone(),
        execution_role_arn: request.execution_role_arn.clone(),
        network_mode: request.network_mode,
        pid_mode: request.pid_mode,
        ipc_mode: request.ipc_mode,
        container_definitions: request.container_definitions.clone(),
        volumes: request.volumes.clone(),
        cpu: request.cpu.clone(),
        memory: request.memory.clone(),
        ..pb::TaskDefinition::default()
    }));
}

fn run(
    cluster: &str,
    definition: &str,
    overrides: Option<&pb::TaskOverride>,
    tags: &[pb::Tag],
    needs: &mut Needs<'_>,
) {
    needs.in_cluster(cluster);
    needs.on(resources::definition(definition, needs.view));
    tag_new(all_in("task", cluster, needs), tags, needs);
    needs.run_definition(definition, overrides);
}

/// Returns the IAM resource that stands for any resource of type `kind` in a cluster.
fn all_in(kind: &str, cluster: &str, needs: &Needs<'_>) -> Resource {
    let arn = |cluster| Resource::new(resources::arn("ecs", format_args!("{kind}/{cluster}/*"), needs.view));
    name::cluster(Some(cluster), needs.view).map(arn).unwrap_or_default()
}
