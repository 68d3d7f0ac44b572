//! The service definition of Application Auto Scaling.

use berth_proto::autoscaling::v1 as pb;

use super::reconcile;
use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.autoscaling.v1",
    aws: Some(AwsService {
        signing_name: "application-autoscaling",
        target_prefix: "AnyScaleFrontendService",
        query_version: "",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![pb::scalable_targets_server::ScalableTargetsServer],
    permissions: super::permissions::declare,
    reconcilers: &[reconcile::start_scaling, reconcile::start_sleep],
    jobs: &[],
};

request_scope! {
    region:
    RegisterScalableTargetRequest,
    DeregisterScalableTargetRequest,
    DescribeScalableTargetsRequest,
    PutScalingPolicyRequest,
    DeleteScalingPolicyRequest,
    DescribeScalingPoliciesRequest,
    PutScheduledActionRequest,
    DeleteScheduledActionRequest,
    DescribeScheduledActionsRequest,
    DescribeScalingActivitiesRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
}
