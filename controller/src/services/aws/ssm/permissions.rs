//! The IAM permissions that each Systems Manager operation requires.

use berth_proto::ssm::v1 as pb;
use berth_types::ec2::image;
use berth_validation::ssm::session;

use crate::api::auth::grant;
use crate::api::authorization::resources::{self, parameter};
use crate::api::authorization::{Needs, Operations, Resource, declare};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("ssm");
    parameters(operations);
    declare!(operations, StartSessionRequest, |request, needs| {
        let Some((_, task, cluster)) = session::target(request.target()) else { return };
        needs.enter_task(cluster, task);
        let mut task = resources::task(cluster, task, needs.view);
        if let Ok((_, place, _)) = session::start(request, needs.view) {
            task = task.key("ecs:container-name", place.container);
        }
        needs.on(task);
    });
    // The Session Manager plugin calls ResumeSession and TerminateSession by itself, and ECS Exec policies do not list
    // them. So callers need no permission for their own sessions.
    declare!(operations, ResumeSessionRequest, |request, needs| {
        if is_own(request.session_id(), needs) {
            needs.no_permission();
        } else {
            needs.administrator("resume the session of another principal");
        }
    });
    declare!(operations, TerminateSessionRequest, |request, needs| {
        if is_own(request.session_id(), needs) {
            needs.no_permission();
        } else {
            let session = format!("session/{}", request.session_id());
            needs.on(Resource::new(resources::arn("ssm", session, needs.view)));
        }
    });
}

fn parameters(operations: &mut Operations) {
    operations.any_resource(&["DescribeParameters"]);
    declare!(operations, PutParameterRequest, |request, needs| {
        needs.add_key("ssm:Policies", [!["", "[]", "[{}]"].contains(&request.policies())]);
        needs.key("ssm:Overwrite", request.overwrite());
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.on(parameter(request.name(), needs.view));
    });
    declare!(
        operations,
        GetParameterRequest
            | GetParameterHistoryRequest
            | DeleteParameterRequest
            | LabelParameterVersionRequest
            | UnlabelParameterVersionRequest,
        |request, needs| needs.on(parameter(request.name(), needs.view))
    );
    declare!(operations, GetParametersRequest | DeleteParametersRequest, |request, needs| {
        let view = needs.view;
        needs.on_each(&request.names, |name| parameter(name, view));
    });
    // As on AWS, permission for a path covers all parameters below it.
    declare!(operations, GetParametersByPathRequest, |request, needs| {
        needs.key("ssm:Recursive", request.recursive());
        if let Some(public) = image::public_name(request.path()) {
            return needs.on(parameter(public, needs.view));
        }
        let path = request.path().strip_prefix('/').unwrap_or_else(|| request.path());
        needs.on(Resource::new(resources::arn("ssm", format_args!("parameter/{path}"), needs.view)));
    });
    declare!(operations, AddTagsToResourceRequest, |request, needs| {
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.on(parameter(request.resource_id(), needs.view));
    });
    declare!(operations, RemoveTagsFromResourceRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(parameter(request.resource_id(), needs.view));
    });
    declare!(operations, ListTagsForResourceRequest, |request, needs| {
        needs.on(parameter(request.resource_id(), needs.view));
    });
}

fn is_own(session_id: &str, needs: &Needs<'_>) -> bool {
    grant::is_owner(&needs.principal.arn(needs.deployment.scope()), session_id)
}
