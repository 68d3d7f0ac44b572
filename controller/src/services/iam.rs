//! Roles and identity providers of IAM: the handlers. What is given is kept and told; nothing here enforces it.

use std::collections::BTreeMap;

use berth_model::iam::{Role, validate};
use berth_model::state::State;
use berth_proto::iam::v1 as pb;
use berth_proto::iam::v1::identity_providers_server::IdentityProviders;
use berth_proto::iam::v1::roles_server::Roles;
use tonic::Request;

use crate::api::error::Error;
use crate::api::handlers::{Answer, Handlers};

pub(super) mod definition;

/// Roles in one answer, unless less is asked for. Source: IAM API, `ListRoles.MaxItems`.
const PAGE: i32 = 100;
const MOST: i32 = 1_000;

const GONE: Error = Error::Vanished("the role");

/// A handler that changes a role and has nothing to tell.
macro_rules! changes {
    ($handlers:ident, $request:ident, $validate:expr, $answer:expr) => {{
        let change = |request: &_, view: &_, _: &mut _| $validate(request, view);
        $handlers.change($request, change, |(), _| Ok($answer)).await
    }};
}

impl Roles for Handlers {
    async fn create_role(&self, request: Request<pb::CreateRoleRequest>) -> Answer<pb::CreateRoleResponse> {
        let answer = self.change(request, validate::create_role, |name, view| {
            let role = Some(role(view.role(&name).ok_or(GONE)?, view));
            Ok(pb::CreateRoleResponse { role })
        });
        answer.await
    }

    async fn get_role(&self, request: Request<pb::GetRoleRequest>) -> Answer<pb::GetRoleResponse> {
        let answer = self.read(request, |request, view| {
            let role = Some(role(validate::role(request.role_name.as_deref(), view)?, view));
            Ok(pb::GetRoleResponse { role })
        });
        answer.await
    }

    async fn list_roles(&self, request: Request<pb::ListRolesRequest>) -> Answer<pb::ListRolesResponse> {
        let answer = self.read(request, |request, view| {
            let most = usize::try_from(request.max_items.unwrap_or(PAGE).clamp(1, MOST)).unwrap_or(1);
            let after = |role: &&Role| request.marker.as_deref().is_none_or(|marker| *role.name > *marker);
            let below = |role: &&Role| role.path.starts_with(request.path_prefix.as_deref().unwrap_or("/"));
            let mut found = view.roles().filter(after).filter(below);
            let page: Vec<&Role> = found.by_ref().take(most).collect();
            let is_truncated = found.next().is_some();
            Ok(pb::ListRolesResponse {
                marker: page.last().filter(|_| is_truncated).map(|role| role.name.clone()),
                roles: page.into_iter().map(|one| role(one, view)).collect(),
                is_truncated: Some(is_truncated),
            })
        });
        answer.await
    }

    async fn update_role(&self, request: Request<pb::UpdateRoleRequest>) -> Answer<pb::UpdateRoleResponse> {
        changes!(self, request, validate::update_role, pb::UpdateRoleResponse {})
    }

    async fn update_assume_role_policy(
        &self,
        request: Request<pb::UpdateAssumeRolePolicyRequest>,
    ) -> Answer<pb::UpdateAssumeRolePolicyResponse> {
        changes!(self, request, validate::update_trust, pb::UpdateAssumeRolePolicyResponse {})
    }

    async fn delete_role(&self, request: Request<pb::DeleteRoleRequest>) -> Answer<pb::DeleteRoleResponse> {
        changes!(self, request, validate::delete_role, pb::DeleteRoleResponse {})
    }

    async fn attach_role_policy(
        &self,
        request: Request<pb::AttachRolePolicyRequest>,
    ) -> Answer<pb::AttachRolePolicyResponse> {
        changes!(self, request, validate::attach, pb::AttachRolePolicyResponse {})
    }

    async fn detach_role_policy(
        &self,
        request: Request<pb::DetachRolePolicyRequest>,
    ) -> Answer<pb::DetachRolePolicyResponse> {
        changes!(self, request, validate::detach, pb::DetachRolePolicyResponse {})
    }

    async fn list_attached_role_policies(
        &self,
        request: Request<pb::ListAttachedRolePoliciesRequest>,
    ) -> Answer<pb::ListAttachedRolePoliciesResponse> {
        let answer = self.read(request, |request, view| {
            let role = validate::role(request.role_name.as_deref(), view)?;
            let policy = |arn: &String| pb::AttachedPolicy {
                policy_name: arn.rsplit('/').next().map(str::to_owned),
                policy_arn: Some(arn.clone()),
            };
            let attached_policies = role.attached.iter().map(policy).collect();
            Ok(pb::ListAttachedRolePoliciesResponse { attached_policies, is_truncated: Some(false) })
        });
        answer.await
    }

    async fn put_role_policy(
        &self,
        request: Request<pb::PutRolePolicyRequest>,
    ) -> Answer<pb::PutRolePolicyResponse> {
        changes!(self, request, validate::put_policy, pb::PutRolePolicyResponse {})
    }

    async fn get_role_policy(
        &self,
        request: Request<pb::GetRolePolicyRequest>,
    ) -> Answer<pb::GetRolePolicyResponse> {
        let answer = self.read(request, |request, view| {
            let policy_document = Some(encoded(validate::policy(request, view)?));
            let (role_name, policy_name) = (request.role_name.clone(), request.policy_name.clone());
            Ok(pb::GetRolePolicyResponse { role_name, policy_name, policy_document })
        });
        answer.await
    }

