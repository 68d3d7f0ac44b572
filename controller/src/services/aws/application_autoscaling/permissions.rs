//! The IAM permissions that each Application Auto Scaling operation requires.

use berth_proto::autoscaling::v1 as pb;
use berth_state::state::State;
use berth_validation::application_autoscaling::{self as validate, Reference};

use crate::api::authorization::{Needs, Operations, Resource, declare, resources};

/// The namespace, resource id and dimension of a request.
macro_rules! reference {
    ($request:ident) => {
        (
            $request.service_namespace.as_deref(),
            $request.resource_id.as_deref(),
            $request.scalable_dimension.as_deref(),
        )
    };
}

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("application-autoscaling");
    operations.any_resource(&[
        "DescribeScalableTargets",
        "DescribeScalingPolicies",
        "DescribeScheduledActions",
        "DescribeScalingActivities",
    ]);
    declare!(operations, RegisterScalableTargetRequest, |request, needs| {
        needs.request_tags(&request.tags);
        scale(reference!(request), needs);
    });
    declare!(
        operations,
        DeregisterScalableTargetRequest
            | PutScalingPolicyRequest
            | DeleteScalingPolicyRequest
            | PutScheduledActionRequest
            | DeleteScheduledActionRequest,
        |request, needs| scale(reference!(request), needs)
    );
    declare!(operations, TagResourceRequest, |request, needs| {
        needs.request_tags(&request.tags);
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

/// Also requires `ecs:UpdateService` on the scaled service, because the ARN of a scalable target does not identify the
/// service.
fn scale(reference: Reference<'_>, needs: &mut Needs<'_>) {
    needs.optional_key("application-autoscaling:service-namespace", reference.0);
    needs.optional_key("application-autoscaling:scalable-dimension", reference.2);
    let Ok(service) = validate::service_key(reference) else { return };
    let view = needs.view;
    needs.key(resources::CLUSTER, view.scope().cluster(&service.cluster));
    needs.on(match view.autoscaling().target(&service) {
        Some(target) => Resource::new(target.arn(view.scope())).tags(&target.tags),
        None => Resource::new(view.scope().scalable_target("*")),
    });
    needs.also("ecs:UpdateService", resources::service_of(&service, view));
}

fn tagged(arn: &str, view: &State) -> Resource {
    let found = view.autoscaling().targets().find(|target| target.arn(view.scope()) == arn);
    let Some(target) = found else { return Resource::new(arn) };
    resources::in_cluster(arn.to_owned(), &target.service.cluster, view).tags(&target.tags)
}
