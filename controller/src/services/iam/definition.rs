//! The service definition of IAM.

use berth_proto::iam::v1 as pb;

use crate::api::scope::request_scope;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.iam.v1",
    aws: Some(AwsService {
        signing_name: "iam",
        target_prefix: "",
        query_version: "2010-05-08",
        is_strict: false,
        is_global: true,
    }),
    is_throttled: true,
    routes: routes![pb::identity_providers_server::IdentityProvidersServer, pb::roles_server::RolesServer],
    reconcilers: &[],
};

request_scope! {
    global:
    CreateRoleRequest,
    GetRoleRequest,
    ListRolesRequest,
    UpdateRoleRequest,
    UpdateAssumeRolePolicyRequest,
    DeleteRoleRequest,
    AttachRolePolicyRequest,
    DetachRolePolicyRequest,
    ListAttachedRolePoliciesRequest,
    PutRolePolicyRequest,
    GetRolePolicyRequest,
    DeleteRolePolicyRequest,
    ListRolePoliciesRequest,
    TagRoleRequest,
    UntagRoleRequest,
    ListRoleTagsRequest,
    ListInstanceProfilesForRoleRequest,
    CreateOpenIdConnectProviderRequest,
    GetOpenIdConnectProviderRequest,
    ListOpenIdConnectProvidersRequest,
    DeleteOpenIdConnectProviderRequest,
}
