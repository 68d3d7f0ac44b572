//! The handlers for IAM groups.

use berth_proto::iam::v1 as pb;
use berth_proto::iam::v1::groups_server::Groups;
use berth_validation::iam::identity::Identity;
use berth_validation::iam::{group as validate, user};
use tonic::Request;

use super::macros::{changes, paged, reads};
use super::render;
use crate::api::handlers::{Handlers, Reply};

impl Groups for Handlers {
    fn create_group(&self, request: Request<pb::CreateGroupRequest>) -> Reply<'_, pb::CreateGroupResponse> {
        self.change(request, validate::create, |created, view| {
            Ok(pb::CreateGroupResponse { group: Some(render::group(&created, view)) })
        })
    }

    changes! {
        update_group(UpdateGroupRequest) -> UpdateGroupResponse =
            |request, view| validate::update(request, view);
        delete_group(DeleteGroupRequest) -> DeleteGroupResponse =
            |request, view| validate::delete(request, view);
        add_user_to_group(AddUserToGroupRequest) -> AddUserToGroupResponse =
            |request, view| validate::add_user(request, view);
        remove_user_from_group(RemoveUserFromGroupRequest) -> RemoveUserFromGroupResponse =
            |request, view| validate::remove_user(request, view);
        attach_group_policy(AttachGroupPolicyRequest) -> AttachGroupPolicyResponse =
            |request, view| Identity::Group(request.group_name()).attach(request.policy_arn(), view);
        detach_group_policy(DetachGroupPolicyRequest) -> DetachGroupPolicyResponse =
            |request, view| Identity::Group(request.group_name()).detach(request.policy_arn(), view);
        put_group_policy(PutGroupPolicyRequest) -> PutGroupPolicyResponse = |request, view|
            Identity::Group(request.group_name()).put_policy(request.policy_name(), request.policy_document(), view);
        delete_group_policy(DeleteGroupPolicyRequest) -> DeleteGroupPolicyResponse =
            |request, view| Identity::Group(request.group_name()).delete_policy(request.policy_name(), view);
    }

    reads! {
        get_group(GetGroupRequest) -> GetGroupResponse = |request, view| {
            let group = Some(render::group(validate::find(request.group_name(), view)?, view));
            let items = view.users_in(request.group_name());
            let page = paged!(GetGroupResponse.users, request, items, |it| it.header.name.clone(),
                |it| render::user(it, view));
            pb::GetGroupResponse { group, ..page }
        };
        list_groups(ListGroupsRequest) -> ListGroupsResponse = |request, view| {
            let items = view.groups().filter(|it| it.header.path.starts_with(request.path_prefix()));
            paged!(ListGroupsResponse.groups, request, items, |it| it.header.name.clone(), |it| render::group(it, view))
        };
        list_groups_for_user(ListGroupsForUserRequest) -> ListGroupsForUserResponse = |request, view| {
            let items = user::find(request.user_name(), view)?.groups.iter().filter_map(|name| view.group(name));
            paged!(ListGroupsForUserResponse.groups, request, items, |it| it.header.name.clone(),
                |it| render::group(it, view))
        };
        list_attached_group_policies(ListAttachedGroupPoliciesRequest) -> ListAttachedGroupPoliciesResponse =
        |request, view| {
            let items = Identity::Group(request.group_name()).attached(request.path_prefix(), view)?;
            paged!(ListAttachedGroupPoliciesResponse.attached_policies, request, items, |arn| *arn, |arn| render::attached(arn))
        };
        list_group_policies(ListGroupPoliciesRequest) -> ListGroupPoliciesResponse = |request, view| {
            let items = Identity::Group(request.group_name()).find(view)?.inline.keys();
            paged!(ListGroupPoliciesResponse.policy_names, request, items, |name| *name, String::clone)
        };
        get_group_policy(GetGroupPolicyRequest) -> GetGroupPolicyResponse = |request, view| {
            let document = Identity::Group(request.group_name()).policy(request.policy_name(), view)?;
            let (group_name, policy_name) = (request.group_name.clone(), request.policy_name.clone());
            pb::GetGroupPolicyResponse { group_name, policy_name, policy_document: Some(render::encoded(document)) }
        };
    }
}
