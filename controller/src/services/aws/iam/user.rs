//! The handlers for IAM users.

use berth_proto::iam::v1 as pb;
use berth_proto::iam::v1::users_server::Users;
use berth_validation::iam::identity::Identity;
use berth_validation::iam::user as validate;
use tonic::Request;

use super::macros::{changes, paged, reads};
use super::render;
use crate::api::handlers::{Handlers, Reply};

impl Users for Handlers {
    fn create_user(&self, request: Request<pb::CreateUserRequest>) -> Reply<'_, pb::CreateUserResponse> {
        self.change(request, validate::create, |created, view| {
            Ok(pb::CreateUserResponse { user: Some(render::user(&created, view)) })
        })
    }

    changes! {
        update_user(UpdateUserRequest) -> UpdateUserResponse =
            |request, view| validate::update(request, view);
        delete_user(DeleteUserRequest) -> DeleteUserResponse =
            |request, view| validate::delete(request, view);
        attach_user_policy(AttachUserPolicyRequest) -> AttachUserPolicyResponse =
            |request, view| Identity::User(request.user_name()).attach(request.policy_arn(), view);
        detach_user_policy(DetachUserPolicyRequest) -> DetachUserPolicyResponse =
            |request, view| Identity::User(request.user_name()).detach(request.policy_arn(), view);
        put_user_policy(PutUserPolicyRequest) -> PutUserPolicyResponse = |request, view|
            Identity::User(request.user_name()).put_policy(request.policy_name(), request.policy_document(), view);
        delete_user_policy(DeleteUserPolicyRequest) -> DeleteUserPolicyResponse =
            |request, view| Identity::User(request.user_name()).delete_policy(request.policy_name(), view);
        put_user_permissions_boundary(PutUserPermissionsBoundaryRequest) -> PutUserPermissionsBoundaryResponse = |request, view|
            Identity::User(request.user_name()).set_boundary(Some(request.permissions_boundary()), view);
        delete_user_permissions_boundary(DeleteUserPermissionsBoundaryRequest) -> DeleteUserPermissionsBoundaryResponse =
            |request, view| Identity::User(request.user_name()).set_boundary(None, view);
        tag_user(TagUserRequest) -> TagUserResponse =
            |request, view| Identity::User(request.user_name()).retag(&request.tags, &[], view);
        untag_user(UntagUserRequest) -> UntagUserResponse =
            |request, view| Identity::User(request.user_name()).retag(&[], &request.tag_keys, view);
    }

    reads! {
        get_user(GetUserRequest) -> GetUserResponse = |request, view, admission| {
            let user = validate::named_or_caller(request.user_name.as_deref(), &admission.principal, view)?;
            pb::GetUserResponse { user: Some(render::user(user, view)) }
        };
        list_users(ListUsersRequest) -> ListUsersResponse = |request, view| {
            let items = view.users().filter(|it| it.header.path.starts_with(request.path_prefix()));
            paged!(ListUsersResponse.users, request, items, |it| it.header.name.clone(), |it| render::user(it, view))
        };
        list_attached_user_policies(ListAttachedUserPoliciesRequest) -> ListAttachedUserPoliciesResponse =
        |request, view| {
            let items = Identity::User(request.user_name()).attached(request.path_prefix(), view)?;
            paged!(ListAttachedUserPoliciesResponse.attached_policies, request, items, |arn| *arn, |arn| render::attached(arn))
        };
        list_user_policies(ListUserPoliciesRequest) -> ListUserPoliciesResponse = |request, view| {
            let items = Identity::User(request.user_name()).find(view)?.inline.keys();
            paged!(ListUserPoliciesResponse.policy_names, request, items, |name| *name, String::clone)
        };
        get_user_policy(GetUserPolicyRequest) -> GetUserPolicyResponse = |request, view| {
            let document = Identity::User(request.user_name()).policy(request.policy_name(), view)?;
            let (user_name, policy_name) = (request.user_name.clone(), request.policy_name.clone());
            pb::GetUserPolicyResponse { user_name, policy_name, policy_document: Some(render::encoded(document)) }
        };
        list_user_tags(ListUserTagsRequest) -> ListUserTagsResponse = |request, view| {
            let items = Identity::User(request.user_name()).find(view)?.tags;
            paged!(ListUserTagsResponse.tags, request, items, |tag| tag.0, render::tag)
        };
    }
}
