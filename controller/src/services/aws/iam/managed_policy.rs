//! The handlers for IAM managed policies.

use berth_proto::iam::v1 as pb;
use berth_proto::iam::v1::policies_server::Policies;
use berth_validation::iam::identity::Identity;
use berth_validation::iam::managed_policy as validate;
use tonic::Request;

use super::macros::{changes, paged, reads};
use super::render;
use crate::api::handlers::{Handlers, Reply};

impl Policies for Handlers {
    fn create_policy(
        &self,
        request: Request<pb::CreatePolicyRequest>,
    ) -> Reply<'_, pb::CreatePolicyResponse> {
        self.change(request, validate::create, |created, view| {
            Ok(pb::CreatePolicyResponse {
                policy: Some(render::policy(&created, &render::Usage::of(view), view)),
            })
        })
    }

    fn create_policy_version(
        &self,
        request: Request<pb::CreatePolicyVersionRequest>,
    ) -> Reply<'_, pb::CreatePolicyVersionResponse> {
        self.change(request, validate::create_version, |policy, _| {
            Ok(pb::CreatePolicyVersionResponse {
                policy_version: policy.versions.last_key_value().map(|last| render::version(&policy, last)),
            })
        })
    }

    changes! {
        delete_policy(DeletePolicyRequest) -> DeletePolicyResponse =
            |request, view| validate::delete(request, view);
        set_default_policy_version(SetDefaultPolicyVersionRequest) -> SetDefaultPolicyVersionResponse =
            |request, view| validate::set_default_version(request, view);
        delete_policy_version(DeletePolicyVersionRequest) -> DeletePolicyVersionResponse =
            |request, view| validate::delete_version(request, view);
        tag_policy(TagPolicyRequest) -> TagPolicyResponse =
            |request, view| validate::retag(request.policy_arn(), &request.tags, &[], view);
        untag_policy(UntagPolicyRequest) -> UntagPolicyResponse =
            |request, view| validate::retag(request.policy_arn(), &[], &request.tag_keys, view);
    }

    reads! {
        get_policy(GetPolicyRequest) -> GetPolicyResponse = |request, view| {
            let policy = validate::find(request.policy_arn(), view)?;
            pb::GetPolicyResponse { policy: Some(render::policy(policy, &render::Usage::of(view), view)) }
        };
        list_policies(ListPoliciesRequest) -> ListPoliciesResponse = |request, view| {
            let (page, usage) = (validate::list(request, view)?, render::Usage::of(view));
            let policies = page.items.into_iter().map(|policy| render::policy(policy, &usage, view)).collect();
            pb::ListPoliciesResponse { policies, is_truncated: Some(page.next_token.is_some()), marker: page.next_token }
        };
        get_policy_version(GetPolicyVersionRequest) -> GetPolicyVersionResponse = |request, view| {
            let policy = validate::find(request.policy_arn(), view)?;
            let found = validate::version(policy, request.version_id())?;
            let document = Some(render::encoded(&found.1.document));
            let policy_version = Some(pb::PolicyVersion { document, ..render::version(policy, found) });
            pb::GetPolicyVersionResponse { policy_version }
        };
        list_policy_versions(ListPolicyVersionsRequest) -> ListPolicyVersionsResponse = |request, view| {
            let policy = validate::find(request.policy_arn(), view)?;
            // List the newest policy version first.
            let key = |(number, _): &(&u32, _)| format!("{:010}", u32::MAX - **number);
            let items = policy.versions.iter().rev();
            paged!(ListPolicyVersionsResponse.versions, request, items, key, |it| render::version(policy, it))
        };
        list_entities_for_policy(ListEntitiesForPolicyRequest) -> ListEntitiesForPolicyResponse = |request, view| {
            let page = validate::entities(request, view)?;
            let (is_truncated, marker) = (Some(page.next_token.is_some()), page.next_token);
            let mut response = pb::ListEntitiesForPolicyResponse { is_truncated, marker, ..Default::default() };
            page.items.into_iter().for_each(|(identity, id)| add_entity(&mut response, identity, id));
            response
        };
        list_policy_tags(ListPolicyTagsRequest) -> ListPolicyTagsResponse = |request, view| {
            let items = &validate::find(request.policy_arn(), view)?.header.tags;
            paged!(ListPolicyTagsResponse.tags, request, items, |tag| tag.0, render::tag)
        };
    }
}

fn add_entity(response: &mut pb::ListEntitiesForPolicyResponse, identity: Identity<'_>, id: &str) {
    let id = Some(id.to_owned());
    match identity {
        Identity::Group(name) => {
            response.policy_groups.push(pb::PolicyGroup { group_name: Some(name.to_owned()), group_id: id })
        }
        Identity::Role(name) => {
            response.policy_roles.push(pb::PolicyRole { role_name: Some(name.to_owned()), role_id: id })
        }
        Identity::User(name) => {
            response.policy_users.push(pb::PolicyUser { user_name: Some(name.to_owned()), user_id: id })
        }
    }
}
