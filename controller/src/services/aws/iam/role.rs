//! The handlers for IAM roles.

use berth_proto::iam::v1 as pb;
use berth_proto::iam::v1::roles_server::Roles;
use berth_validation::iam as validate;
use berth_validation::iam::identity::Identity;
use berth_validation::iam::service_linked;
use tonic::Request;

use super::macros::{changes, paged, reads};
use super::render;
use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply};

impl Roles for Handlers {
    fn create_role(&self, request: Request<pb::CreateRoleRequest>) -> Reply<'_, pb::CreateRoleResponse> {
        self.change(request, validate::create_role, |created, view| {
            Ok(pb::CreateRoleResponse {
                role: Some(render::role(
                    view.role(&created).ok_or(Error::DeletedConcurrently("the role"))?,
                    view,
                )),
            })
        })
    }

    fn update_role_description(
        &self,
        request: Request<pb::UpdateRoleDescriptionRequest>,
    ) -> Reply<'_, pb::UpdateRoleDescriptionResponse> {
        self.change(
            request,
            |request, view, _| validate::update_description(request, view),
            |updated, view| {
                Ok(pb::UpdateRoleDescriptionResponse {
                    role: Some(render::role(
                        view.role(&updated).ok_or(Error::DeletedConcurrently("the role"))?,
                        view,
                    )),
                })
            },
        )
    }

    fn create_service_linked_role(
        &self,
        request: Request<pb::CreateServiceLinkedRoleRequest>,
    ) -> Reply<'_, pb::CreateServiceLinkedRoleResponse> {
        self.change(request, service_linked::create, |created, view| {
            let role = view.role(&created).ok_or(Error::DeletedConcurrently("the role"))?;
            Ok(pb::CreateServiceLinkedRoleResponse { role: Some(render::role(role, view)) })
        })
    }

    fn delete_service_linked_role(
        &self,
        request: Request<pb::DeleteServiceLinkedRoleRequest>,
    ) -> Reply<'_, pb::DeleteServiceLinkedRoleResponse> {
        self.change(
            request,
            |request, view, _| service_linked::delete(request, view),
            |task, _| Ok(pb::DeleteServiceLinkedRoleResponse { deletion_task_id: Some(task) }),
        )
    }

    fn get_service_linked_role_deletion_status(
        &self,
        request: Request<pb::GetServiceLinkedRoleDeletionStatusRequest>,
    ) -> Reply<'_, pb::GetServiceLinkedRoleDeletionStatusResponse> {
        self.read(request, |request, _| {
            let status = service_linked::deletion_status(request.deletion_task_id())?;
            Ok(pb::GetServiceLinkedRoleDeletionStatusResponse { status: Some(status.to_owned()) })
        })
    }

    changes! {
        update_role(UpdateRoleRequest) -> UpdateRoleResponse =
            |request, view| validate::update_role(request, view);
        update_assume_role_policy(UpdateAssumeRolePolicyRequest) -> UpdateAssumeRolePolicyResponse =
            |request, view| validate::update_trust(request, view);
        delete_role(DeleteRoleRequest) -> DeleteRoleResponse =
            |request, view| validate::delete_role(request, view);
        attach_role_policy(AttachRolePolicyRequest) -> AttachRolePolicyResponse =
            |request, view| Identity::Role(request.role_name()).attach(request.policy_arn(), view);
        detach_role_policy(DetachRolePolicyRequest) -> DetachRolePolicyResponse =
            |request, view| Identity::Role(request.role_name()).detach(request.policy_arn(), view);
        put_role_policy(PutRolePolicyRequest) -> PutRolePolicyResponse = |request, view|
            Identity::Role(request.role_name()).put_policy(request.policy_name(), request.policy_document(), view);
        delete_role_policy(DeleteRolePolicyRequest) -> DeleteRolePolicyResponse =
            |request, view| Identity::Role(request.role_name()).delete_policy(request.policy_name(), view);
        put_role_permissions_boundary(PutRolePermissionsBoundaryRequest) -> PutRolePermissionsBoundaryResponse = |request, view|
            Identity::Role(request.role_name()).set_boundary(Some(request.permissions_boundary()), view);
        delete_role_permissions_boundary(DeleteRolePermissionsBoundaryRequest) -> DeleteRolePermissionsBoundaryResponse =
            |request, view| Identity::Role(request.role_name()).set_boundary(None, view);
        tag_role(TagRoleRequest) -> TagRoleResponse =
            |request, view| Identity::Role(request.role_name()).retag(&request.tags, &[], view);
        untag_role(UntagRoleRequest) -> UntagRoleResponse =
            |request, view| Identity::Role(request.role_name()).retag(&[], &request.tag_keys, view);
    }

    reads! {
        get_role(GetRoleRequest) -> GetRoleResponse = |request, view| {
            let role = validate::role(request.role_name.as_deref(), view)?;
            pb::GetRoleResponse { role: Some(render::role(role, view)) }
        };
        list_roles(ListRolesRequest) -> ListRolesResponse = |request, view| {
            let items = view.roles().filter(|it| it.path.starts_with(request.path_prefix()));
            paged!(ListRolesResponse.roles, request, items, |it| it.name.clone(), |it| render::role(it, view))
        };
        list_instance_profiles_for_role(ListInstanceProfilesForRoleRequest) -> ListInstanceProfilesForRoleResponse =
        |request, view| {
            let role = validate::role(request.role_name.as_deref(), view)?;
            let items = view.instance_profiles().filter(|it| it.role.as_ref() == Some(&role.name));
            paged!(ListInstanceProfilesForRoleResponse.instance_profiles, request, items, |it| it.header.name.clone(),
                |it| render::instance_profile(it, view))
        };
        list_attached_role_policies(ListAttachedRolePoliciesRequest) -> ListAttachedRolePoliciesResponse =
        |request, view| {
            let items = Identity::Role(request.role_name()).attached(request.path_prefix(), view)?;
            paged!(ListAttachedRolePoliciesResponse.attached_policies, request, items, |arn| *arn, |arn| render::attached(arn))
        };
        list_role_policies(ListRolePoliciesRequest) -> ListRolePoliciesResponse = |request, view| {
            let items = Identity::Role(request.role_name()).find(view)?.inline.keys();
            paged!(ListRolePoliciesResponse.policy_names, request, items, |name| *name, String::clone)
        };
        get_role_policy(GetRolePolicyRequest) -> GetRolePolicyResponse = |request, view| {
            let document = Identity::Role(request.role_name()).policy(request.policy_name(), view)?;
            let (role_name, policy_name) = (request.role_name.clone(), request.policy_name.clone());
            pb::GetRolePolicyResponse { role_name, policy_name, policy_document: Some(render::encoded(document)) }
        };
        list_role_tags(ListRoleTagsRequest) -> ListRoleTagsResponse = |request, view| {
            let items = Identity::Role(request.role_name()).find(view)?.tags;
            paged!(ListRoleTagsResponse.tags, request, items, |tag| tag.0, render::tag)
        };
    }
}
