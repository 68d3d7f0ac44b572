//! The handlers for CloudWatch Logs resource policies.

use berth_model::logs::validate::policy;
use berth_proto::logs::v1 as pb;
use berth_proto::logs::v1::resource_policies_server::ResourcePolicies;
use tonic::Request;

use crate::api::handlers::{Handlers, RpcResult};

impl ResourcePolicies for Handlers {
    async fn put_resource_policy(
        &self,
        request: Request<pb::PutResourcePolicyRequest>,
    ) -> RpcResult<pb::PutResourcePolicyResponse> {
        let response = self.change(request, policy::put, |policy, _| {
            Ok(pb::PutResourcePolicyResponse {
                revision_id: policy.revision_id.clone(),
                resource_policy: Some(policy),
            })
        });
        response.await
    }

    async fn describe_resource_policies(
        &self,
        request: Request<pb::DescribeResourcePoliciesRequest>,
    ) -> RpcResult<pb::DescribeResourcePoliciesResponse> {
        let response = self.read(request, |request, view| {
            let page = policy::describe(request, view)?;
            Ok(pb::DescribeResourcePoliciesResponse {
                resource_policies: page.items,
                next_token: page.next_token,
            })
        });
        response.await
    }

    async fn delete_resource_policy(
        &self,
        request: Request<pb::DeleteResourcePolicyRequest>,
    ) -> RpcResult<pb::DeleteResourcePolicyResponse> {
        let delete = |request: &_, view: &_, _: &mut _| policy::delete(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteResourcePolicyResponse {})).await
    }
}
