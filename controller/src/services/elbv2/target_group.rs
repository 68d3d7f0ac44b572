//! The handlers of target groups and their targets.

use berth_model::elbv2::TargetGroup;
use berth_model::elbv2::validate::{target, target_group as validate};
use berth_model::state::State;
use berth_proto::elb::v2 as pb;
use berth_proto::elb::v2::target_groups_server::TargetGroups;
use tonic::Request;

use super::GONE;
use crate::api::error::Error;
use crate::api::handlers::{Answer, Handlers};

impl TargetGroups for Handlers {
    async fn create_target_group(
        &self,
        request: Request<pb::CreateTargetGroupRequest>,
    ) -> Answer<pb::CreateTargetGroupResponse> {
        let answer = self.decide(request, validate::create, |done| {
            Ok(pb::CreateTargetGroupResponse { target_groups: vec![made(&done.subject, &done.view)?] })
        });
        answer.await
    }

    async fn describe_target_groups(
        &self,
        request: Request<pb::DescribeTargetGroupsRequest>,
    ) -> Answer<pb::DescribeTargetGroupsResponse> {
        let answer = self.read(request, |request, view| {
            let page = validate::describe(request, view)?;
            let target_groups = page.items.into_iter().map(|one| shown(one, view)).collect();
            Ok(pb::DescribeTargetGroupsResponse { target_groups, next_marker: page.next_token })
        });
        answer.await
    }

    async fn modify_target_group(
        &self,
        request: Request<pb::ModifyTargetGroupRequest>,
    ) -> Answer<pb::ModifyTargetGroupResponse> {
        let modify = |request: &_, view: &_, _: &mut _| validate::modify(request, view);
        let answer = self.change(request, modify, |name, view| {
            Ok(pb::ModifyTargetGroupResponse { target_groups: vec![made(&name, view)?] })
        });
        answer.await
    }

    async fn delete_target_group(
        &self,
        request: Request<pb::DeleteTargetGroupRequest>,
    ) -> Answer<pb::DeleteTargetGroupResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
        self.decide(request, delete, |_| Ok(pb::DeleteTargetGroupResponse {})).await
    }

    async fn describe_target_group_attributes(
        &self,
        request: Request<pb::DescribeTargetGroupAttributesRequest>,
    ) -> Answer<pb::DescribeTargetGroupAttributesResponse> {
        let answer = self.read(request, |request, view| {
            let attributes = validate::attributes(request, view)?;
            Ok(pb::DescribeTargetGroupAttributesResponse { attributes })
        });
        answer.await
    }

    async fn modify_target_group_attributes(
        &self,
        request: Request<pb::ModifyTargetGroupAttributesRequest>,
    ) -> Answer<pb::ModifyTargetGroupAttributesResponse> {
        let modify = |request: &_, view: &_, _: &mut _| validate::modify_attributes(request, view);
        let answer = self.change(request, modify, |attributes, _| {
            Ok(pb::ModifyTargetGroupAttributesResponse { attributes })
        });
        answer.await
    }

    async fn register_targets(
        &self,
        request: Request<pb::RegisterTargetsRequest>,
    ) -> Answer<pb::RegisterTargetsResponse> {
        let register = |request: &_, view: &_, _: &mut _| target::register(request, view);
        self.change(request, register, |(), _| Ok(pb::RegisterTargetsResponse {})).await
    }

    async fn deregister_targets(
        &self,
        request: Request<pb::DeregisterTargetsRequest>,
    ) -> Answer<pb::DeregisterTargetsResponse> {
        let deregister = |request: &_, view: &_, _: &mut _| target::deregister(request, view);
        self.change(request, deregister, |(), _| Ok(pb::DeregisterTargetsResponse {})).await
    }

    async fn describe_target_health(
        &self,
        request: Request<pb::DescribeTargetHealthRequest>,
    ) -> Answer<pb::DescribeTargetHealthResponse> {
        let reports = self.shared().parts.proxies.reports(request.get_ref().target_group_arn()).await;
        let answer = self.read(request, |request, view| {
            let descriptions = target::health(request, view, &reports)?;
            Ok(pb::DescribeTargetHealthResponse { descriptions })
        });
        answer.await
    }
}

fn made(name: &str, view: &State) -> Result<pb::TargetGroup, Error> {
    let found = view.elb().groups().find(|group| group.name == name);
    Ok(shown(found.ok_or(GONE)?, view))
}

fn shown(group: &TargetGroup, view: &State) -> pb::TargetGroup {
    let arn = group.arn(view.scope());
    pb::TargetGroup {
        load_balancer_arns: view.elb().users(&arn).map(|balancer| balancer.arn(view.scope())).collect(),
        target_group_arn: Some(arn),
        target_group_name: Some(group.name.clone()),
        ..group.spec.to_owned_message()
    }
}
