//! Security groups, made and changed as in EC2: the handlers.

use berth_model::ec2::validate::permission::{self as validate, Direction};
use berth_proto::ec2::v1 as pb;
use berth_proto::ec2::v1::security_groups_server::SecurityGroups;
use tonic::Request;

use super::render;
use super::select::{Asked, select};
use crate::api::error::Error;
use crate::api::handlers::{Answer, Handlers};

const GONE: Error = Error::Vanished("the security group");

impl SecurityGroups for Handlers {
    async fn create_security_group(
        &self,
        request: Request<pb::CreateSecurityGroupRequest>,
    ) -> Answer<pb::CreateSecurityGroupResponse> {
        let answer = self.change(request, validate::create_group, |id, view| {
            let group = view.security_group(&id).ok_or(GONE)?;
            let (tags, arn) = (render::tags(&group.tags), Some(render::group_arn(view, &id)));
            Ok(pb::CreateSecurityGroupResponse { group_id: Some(id), tags, arn })
        });
        answer.await
    }

    async fn delete_security_group(
        &self,
        request: Request<pb::DeleteSecurityGroupRequest>,
    ) -> Answer<pb::DeleteSecurityGroupResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete_group(request, view);
        let answer = self.change(request, delete, |id, _| {
            Ok(pb::DeleteSecurityGroupResponse { is_done: Some(true), group_id: Some(id) })
        });
        answer.await
    }

    async fn authorize_security_group_ingress(
        &self,
        request: Request<pb::ChangeRulesRequest>,
    ) -> Answer<pb::AuthorizeRulesResponse> {
        self.authorize(request, Direction::Ingress).await
    }

    async fn authorize_security_group_egress(
        &self,
        request: Request<pb::ChangeRulesRequest>,
    ) -> Answer<pb::AuthorizeRulesResponse> {
        self.authorize(request, Direction::Egress).await
    }

    async fn revoke_security_group_ingress(
        &self,
        request: Request<pb::ChangeRulesRequest>,
    ) -> Answer<pb::RevokeRulesResponse> {
        self.revoke(request, Direction::Ingress).await
    }

    async fn revoke_security_group_egress(
        &self,
        request: Request<pb::ChangeRulesRequest>,
    ) -> Answer<pb::RevokeRulesResponse> {
        self.revoke(request, Direction::Egress).await
    }

    async fn describe_security_group_rules(
        &self,
        request: Request<pb::DescribeSecurityGroupRulesRequest>,
    ) -> Answer<pb::DescribeSecurityGroupRulesResponse> {
        let answer = self.read(request, |request, view| {
            let asked = Asked {
                ids: &request.rule_ids,
                filters: &request.filters,
                max_results: request.max_results,
                next_token: request.next_token.as_deref(),
            };
            let all = view.security_groups().flat_map(|group| render::rules(group, view)).collect();
            let (rules, next_token) = select(all, &asked)?;
            Ok(pb::DescribeSecurityGroupRulesResponse { rules, next_token })
        });
        answer.await
    }
}

// === impl Handlers ===

impl Handlers {
    async fn authorize(
        &self,
        request: Request<pb::ChangeRulesRequest>,
        direction: Direction,
    ) -> Answer<pb::AuthorizeRulesResponse> {
        let authorize = |request: &_, view: &_, _: &mut _| validate::authorize(request, direction, view);
        let answer = self.change(request, authorize, |(id, given), view| {
            let group = view.security_group(&id).ok_or(GONE)?;
            let rules = given.iter().map(|rule| render::rule(group, direction, rule, view)).collect();
            Ok(pb::AuthorizeRulesResponse { is_done: Some(true), rules })
        });
        answer.await
    }

    async fn revoke(
        &self,
        request: Request<pb::ChangeRulesRequest>,
        direction: Direction,
    ) -> Answer<pb::RevokeRulesResponse> {
        let revoke = |request: &_, view: &_, _: &mut _| validate::revoke(request, direction, view);
        self.change(request, revoke, |(), _| Ok(pb::RevokeRulesResponse { is_done: Some(true) })).await
    }
}
