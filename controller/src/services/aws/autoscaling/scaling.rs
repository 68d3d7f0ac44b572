//! The handlers and permissions for the scaling policies and scheduled actions of Auto Scaling groups.

use berth_proto::asg::v1 as pb;
use berth_proto::asg::v1::policies_server::Policies;
use berth_types::autoscaling::scaling::split_policy_arn;
use berth_validation::autoscaling::scaling::{policy, schedule};
use tonic::Request;

use super::permissions::group;
use crate::api::authorization::{Operations, declare};
use crate::api::handlers::{Handlers, Reply};
use crate::api::scope::request_scope;

request_scope! {
    region:
    PutScalingPolicyRequest,
    DescribePoliciesRequest,
    DeletePolicyRequest,
    ExecutePolicyRequest,
    PutScheduledUpdateGroupActionRequest,
    BatchPutScheduledUpdateGroupActionRequest,
    DescribeScheduledActionsRequest,
    DeleteScheduledActionRequest,
    BatchDeleteScheduledActionRequest,
}

pub(super) fn declare(operations: &mut Operations) {
    operations.any_resource(&["DescribePolicies", "DescribeScheduledActions"]);
    declare!(
        operations,
        PutScalingPolicyRequest | DeleteScheduledActionRequest | BatchDeleteScheduledActionRequest,
        |request, needs| needs.on(group(request.auto_scaling_group_name(), needs.view))
    );
    declare!(operations, DeletePolicyRequest | ExecutePolicyRequest, |request, needs| {
        let in_arn = split_policy_arn(request.policy_name()).map(|(group, _)| group);
        needs.on(group(in_arn.unwrap_or_else(|| request.auto_scaling_group_name()), needs.view));
    });
    // An IAM policy that limits a group's size must also limit the sizes in a scheduled action.
    declare!(operations, PutScheduledUpdateGroupActionRequest, |request, needs| {
        needs.optional_key("autoscaling:MinSize", request.min_size);
        needs.optional_key("autoscaling:MaxSize", request.max_size);
        needs.on(group(request.auto_scaling_group_name(), needs.view));
    });
    declare!(operations, BatchPutScheduledUpdateGroupActionRequest, |request, needs| {
        let actions = || request.scheduled_update_group_actions.iter();
        needs.optional_key("autoscaling:MinSize", actions().filter_map(|action| action.min_size).min());
        needs.optional_key("autoscaling:MaxSize", actions().filter_map(|action| action.max_size).max());
        needs.on(group(request.auto_scaling_group_name(), needs.view));
    });
}

impl Policies for Handlers {
    fn put_scaling_policy(
        &self,
        request: Request<pb::PutScalingPolicyRequest>,
    ) -> Reply<'_, pb::PutScalingPolicyResponse> {
        self.change(request, policy::put, |arn, _| {
            Ok(pb::PutScalingPolicyResponse { policy_arn: Some(arn), alarms: Vec::new() })
        })
    }

    fn describe_policies(
        &self,
        request: Request<pb::DescribePoliciesRequest>,
    ) -> Reply<'_, pb::DescribePoliciesResponse> {
        self.read(request, |request, view| {
            let page = policy::describe(request, view)?;
            Ok(pb::DescribePoliciesResponse { scaling_policies: page.items, next_token: page.next_token })
        })
    }

    fn delete_policy(
        &self,
        request: Request<pb::DeletePolicyRequest>,
    ) -> Reply<'_, pb::DeletePolicyResponse> {
        self.change(
            request,
            |request, view, _| policy::delete(request, view),
            |(), _| Ok(pb::DeletePolicyResponse {}),
        )
    }

    fn execute_policy(
        &self,
        request: Request<pb::ExecutePolicyRequest>,
    ) -> Reply<'_, pb::ExecutePolicyResponse> {
        self.decide(
            request,
            |request, view, admission| policy::execute(request, view, admission),
            |_| Ok(pb::ExecutePolicyResponse {}),
        )
    }

    fn put_scheduled_update_group_action(
        &self,
        request: Request<pb::PutScheduledUpdateGroupActionRequest>,
    ) -> Reply<'_, pb::PutScheduledUpdateGroupActionResponse> {
        self.change(request, schedule::put, |(), _| Ok(pb::PutScheduledUpdateGroupActionResponse {}))
    }

    fn batch_put_scheduled_update_group_action(
        &self,
        request: Request<pb::BatchPutScheduledUpdateGroupActionRequest>,
    ) -> Reply<'_, pb::BatchPutScheduledUpdateGroupActionResponse> {
        self.decide(request, schedule::put_many, |done| {
            Ok(pb::BatchPutScheduledUpdateGroupActionResponse {
                failed_scheduled_update_group_actions: done.subject,
            })
        })
    }

    fn describe_scheduled_actions(
        &self,
        request: Request<pb::DescribeScheduledActionsRequest>,
    ) -> Reply<'_, pb::DescribeScheduledActionsResponse> {
        self.read(request, |request, view| {
            let page = schedule::describe(request, view)?;
            Ok(pb::DescribeScheduledActionsResponse {
                scheduled_update_group_actions: page.items,
                next_token: page.next_token,
            })
        })
    }

    fn delete_scheduled_action(
        &self,
        request: Request<pb::DeleteScheduledActionRequest>,
    ) -> Reply<'_, pb::DeleteScheduledActionResponse> {
        self.change(
            request,
            |request, view, _| schedule::delete(request, view),
            |(), _| Ok(pb::DeleteScheduledActionResponse {}),
        )
    }

    fn batch_delete_scheduled_action(
        &self,
        request: Request<pb::BatchDeleteScheduledActionRequest>,
    ) -> Reply<'_, pb::BatchDeleteScheduledActionResponse> {
        self.decide(
            request,
            |request, view, _| schedule::delete_many(request, view),
            |done| Ok(pb::BatchDeleteScheduledActionResponse { failed_scheduled_actions: done.subject }),
        )
    }
}
