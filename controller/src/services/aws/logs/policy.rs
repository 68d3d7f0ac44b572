//! The handlers for CloudWatch Logs resource policies.

use berth_proto::logs::v1 as pb;
use berth_proto::logs::v1::resource_policies_server::ResourcePolicies;
use berth_validation::logs::policy;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

impl ResourcePolicies for Handlers {
    fn put_resource_policy(
        &self,
        request: Request<pb::PutResourcePolicyRequest>,
    ) -> Reply<'_, pb::PutResourcePolicyResponse> {
        self.change(request, policy::put, |policy, _| {
            Ok(pb::PutResourcePolicyResponse {
                revision_id: policy.revision_id.clone(),
                resource_policy: Some(policy),
            })
        })
    }

    fn describe_resource_policies(
        &self,
        request: Request<pb::DescribeResourcePoliciesRequest>,
    ) -> Reply<'_, pb::DescribeResourcePoliciesResponse> {
        self.read(request, |request, view| {
            let page = policy::describe(request, view)?;
            Ok(pb::DescribeResourcePoliciesResponse {
                resource_policies: page.items,
                next_token: page.next_token,
            })
        })
    }

    fn delete_resource_policy(
        &self,
        request: Request<pb::DeleteResourcePolicyRequest>,
    ) -> Reply<'_, pb::DeleteResourcePolicyResponse> {
        let delete = |request: &_, view: &_, _: &mut _| policy::delete(request, view);
        self.change(request, delete, |(), _| Ok(pb::DeleteResourcePolicyResponse {}))
    }
}
