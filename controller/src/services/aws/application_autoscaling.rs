//! The handlers of Application Auto Scaling, which scales ECS services.

use berth_proto::autoscaling::v1 as pb;
use berth_proto::autoscaling::v1::scalable_targets_server::ScalableTargets;
use berth_validation::application_autoscaling::{self as validate, policy, schedule};
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};
use crate::api::tagging::tag_handlers;

pub(crate) mod definition;
mod permissions;
mod reconcile;

impl ScalableTargets for Handlers {
    fn register_scalable_target(
        &self,
        request: Request<pb::RegisterScalableTargetRequest>,
    ) -> Reply<'_, pb::RegisterScalableTargetResponse> {
        let response = |arn, _: &_| Ok(pb::RegisterScalableTargetResponse { scalable_target_arn: Some(arn) });
        self.change(request, validate::register, response)
    }

    fn deregister_scalable_target(
        &self,
        request: Request<pb::DeregisterScalableTargetRequest>,
    ) -> Reply<'_, pb::DeregisterScalableTargetResponse> {
        let deregister = |request: &_, view: &_, _: &mut _| validate::deregister(request, view);
        self.change(request, deregister, |(), _| Ok(pb::DeregisterScalableTargetResponse {}))
    }

    fn describe_scalable_targets(
        &self,
        request: Request<pb::DescribeScalableTargetsRequest>,
    ) -> Reply<'_, pb::DescribeScalableTargetsResponse> {
        self.read(request, |request, view| {
            let page = validate::describe(request, view)?;
            Ok(pb::DescribeScalableTargetsResponse {
                scalable_targets: page.items,
                next_token: page.next_token,
            })
        })
    }

    fn put_scaling_policy(
        &self,
        request: Request<pb::PutScalingPolicyRequest>,
    ) -> Reply<'_, pb::PutScalingPolicyResponse> {
        self.change(request, policy::put_policy, |response, _| Ok(response))
    }

    fn delete_scaling_policy(
        &self,
        request: Request<pb::DeleteScalingPolicyRequest>,
    ) -> Reply<'_, pb::DeleteScalingPolicyResponse> {
        let delete = |request: &_, view: &_, _: &mut _| policy::delete_policy(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteScalingPolicyResponse {}))
    }

    fn describe_scaling_policies(
        &self,
        request: Request<pb::DescribeScalingPoliciesRequest>,
    ) -> Reply<'_, pb::DescribeScalingPoliciesResponse> {
        self.read(request, |request, view| {
            let page = policy::describe_policies(request, view)?;
            Ok(pb::DescribeScalingPoliciesResponse {
                scaling_policies: page.items,
                next_token: page.next_token,
            })
        })
    }

    fn put_scheduled_action(
        &self,
        request: Request<pb::PutScheduledActionRequest>,
    ) -> Reply<'_, pb::PutScheduledActionResponse> {
        self.change(request, schedule::put_action, |(), _| Ok(pb::PutScheduledActionResponse {}))
    }

    fn delete_scheduled_action(
        &self,
        request: Request<pb::DeleteScheduledActionRequest>,
    ) -> Reply<'_, pb::DeleteScheduledActionResponse> {
        let delete = |request: &_, view: &_, _: &mut _| schedule::delete_action(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteScheduledActionResponse {}))
    }

    fn describe_scheduled_actions(
        &self,
        request: Request<pb::DescribeScheduledActionsRequest>,
    ) -> Reply<'_, pb::DescribeScheduledActionsResponse> {
        self.read(request, |request, view| {
            let page = schedule::describe_actions(request, view)?;
            Ok(pb::DescribeScheduledActionsResponse {
                scheduled_actions: page.items,
                next_token: page.next_token,
            })
        })
    }

    fn describe_scaling_activities(
        &self,
        request: Request<pb::DescribeScalingActivitiesRequest>,
    ) -> Reply<'_, pb::DescribeScalingActivitiesResponse> {
        self.read(request, |request, view| {
            let page = validate::activities(request, view)?;
            Ok(pb::DescribeScalingActivitiesResponse {
                scaling_activities: page.items,
                next_token: page.next_token,
            })
        })
    }

    tag_handlers!(validate::change_tags, validate::tags_of);
}
