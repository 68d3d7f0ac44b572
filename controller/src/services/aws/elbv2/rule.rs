//! The handlers of listener rules.

use berth_proto::elb::v2 as pb;
use berth_proto::elb::v2::rules_server::Rules;
use berth_state::state::State;
use berth_validation::elbv2::rule as validate;
use tonic::Request;

use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult};

impl Rules for Handlers {
    async fn create_rule(
        &self,
        mut request: Request<pb::CreateRuleRequest>,
    ) -> RpcResult<pb::CreateRuleResponse> {
        super::login::seal_secrets(self, &mut request.get_mut().actions)?;
        let response = self.change(request, validate::create, |arn, view| {
            Ok(pb::CreateRuleResponse { rules: render_rules(&[arn], view)? })
        });
        response.await
    }

    fn describe_rules(
        &self,
        request: Request<pb::DescribeRulesRequest>,
    ) -> Reply<'_, pb::DescribeRulesResponse> {
        self.read(request, |request, view| {
            let page = validate::describe(request, view)?;
            Ok(pb::DescribeRulesResponse { rules: page.items, next_marker: page.next_token })
        })
    }

    async fn modify_rule(
        &self,
        mut request: Request<pb::ModifyRuleRequest>,
    ) -> RpcResult<pb::ModifyRuleResponse> {
        super::login::seal_secrets(self, &mut request.get_mut().actions)?;
        let modify = |request: &_, view: &_, _: &mut _| validate::modify(request, view);
        let response = self.change(request, modify, |arn, view| {
            Ok(pb::ModifyRuleResponse { rules: render_rules(&[arn], view)? })
        });
        response.await
    }

    fn delete_rule(&self, request: Request<pb::DeleteRuleRequest>) -> Reply<'_, pb::DeleteRuleResponse> {
        let delete = |request: &_, view: &_, _: &mut _| validate::delete(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteRuleResponse {}))
    }

    fn set_rule_priorities(
        &self,
        request: Request<pb::SetRulePrioritiesRequest>,
    ) -> Reply<'_, pb::SetRulePrioritiesResponse> {
        let set = |request: &_, view: &_, _: &mut _| validate::set_priorities(request, view);
        self.change(request, set, |arns, view| {
            Ok(pb::SetRulePrioritiesResponse { rules: render_rules(&arns, view)? })
        })
    }
}

fn render_rules(arns: &[String], view: &State) -> Result<Vec<pb::Rule>, Error> {
    validate::describe_by_arn(arns, view).map_err(|_| super::DELETED_ERROR)
}
