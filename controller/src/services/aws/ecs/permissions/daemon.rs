//! The IAM permissions that the operations on managed daemons require. They mirror those on services and task
//! definitions.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::daemon;
use berth_state::ecs::view::name::{self, DefinitionReference};
use berth_state::state::State;
use berth_types::core::id::ServiceKey;
use berth_validation::ecs::daemon::definition::as_task_definition;

use super::{create, providers, raise_priority, task};
use crate::api::authorization::{Needs, Operations, Resource, Workload, declare, resources};

pub(super) fn declare(operations: &mut Operations) {
    operations.any_resource(&["ListDaemonTaskDefinitions"]);
    declare!(operations, RegisterDaemonTaskDefinitionRequest, |request, needs| {
        create(any_revision(request.family(), needs.view), &request.tags, needs);
        task::register(&as_task_definition(request), needs);
    });
    declare!(
        operations,
        DescribeDaemonTaskDefinitionRequest | DeleteDaemonTaskDefinitionRequest,
        |request, needs| needs.on(definition(request.daemon_task_definition(), needs.view))
    );
    declare!(operations, CreateDaemonRequest, |request, needs| {
        let cluster = name::cluster(request.cluster_arn.as_deref(), needs.view).ok();
        let key = cluster.and_then(|cluster| daemon::key_of(cluster.as_str(), request.daemon_name()));
        needs.in_cluster(request.cluster_arn());
        create(key.as_ref().map(|key| daemon_of(key, needs.view)).unwrap_or_default(), &request.tags, needs);
        raise_priority(&request.tags, key.as_ref(), needs);
        run(request.daemon_task_definition_arn(), &request.capacity_provider_arns, needs);
        needs.key("ecs:enable-execute-command", request.enable_execute_command());
        needs.key("ecs:enable-ecs-managed-tags", request.enable_ecs_managed_tags());
        needs.optional_key(
            "ecs:propagate-tags",
            request.propagate_tags.map(|_| request.propagate_tags().aws_name()),
        );
    });
    // Omitted fields revert to their defaults, so the condition keys are the same as for a new daemon.
    declare!(operations, UpdateDaemonRequest, |request, needs| {
        existing(request.daemon_arn(), needs);
        run(request.daemon_task_definition_arn(), &request.capacity_provider_arns, needs);
        needs.key("ecs:enable-execute-command", request.enable_execute_command());
        needs.key("ecs:enable-ecs-managed-tags", request.enable_ecs_managed_tags());
        needs.optional_key(
            "ecs:propagate-tags",
            request.propagate_tags.map(|_| request.propagate_tags().aws_name()),
        );
    });
    declare!(
        operations,
        DescribeDaemonRequest | DeleteDaemonRequest | ListDaemonDeploymentsRequest,
        |request, needs| existing(request.daemon_arn(), needs)
    );
    declare!(operations, ListDaemonsRequest, |request, needs| needs.in_cluster(request.cluster_arn()));
    declare!(operations, DescribeDaemonDeploymentsRequest, |request, needs| {
        parts("daemon-deployment", &request.daemon_deployment_arns, needs);
    });
    declare!(operations, DescribeDaemonRevisionsRequest, |request, needs| {
        parts("daemon-revision", &request.daemon_revision_arns, needs);
    });
}

/// Returns the IAM resource of the daemon with this ARN.
pub(super) fn by_arn(arn: &str, view: &State) -> Resource {
    daemon::key(arn, view).map(|key| daemon_of(&key, view)).unwrap_or_default()
}

/// Returns the IAM resource of the daemon task definition given as `family`, `family:revision` or an ARN.
pub(super) fn definition(reference: &str, view: &State) -> Resource {
    let Ok(reference) = daemon::definition_reference(reference, view) else { return Resource::any() };
    match (daemon::definition(&reference, view), &reference) {
        (Some(found), _) => resources::definition_of(found, view),
        (None, DefinitionReference::Exactly(key)) => Resource::new(view.scope().task_definition(key)),
        (None, DefinitionReference::Latest(family)) => {
            any_revision(family.daemon().unwrap_or_default(), view)
        }
    }
}

fn daemon_of(key: &ServiceKey, view: &State) -> Resource {
    resources::service_of(key, view).key("ecs:daemon", view.scope().service(key))
}

fn any_revision(family: &str, view: &State) -> Resource {
    Resource::new(resources::arn("ecs", format_args!("daemon-task-definition/{family}:*"), view))
}

fn existing(arn: &str, needs: &mut Needs<'_>) {
    if let Some(key) = daemon::key(arn, needs.view) {
        needs.in_cluster(key.cluster.as_str());
    }
    needs.on(by_arn(arn, needs.view));
}

/// Adds the permissions to run a daemon task definition on these capacity providers. Also sets the condition key
/// `ecs:task-definition`, so that a policy's restrictions on task definitions apply to daemons too.
fn run(reference: &str, capacity_providers: &[String], needs: &mut Needs<'_>) {
    let view = needs.view;
    let arn = definition(reference, view).arn;
    needs.key("ecs:daemon-task-definition", &arn);
    needs.key("ecs:task-definition", arn);
    needs.keys("ecs:capacity-provider", providers(capacity_providers.iter(), view));
    let reference = daemon::definition_reference(reference, view).ok();
    if let Some(found) = reference.and_then(|reference| daemon::definition(&reference, view)) {
        needs.run(Workload::of(&found.definition));
    }
}

/// Authorises the operation on daemon deployments or revisions. Each is checked together with its daemon.
fn parts(kind: &str, arns: &[String], needs: &mut Needs<'_>) {
    let view = needs.view;
    let both = |arn: &str| {
        let (key, id) = daemon::parse_child_arn(kind, arn, view)?;
        let path = format!("{kind}/{}/{}/{id}", key.cluster, key.name.daemon()?);
        Some((daemon_of(&key, view), resources::arn("ecs", path, view)))
    };
    needs.on_each(arns, |arn| both(arn).map(|(daemon, _)| daemon).unwrap_or_default());
    needs.on_each(arns, |arn| both(arn).map(|(daemon, own)| daemon.sub_resource(own)).unwrap_or_default());
}
