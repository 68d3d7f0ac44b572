//! The EC2 handlers that create and change security groups.

use berth_proto::ec2::v1 as pb;
use berth_proto::ec2::v1::security_groups_server::SecurityGroups;
use berth_types::ec2::security_group::Direction;
use berth_validation::ec2::permission as validate;
use tonic::Request;

use super::render;
use super::select::{Selection, select};
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};

const DELETED_ERROR: Error = Error::DeletedConcurrently("the security group");

impl SecurityGroups for Handlers {
    fn create_security_group(
        &self,
        request: Request<pb::CreateSecurityGroupRequest>,
    ) -> Reply<'_, pb::CreateSecurityGroupResponse> {
        self.change(request, validate::create_group, |id, view| {
            let group = view.security_group(&id).ok_or(DELETED_ERROR)?;
            let (tags, arn) = (render::tags(&group.tags), Some(render::arn("security-group", &id, view)));
            Ok(pb::CreateSecurityGroupResponse { group_id: Some(id), tags, arn })
        })
    }

    fn delete_security_group(
        &self,
        request: Request<pb::DeleteSecurityGroupRequest>,
    ) -> Reply<'_, pb::DeleteSecurityGroupResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete_group(request, view);
        self.change(request, delete, |id, _| {
            Ok(pb::DeleteSecurityGroupResponse { is_done: Some(true), group_id: Some(id) })
        })
    }

    async fn authorize_security_group_ingress(
        &self,
        request: Request<pb::ChangeRulesRequest>,
    ) -> RpcResult<pb::AuthorizeRulesResponse> {
        self.authorize(request, Direction::Ingress).await
    }

    async fn authorize_security_group_egress(
        &self,
        request: Request<pb::ChangeRulesRequest>,
    ) -> RpcResult<pb::AuthorizeRulesResponse> {
        self.authorize(request, Direction::Egress).await
    }

    async fn revoke_security_group_ingress(
        &self,
        request: Request<pb::ChangeRulesRequest>,
    ) -> RpcResult<pb::RevokeRulesResponse> {
        self.revoke(request, Direction::Ingress).await
    }

    async fn revoke_security_group_egress(
        &self,
        request: Request<pb::ChangeRulesRequest>,
    ) -> RpcResult<pb::RevokeRulesResponse> {
        self.revoke(request, Direction::Egress).await
    }

    fn describe_security_group_rules(
        &self,
        request: Request<pb::DescribeSecurityGroupRulesRequest>,
    ) -> Reply<'_, pb::DescribeSecurityGroupRulesResponse> {
        self.read(request, |request, view| {
            let requested = Selection {
                ids: &request.rule_ids,
                filters: &request.filters,
                max_results: request.max_results,
                next_token: request.next_token.as_deref(),
            };
            let (rules, next_token) = select(render::group::rules(view), &requested)?;
            Ok(pb::DescribeSecurityGroupRulesResponse { rules, next_token })
        })
    }

    fn modify_security_group_rules(
        &self,
        request: Request<pb::ModifySecurityGroupRulesRequest>,
    ) -> Reply<'_, pb::DoneResponse> {
        let modify = |request: &_, view: &_, _: &mut _| validate::modify(request, view);
        self.change(request, modify, |(), _| Ok(pb::DoneResponse { is_done: Some(true) }))
    }

    async fn update_security_group_rule_descriptions_ingress(
        &self,
        request: Request<pb::UpdateRuleDescriptionsRequest>,
    ) -> RpcResult<pb::DoneResponse> {
        self.set_rule_descriptions(request, Direction::Ingress).await
    }

    async fn update_security_group_rule_descriptions_egress(
        &self,
        request: Request<pb::UpdateRuleDescriptionsRequest>,
    ) -> RpcResult<pb::DoneResponse> {
        self.set_rule_descriptions(request, Direction::Egress).await
    }
}

// === impl Handlers ===

impl Handlers {
    async fn authorize(
        &self,
        request: Request<pb::ChangeRulesRequest>,
        direction: Direction,
    ) -> RpcResult<pb::AuthorizeRulesResponse> {
        let authorize = |request: &_, view: &_, _: &mut _| validate::authorize(request, direction, view);
        let response = self.change(request, authorize, |(id, given), view| {
            let group = view.security_group(&id).ok_or(DELETED_ERROR)?;
            let rules = given.iter().map(|rule| render::group::rule(group, direction, rule, view)).collect();
            Ok(pb::AuthorizeRulesResponse { is_done: Some(true), rules })
        });
        response.await
    }

    async fn set_rule_descriptions(
        &self,
        request: Request<pb::UpdateRuleDescriptionsRequest>,
        direction: Direction,
    ) -> RpcResult<pb::DoneResponse> {
        let update = |request: &_, view: &_, _: &mut _| validate::set_descriptions(request, direction, view);
        self.change(request, update, |(), _| Ok(pb::DoneResponse { is_done: Some(true) })).await
    }

    async fn revoke(
        &self,
        request: Request<pb::ChangeRulesRequest>,
        direction: Direction,
    ) -> RpcResult<pb::RevokeRulesResponse> {
        let revoke = |request: &_, view: &_, _: &mut _| validate::revoke(request, direction, view);
        self.change(request, revoke, |(), _| Ok(pb::RevokeRulesResponse { is_done: Some(true) })).await
    }
}