    async fn delete_role_policy(
        &self,
        request: Request<pb::DeleteRolePolicyRequest>,
    ) -> Answer<pb::DeleteRolePolicyResponse> {
        changes!(self, request, validate::delete_policy, pb::DeleteRolePolicyResponse {})
    }

    async fn list_role_policies(
        &self,
        request: Request<pb::ListRolePoliciesRequest>,
    ) -> Answer<pb::ListRolePoliciesResponse> {
        let answer = self.read(request, |request, view| {
            let role = validate::role(request.role_name.as_deref(), view)?;
            let policy_names = role.inline.keys().cloned().collect();
            Ok(pb::ListRolePoliciesResponse { policy_names, is_truncated: Some(false) })
        });
        answer.await
    }

    async fn tag_role(&self, request: Request<pb::TagRoleRequest>) -> Answer<pb::TagRoleResponse> {
        changes!(self, request, validate::tag_role, pb::TagRoleResponse {})
    }

    async fn untag_role(&self, request: Request<pb::UntagRoleRequest>) -> Answer<pb::UntagRoleResponse> {
        changes!(self, request, validate::untag_role, pb::UntagRoleResponse {})
    }

    async fn list_role_tags(
        &self,
        request: Request<pb::ListRoleTagsRequest>,
    ) -> Answer<pb::ListRoleTagsResponse> {
        let answer = self.read(request, |request, view| {
            let tags = tags(&validate::role(request.role_name.as_deref(), view)?.tags);
            Ok(pb::ListRoleTagsResponse { tags, is_truncated: Some(false) })
        });
        answer.await
    }

    async fn list_instance_profiles_for_role(
        &self,
        request: Request<pb::ListInstanceProfilesForRoleRequest>,
    ) -> Answer<pb::ListInstanceProfilesForRoleResponse> {
        let answer = self.read(request, |request, view| {
            validate::role(request.role_name.as_deref(), view)?;
            let instance_profiles = Vec::new();
            Ok(pb::ListInstanceProfilesForRoleResponse { instance_profiles, is_truncated: Some(false) })
        });
        answer.await
    }
}

impl IdentityProviders for Handlers {
    async fn create_open_id_connect_provider(
        &self,
        request: Request<pb::CreateOpenIdConnectProviderRequest>,
    ) -> Answer<pb::CreateOpenIdConnectProviderResponse> {
        let create =
            |request: &_, view: &_, admission: &mut _| validate::create_provider(request, view, admission);
        let answer = self.change(request, create, |place, view| {
            let provider = view.identity_provider(&place).ok_or(Error::Vanished("the identity provider"))?;
            let arn = Some(view.scope().identity_provider(&place));
            Ok(pb::CreateOpenIdConnectProviderResponse { arn, tags: tags(&provider.tags) })
        });
        answer.await
    }

    async fn get_open_id_connect_provider(
        &self,
        request: Request<pb::GetOpenIdConnectProviderRequest>,
    ) -> Answer<pb::GetOpenIdConnectProviderResponse> {
        let answer = self.read(request, |request, view| {
            let provider = validate::provider(request.arn(), view)?;
            Ok(pb::GetOpenIdConnectProviderResponse {
                url: Some(provider.place.clone()),
                client_ids: provider.audiences.iter().cloned().collect(),
                thumbprints: provider.thumbprints.clone(),
                create_date: Some(provider.created_at.to_message()),
                tags: tags(&provider.tags),
            })
        });
        answer.await
    }

    async fn list_open_id_connect_providers(
        &self,
        request: Request<pb::ListOpenIdConnectProvidersRequest>,
    ) -> Answer<pb::ListOpenIdConnectProvidersResponse> {
        let answer = self.read(request, |_, view| {
            let arn = |place: &str| Some(view.scope().identity_provider(place));
            let entries =
                view.identity_providers().map(|one| pb::OpenIdConnectProviderEntry { arn: arn(&one.place) });
            Ok(pb::ListOpenIdConnectProvidersResponse { providers: entries.collect() })
        });
        answer.await
    }

    async fn delete_open_id_connect_provider(
        &self,
        request: Request<pb::DeleteOpenIdConnectProviderRequest>,
    ) -> Answer<pb::DeleteOpenIdConnectProviderResponse> {
        changes!(self, request, validate::delete_provider, pb::DeleteOpenIdConnectProviderResponse {})
    }
}

fn role(role: &Role, view: &State) -> pb::Role {
    pb::Role {
        path: Some(role.path.clone()),
        role_name: Some(role.name.clone()),
        role_id: Some(role.id.clone()),
        arn: Some(view.scope().role(&role.path, &role.name)),
        create_date: Some(role.created_at.to_message()),
        assume_role_policy_document: Some(encoded(&role.trust)),
        description: Some(role.description.clone()).filter(|text| !text.is_empty()),
        max_session_duration: i32::try_from(role.max_session_s).ok(),
        tags: tags(&role.tags),
    }
}

fn tags(tags: &BTreeMap<String, String>) -> Vec<pb::Tag> {
    tags.iter().map(|(key, value)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) }).collect()
}

/// A document as IAM answers it: in percent-encoding, in which a space is no plus.
fn encoded(document: &str) -> String {
    form_urlencoded::byte_serialize(document.as_bytes()).collect::<String>().replace('+', "%20")
}
