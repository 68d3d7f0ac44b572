//! The handlers of Application Auto Scaling, which scales ECS services.

use berth_model::application_autoscaling::validate::{self, policy, schedule};
use berth_proto::autoscaling::v1 as pb;
use berth_proto::autoscaling::v1::scalable_targets_server::ScalableTargets;
use tonic::Request;

use crate::api::handlers::{Answer, Handlers};
use crate::api::tagging::tag_handlers;

pub(super) mod definition;
mod permissions;
mod reconcile;

impl ScalableTargets for Handlers {
    async fn register_scalable_target(
        &self,
        request: Request<pb::RegisterScalableTargetRequest>,
    ) -> Answer<pb::RegisterScalableTargetResponse> {
        let answer = |arn, _: &_| Ok(pb::RegisterScalableTargetResponse { scalable_target_arn: Some(arn) });
        self.change(request, validate::register, answer).await
    }

    async fn deregister_scalable_target(
        &self,
        request: Request<pb::DeregisterScalableTargetRequest>,
    ) -> Answer<pb::DeregisterScalableTargetResponse> {
        let deregister = |request: &_, view: &_, _: &mut _| validate::deregister(request, view);
        self.change(request, deregister, |(), _| Ok(pb::DeregisterScalableTargetResponse {})).await
    }

    async fn describe_scalable_targets(
        &self,
        request: Request<pb::DescribeScalableTargetsRequest>,
    ) -> Answer<pb::DescribeScalableTargetsResponse> {
        let answer = self.read(request, |request, view| {
            let page = validate::describe(request, view)?;
            Ok(pb::DescribeScalableTargetsResponse {
                scalable_targets: page.items,
                next_token: page.next_token,
            })
        });
        answer.await
    }

    async fn put_scaling_policy(
        &self,
        request: Request<pb::PutScalingPolicyRequest>,
    ) -> Answer<pb::PutScalingPolicyResponse> {
        self.change(request, policy::put_policy, |answer, _| Ok(answer)).await
    }

    async fn delete_scaling_policy(
        &self,
        request: Request<pb::DeleteScalingPolicyRequest>,
    ) -> Answer<pb::DeleteScalingPolicyResponse> {
        let delete = |request: &_, view: &_, _: &mut _| policy::delete_policy(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteScalingPolicyResponse {})).await
    }

    async fn describe_scaling_policies(
        &self,
        request: Request<pb::DescribeScalingPoliciesRequest>,
    ) -> Answer<pb::DescribeScalingPoliciesResponse> {
        let answer = self.read(request, |request, view| {
            let page = policy::describe_policies(request, view)?;
            Ok(pb::DescribeScalingPoliciesResponse {
                scaling_policies: page.items,
                next_token: page.next_token,
            })
        });
        answer.await
    }

    async fn put_scheduled_action(
        &self,
        request: Request<pb::PutScheduledActionRequest>,
    ) -> Answer<pb::PutScheduledActionResponse> {
        self.change(request, schedule::put_action, |(), _| Ok(pb::PutScheduledActionResponse {})).await
    }

    async fn delete_scheduled_action(
        &self,
        request: Request<pb::DeleteScheduledActionRequest>,
    ) -> Answer<pb::DeleteScheduledActionResponse> {
        let delete = |request: &_, view: &_, _: &mut _| schedule::delete_action(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteScheduledActionResponse {})).await
    }

    async fn describe_scheduled_actions(
        &self,
        request: Request<pb::DescribeScheduledActionsRequest>,
    ) -> Answer<pb::DescribeScheduledActionsResponse> {
        let answer = self.read(request, |request, view| {
            let page = schedule::describe_actions(request, view)?;
            Ok(pb::DescribeScheduledActionsResponse {
                scheduled_actions: page.items,
                next_token: page.next_token,
            })
        });
        answer.await
    }

    async fn describe_scaling_activities(
        &self,
        request: Request<pb::DescribeScalingActivitiesRequest>,
    ) -> Answer<pb::DescribeScalingActivitiesResponse> {
        let answer = self.read(request, |request, view| {
            let page = validate::activities(request, view)?;
            Ok(pb::DescribeScalingActivitiesResponse {
                scaling_activities: page.items,
                next_token: page.next_token,
            })
        });
        answer.await
    }

    tag_handlers!(validate::change_tags, validate::tags_of);
}
