//! The IAM permissions that each CodeDeploy operation requires.

use berth_proto::codedeploy::v1 as pb;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::ecs::limits::HOOKS;
use berth_validation::codedeploy::{self as validate, deployment};

use crate::api::authorization::{Needs, Operations, Resource, Workload, declare, resources};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("codedeploy");
    operations.any_resource(&["ListApplications", "ListDeploymentConfigs"]);
    declare!(
        operations,
        CreateDeploymentConfigRequest | GetDeploymentConfigRequest | DeleteDeploymentConfigRequest,
        |request, needs| {
            let name = request.deployment_config_name();
            needs.on(Resource::new(needs.view.scope().codedeploy(&format!("deploymentconfig:{name}"))));
        }
    );
    declare!(operations, UpdateApplicationRequest, |request, needs| {
        let view = needs.view;
        needs.on(application(request.application_name(), view));
        if let Some(name) = &request.new_application_name {
            needs.on(application(name, view));
        }
    });
    batches(operations);
    declare!(operations, CreateApplicationRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(application(request.application_name(), needs.view));
    });
    declare!(
        operations,
        GetApplicationRequest
            | DeleteApplicationRequest
            | ListDeploymentGroupsRequest
            | GetApplicationRevisionRequest
            | BatchGetApplicationRevisionsRequest
            | ListApplicationRevisionsRequest,
        |request, needs| {
            needs.on(application(request.application_name(), needs.view));
        }
    );
    groups(operations);
    deployments(operations);
    declare!(operations, TagResourceRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    declare!(operations, UntagResourceRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    declare!(operations, ListTagsForResourceRequest, |request, needs| {
        needs.on(tagged(request.resource_arn(), needs.view));
    });
}

fn groups(operations: &mut Operations) {
    declare!(operations, CreateDeploymentGroupRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(group(request.application_name(), request.deployment_group_name(), needs.view));
        controls(&request.ecs_services, needs);
    });
    declare!(operations, UpdateDeploymentGroupRequest, |request, needs| {
        let of = request.application_name();
        needs.on(group(of, request.current_deployment_group_name(), needs.view));
        if let Some(name) = request.new_deployment_group_name.as_deref().filter(|name| !name.is_empty()) {
            needs.on(group(of, name, needs.view));
        }
        controls(&request.ecs_services, needs);
    });
    declare!(operations, GetDeploymentGroupRequest | DeleteDeploymentGroupRequest, |request, needs| {
        needs.on(group(request.application_name(), request.deployment_group_name(), needs.view));
    });
}

fn deployments(operations: &mut Operations) {
    declare!(operations, CreateDeploymentRequest, |request, needs| {
        needs.on(group(request.application_name(), request.deployment_group_name(), needs.view));
        if let Some(file) = request.revision.as_ref().and_then(|revision| revision.s3_location.as_ref()) {
            needs.also(
                "s3:GetObject",
                resources::object(file.bucket(), file.key(), needs.deployment)
                    .via("codedeploy.amazonaws.com"),
            );
        }
        if let Ok(settings) = deployment::service_settings(request) {
            needs.service_keys(&settings);
            let view = needs.view;
            for hook in
                settings.deployment_configuration.iter().flat_map(|it| &it.lifecycle_hooks).take(HOOKS)
            {
                if let Ok(Some(found)) = name::task_definition(hook.hook_target_arn(), view) {
                    let group = group(request.application_name(), request.deployment_group_name(), view);
                    needs.run_also(Workload::of(&found.definition), group);
                }
            }
        }
        if let Ok(reference) = deployment::task_definition(request) {
            needs.run_definition(&reference, None);
        }
    });
    declare!(operations, ListDeploymentsRequest, |request, needs| {
        let or_all = |name| Some(name).filter(|name: &&str| !name.is_empty()).unwrap_or("*");
        let (of, name) = (or_all(request.application_name()), or_all(request.deployment_group_name()));
        needs.on(group(of, name, needs.view));
    });
    declare!(
        operations,
        GetDeploymentRequest
            | StopDeploymentRequest
            | ContinueDeploymentRequest
            | ListDeploymentTargetsRequest
            | GetDeploymentTargetRequest
            | BatchGetDeploymentTargetsRequest,
        |request, needs| {
            if let Ok(found) = deployment::find(request.deployment_id(), needs.view) {
                needs.on(group(
                    found.spec.application_name(),
                    found.spec.deployment_group_name(),
                    needs.view,
                ));
            }
        }
    );
}

fn batches(operations: &mut Operations) {
    declare!(operations, BatchGetApplicationsRequest, |request, needs| {
        let view = needs.view;
        needs.on_each(&request.application_names, |name| application(name, view));
    });
    declare!(operations, BatchGetDeploymentGroupsRequest, |request, needs| {
        let view = needs.view;
        needs.on_each(&request.deployment_group_names, |name| group(request.application_name(), name, view));
    });
    declare!(operations, BatchGetDeploymentsRequest, |request, needs| {
        let view = needs.view;
        for found in request.deployment_ids.iter().filter_map(|id| deployment::find(id, view).ok()) {
            needs.on(group(found.spec.application_name(), found.spec.deployment_group_name(), view));
        }
    });
}

/// Requires `ecs:UpdateService` on a deployment group's services. The group's service role has no effect, so the caller
/// needs the permission.
fn controls(services: &[pb::EcsService], needs: &mut Needs<'_>) {
    for one in services {
        needs.also(
            "ecs:UpdateService",
            resources::service(one.cluster_name(), one.service_name(), needs.view),
        );
    }
}

fn application(name: &str, view: &State) -> Resource {
    tagged(&view.scope().codedeploy(&format!("application:{name}")), view)
}

fn group(of: &str, name: &str, view: &State) -> Resource {
    let arn = view.scope().codedeploy(&format!("deploymentgroup:{of}/{name}"));
    let Ok(found) = validate::group(of, name, view) else { return Resource::new(arn) };
    let service = found.spec.ecs_services.first();
    let key = service.and_then(|one| resources::service_key(one.cluster_name(), one.service_name(), view));
    match key {
        Some(key) => resources::in_cluster(arn, &key.cluster, view).tags(&found.tags),
        None => Resource::new(arn).tags(&found.tags),
    }
}

fn tagged(arn: &str, view: &State) -> Resource {
    let tags = validate::tags_of(arn, view).unwrap_or_default();
    Resource::new(arn).tags(tags.iter().map(|tag| (tag.key(), tag.value())))
}

fn request_tags(tags: &[pb::Tag], needs: &mut Needs<'_>) {
    needs.request_tags(tags.iter().map(|tag| (tag.key(), tag.value())));
}
