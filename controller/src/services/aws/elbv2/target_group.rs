//! The handlers of target groups and their targets.

use berth_proto::elb::v2 as pb;
use berth_proto::elb::v2::target_groups_server::TargetGroups;
use berth_state::state::State;
use berth_types::elbv2::TargetGroup;
use berth_validation::elbv2::{target, target_group as validate};
use tonic::Request;

use super::DELETED_ERROR;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};

impl TargetGroups for Handlers {
    fn create_target_group(
        &self,
        request: Request<pb::CreateTargetGroupRequest>,
    ) -> Reply<'_, pb::CreateTargetGroupResponse> {
        self.decide(request, validate::create, |done| {
            Ok(pb::CreateTargetGroupResponse {
                target_groups: vec![find_and_render(&done.subject, &done.view)?],
            })
        })
    }

    fn describe_target_groups(
        &self,
        request: Request<pb::DescribeTargetGroupsRequest>,
    ) -> Reply<'_, pb::DescribeTargetGroupsResponse> {
        self.read(request, |request, view| {
            let page = validate::describe(request, view)?;
            let target_groups = page.items.into_iter().map(|one| render_group(one, view)).collect();
            Ok(pb::DescribeTargetGroupsResponse { target_groups, next_marker: page.next_token })
        })
    }

    fn modify_target_group(
        &self,
        request: Request<pb::ModifyTargetGroupRequest>,
    ) -> Reply<'_, pb::ModifyTargetGroupResponse> {
        let modify = |request: &_, view: &_, _: &mut _| validate::modify(request, view);
        self.change(request, modify, |name, view| {
            Ok(pb::ModifyTargetGroupResponse { target_groups: vec![find_and_render(&name, view)?] })
        })
    }

    fn delete_target_group(
        &self,
        request: Request<pb::DeleteTargetGroupRequest>,
    ) -> Reply<'_, pb::DeleteTargetGroupResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
        self.decide(request, delete, |_| Ok(pb::DeleteTargetGroupResponse {}))
    }

    fn describe_target_group_attributes(
        &self,
        request: Request<pb::DescribeTargetGroupAttributesRequest>,
    ) -> Reply<'_, pb::DescribeTargetGroupAttributesResponse> {
        self.read(request, |request, view| {
            let attributes = validate::attributes(request, view)?;
            Ok(pb::DescribeTargetGroupAttributesResponse { attributes })
        })
    }

    fn modify_target_group_attributes(
        &self,
        request: Request<pb::ModifyTargetGroupAttributesRequest>,
    ) -> Reply<'_, pb::ModifyTargetGroupAttributesResponse> {
        let modify = |request: &_, view: &_, _: &mut _| validate::modify_attributes(request, view);
        self.change(request, modify, |attributes, _| {
            Ok(pb::ModifyTargetGroupAttributesResponse { attributes })
        })
    }

    fn register_targets(
        &self,
        request: Request<pb::RegisterTargetsRequest>,
    ) -> Reply<'_, pb::RegisterTargetsResponse> {
        let register = |request: &_, view: &_, _: &mut _| target::register(request, view);
        self.change(request, register, |(), _| Ok(pb::RegisterTargetsResponse {}))
    }

    fn deregister_targets(
        &self,
        request: Request<pb::DeregisterTargetsRequest>,
    ) -> Reply<'_, pb::DeregisterTargetsResponse> {
        let deregister = |request: &_, view: &_, _: &mut _| target::deregister(request, view);
        self.change(request, deregister, |(), _| Ok(pb::DeregisterTargetsResponse {}))
    }

    async fn describe_target_health(
        &self,
        request: Request<pb::DescribeTargetHealthRequest>,
    ) -> RpcResult<pb::DescribeTargetHealthResponse> {
        let reports = self.shared().parts.proxies.reports(request.get_ref().target_group_arn()).await;
        let response = self.read(request, |request, view| {
            let descriptions = target::health(request, view, &reports)?;
            Ok(pb::DescribeTargetHealthResponse { descriptions })
        });
        response.await
    }
}

fn find_and_render(name: &str, view: &State) -> Result<pb::TargetGroup, Error> {
    let found = view.elb().groups().find(|group| group.name == name);
    Ok(render_group(found.ok_or(DELETED_ERROR)?, view))
}

fn render_group(group: &TargetGroup, view: &State) -> pb::TargetGroup {
    let arn = group.arn(view.scope());
    pb::TargetGroup {
        load_balancer_arns: view
            .elb()
            .balancers_using(&arn)
            .map(|balancer| balancer.arn(view.scope()))
            .collect(),
        target_group_arn: Some(arn),
        target_group_name: Some(group.name.clone()),
        ..group.spec.to_owned_message()
    }
}
