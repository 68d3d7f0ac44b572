//! The permissions that each IAM operation requires. Source: the Service Authorization Reference for IAM.

use berth_proto::iam::v1 as pb;
use berth_state::state::Installation;
use berth_types::iam::entity::{Header, arn, split_arn};
use berth_types::iam::stored_issuer;
use berth_validation::iam as validate;

use crate::api::authorization::{Needs, Operations, Resource, declare};

/// The condition key for the permissions boundary that an entity has or that the request sets. It lets a policy
/// delegate IAM safely.
const BOUNDARY: &str = "iam:PermissionsBoundary";

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("iam");
    operations.any_resource(&[
        "ListRoles",
        "ListUsers",
        "ListGroups",
        "ListPolicies",
        "ListInstanceProfiles",
        "ListOpenIDConnectProviders",
        "EnableOutboundWebIdentityFederation",
        "DisableOutboundWebIdentityFederation",
        "GetOutboundWebIdentityFederationInfo",
        "ListVirtualMFADevices",
        "SimulateCustomPolicy",
        "GetContextKeysForCustomPolicy",
        "GetServiceLinkedRoleDeletionStatus",
    ]);
    roles(operations);
    users(operations);
    credentials(operations);
    groups(operations);
    policies(operations);
    instance_profiles(operations);
    providers(operations);
}

fn roles(operations: &mut Operations) {
    declare!(
        operations,
        GetRoleRequest
            | UpdateRoleRequest
            | UpdateRoleDescriptionRequest
            | UpdateAssumeRolePolicyRequest
            | DeleteRoleRequest
            | ListInstanceProfilesForRoleRequest
            | ListAttachedRolePoliciesRequest
            | PutRolePolicyRequest
            | GetRolePolicyRequest
            | DeleteRolePolicyRequest
            | ListRolePoliciesRequest
            | DeleteRolePermissionsBoundaryRequest
            | DeleteServiceLinkedRoleRequest
            | ListRoleTagsRequest,
        |request, needs| {
            needs.on(role(request.role_name(), needs.deployment));
        }
    );
    declare!(operations, AttachRolePolicyRequest | DetachRolePolicyRequest, |request, needs| {
        needs.key("iam:PolicyARN", request.policy_arn());
        needs.on(role(request.role_name(), needs.deployment));
    });
    declare!(operations, PutRolePermissionsBoundaryRequest, |request, needs| {
        let target = role(request.role_name(), needs.deployment);
        needs.on(target.key(BOUNDARY, request.permissions_boundary()));
    });
    declare!(operations, TagRoleRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(role(request.role_name(), needs.deployment));
    });
    declare!(operations, UntagRoleRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(role(request.role_name(), needs.deployment));
    });
    declare!(operations, CreateRoleRequest, |request, needs| {
        needs.optional_key(BOUNDARY, request.permissions_boundary.as_ref());
        let new = named("role", request.path.as_deref(), request.role_name(), needs.deployment);
        create(new, "iam:TagRole", &request.tags, needs);
    });
    declare!(operations, CreateServiceLinkedRoleRequest, |request, needs| {
        let (path, name) = validate::service_linked::path_and_name(request).unwrap_or_default();
        needs.key("iam:AWSServiceName", request.aws_service_name());
        needs.on(named("role", Some(&path), &name, needs.deployment));
    });
}

fn users(operations: &mut Operations) {
    declare!(
        operations,
        DeleteUserRequest
            | ListGroupsForUserRequest
            | ListAttachedUserPoliciesRequest
            | PutUserPolicyRequest
            | GetUserPolicyRequest
            | DeleteUserPolicyRequest
            | ListUserPoliciesRequest
            | DeleteUserPermissionsBoundaryRequest
            | ListUserTagsRequest,
        |request, needs| {
            needs.on(user(request.user_name(), needs.deployment));
        }
    );
    declare!(operations, AttachUserPolicyRequest | DetachUserPolicyRequest, |request, needs| {
        needs.key("iam:PolicyARN", request.policy_arn());
        needs.on(user(request.user_name(), needs.deployment));
    });
    declare!(operations, PutUserPermissionsBoundaryRequest, |request, needs| {
        let target = user(request.user_name(), needs.deployment);
        needs.on(target.key(BOUNDARY, request.permissions_boundary()));
    });
    declare!(operations, TagUserRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(user(request.user_name(), needs.deployment));
    });
    declare!(operations, UntagUserRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(user(request.user_name(), needs.deployment));
    });
    declare!(operations, CreateUserRequest, |request, needs| {
        needs.optional_key(BOUNDARY, request.permissions_boundary.as_ref());
        let new = named("user", request.path.as_deref(), request.user_name(), needs.deployment);
        create(new, "iam:TagUser", &request.tags, needs);
    });
    declare!(operations, UpdateUserRequest, |request, needs| {
        let (name, view) = (request.user_name(), needs.deployment);
        let current = user(name, view);
        let path = request.new_path.as_deref().or_else(|| Some(&view.user(name)?.header.path));
        let renamed = named("user", path, request.new_user_name.as_deref().unwrap_or(name), view);
        needs.on(current.sub_resource(renamed.arn));
        needs.on(current);
    });
}

fn credentials(operations: &mut Operations) {
    declare!(
        operations,
        GetUserRequest
            | CreateAccessKeyRequest
            | ListAccessKeysRequest
            | UpdateAccessKeyRequest
            | DeleteAccessKeyRequest
            | GetLoginProfileRequest
            | DeleteLoginProfileRequest
            | ListServiceSpecificCredentialsRequest
            | ListSigningCertificatesRequest,
        |request, needs| {
            needs.on(user_or_caller(request.user_name.as_deref(), needs));
        }
    );
    operations.add::<pb::ListMfaDevicesRequest>("ListMFADevices", |request, needs| {
        needs.on(user_or_caller(request.user_name.as_deref(), needs));
    });
    operations.add::<pb::ListSshPublicKeysRequest>("ListSSHPublicKeys", |request, needs| {
        needs.on(user_or_caller(request.user_name.as_deref(), needs));
    });
    declare!(operations, GetAccessKeyLastUsedRequest, |request, needs| {
        needs.on(owner(request.access_key_id(), needs.deployment).unwrap_or_default());
    });
}

fn groups(operations: &mut Operations) {
    declare!(
        operations,
        GetGroupRequest
            | DeleteGroupRequest
            | AddUserToGroupRequest
            | RemoveUserFromGroupRequest
            | ListAttachedGroupPoliciesRequest
            | PutGroupPolicyRequest
            | GetGroupPolicyRequest
            | DeleteGroupPolicyRequest
            | ListGroupPoliciesRequest,
        |request, needs| {
            needs.on(group(request.group_name(), needs.deployment));
        }
    );
    declare!(operations, AttachGroupPolicyRequest | DetachGroupPolicyRequest, |request, needs| {
        needs.key("iam:PolicyARN", request.policy_arn());
        needs.on(group(request.group_name(), needs.deployment));
    });
    declare!(operations, CreateGroupRequest, |request, needs| {
        needs.on(named("group", request.path.as_deref(), request.group_name(), needs.deployment));
    });
    declare!(operations, UpdateGroupRequest, |request, needs| {
        let (name, view) = (request.group_name(), needs.deployment);
        let current = group(name, view);
        let path = request.new_path.as_deref().or_else(|| Some(&view.group(name)?.header.path));
        let renamed = named("group", path, request.new_group_name.as_deref().unwrap_or(name), view);
        needs.on(current.sub_resource(renamed.arn));
        needs.on(current);
    });
}

fn policies(operations: &mut Operations) {
    declare!(
        operations,
        GetPolicyRequest
            | DeletePolicyRequest
            | CreatePolicyVersionRequest
            | GetPolicyVersionRequest
            | ListPolicyVersionsRequest
            | SetDefaultPolicyVersionRequest
            | DeletePolicyVersionRequest
            | ListEntitiesForPolicyRequest
            | ListPolicyTagsRequest,
        |request, needs| {
            needs.on(policy(request.policy_arn(), needs.deployment));
        }
    );
    declare!(operations, TagPolicyRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(policy(request.policy_arn(), needs.deployment));
    });
    declare!(operations, UntagPolicyRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(policy(request.policy_arn(), needs.deployment));
    });
    declare!(operations, CreatePolicyRequest, |request, needs| {
        let new = named("policy", request.path.as_deref(), request.policy_name(), needs.deployment);
        create(new, "iam:TagPolicy", &request.tags, needs);
    });
    declare!(
        operations,
        SimulatePrincipalPolicyRequest | GetContextKeysForPrincipalPolicyRequest,
        |request, needs| {
            needs.on(source(request.policy_source_arn(), needs.deployment).unwrap_or_default());
        }
    );
}

fn instance_profiles(operations: &mut Operations) {
    declare!(
        operations,
        GetInstanceProfileRequest
            | DeleteInstanceProfileRequest
            | RemoveRoleFromInstanceProfileRequest
            | ListInstanceProfileTagsRequest,
        |request, needs| {
            needs.on(instance_profile(request.instance_profile_name(), needs.deployment));
        }
    );
    declare!(operations, TagInstanceProfileRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(instance_profile(request.instance_profile_name(), needs.deployment));
    });
    declare!(operations, UntagInstanceProfileRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(instance_profile(request.instance_profile_name(), needs.deployment));
    });
    declare!(operations, AddRoleToInstanceProfileRequest, |request, needs| {
        needs.on(instance_profile(request.instance_profile_name(), needs.deployment));
        needs.pass_role(request.role_name(), "ec2.amazonaws.com");
    });
    declare!(operations, CreateInstanceProfileRequest, |request, needs| {
        let new = named(
            "instance-profile",
            request.path.as_deref(),
            request.instance_profile_name(),
            needs.deployment,
        );
        create(new, "iam:TagInstanceProfile", &request.tags, needs);
    });
}

fn providers(operations: &mut Operations) {
    operations.add::<pb::CreateOpenIdConnectProviderRequest>(
        "CreateOpenIDConnectProvider",
        |request, needs| {
            let place = stored_issuer(request.url());
            let new = Resource::new(needs.deployment.scope().identity_provider(place));
            create(new, "iam:TagOpenIDConnectProvider", &request.tags, needs);
        },
    );
    operations.add::<pb::GetOpenIdConnectProviderRequest>("GetOpenIDConnectProvider", |request, needs| {
        needs.on(provider(request.arn(), needs.deployment));
    });
    operations.add::<pb::AddClientIdToOpenIdConnectProviderRequest>(
        "AddClientIDToOpenIDConnectProvider",
        |request, needs| {
            needs.on(provider(request.arn(), needs.deployment));
        },
    );
    operations.add::<pb::RemoveClientIdFromOpenIdConnectProviderRequest>(
        "RemoveClientIDFromOpenIDConnectProvider",
        |request, needs| {
            needs.on(provider(request.arn(), needs.deployment));
        },
    );
    operations.add::<pb::UpdateOpenIdConnectProviderThumbprintRequest>(
        "UpdateOpenIDConnectProviderThumbprint",
        |request, needs| {
            needs.on(provider(request.arn(), needs.deployment));
        },
    );
    operations.add::<pb::TagOpenIdConnectProviderRequest>("TagOpenIDConnectProvider", |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(provider(request.arn(), needs.deployment));
    });
    operations.add::<pb::UntagOpenIdConnectProviderRequest>(
        "UntagOpenIDConnectProvider",
        |request, needs| {
            needs.tag_keys(&request.tag_keys);
            needs.on(provider(request.arn(), needs.deployment));
        },
    );
    operations.add::<pb::ListOpenIdConnectProviderTagsRequest>(
        "ListOpenIDConnectProviderTags",
        |request, needs| {
            needs.on(provider(request.arn(), needs.deployment));
        },
    );
    operations.add::<pb::DeleteOpenIdConnectProviderRequest>(
        "DeleteOpenIDConnectProvider",
        |request, needs| {
            needs.on(provider(request.arn(), needs.deployment));
        },
    );
}

/// Declares the permissions needed to create the entity `new`. If the request has tags, the action `tag` is required
/// too.
fn create(new: Resource, tag: &str, tags: &[pb::Tag], needs: &mut Needs<'_>) {
    needs.on(new.clone());
    if !tags.is_empty() {
        request_tags(tags, needs);
        needs.also(tag, new);
    }
}

fn request_tags(tags: &[pb::Tag], needs: &mut Needs<'_>) {
    needs.request_tags(tags.iter().map(|tag| (tag.key(), tag.value())));
}

fn named(kind: &str, path: Option<&str>, name: &str, view: &Installation) -> Resource {
    Resource::new(arn(kind, path.unwrap_or("/"), name, view.scope()))
}

/// Returns the IAM resource of a stored entity, with its path and tags. If the entity does not exist, the path is `/`.
fn stored(kind: &str, name: &str, header: Option<&Header>, view: &Installation) -> Resource {
    let tags = header.into_iter().flat_map(|header| &header.tags);
    named(kind, header.map(|header| header.path.as_str()), name, view).tags(tags)
}

fn bounded(resource: Resource, boundary: Option<&String>) -> Resource {
    boundary.into_iter().fold(resource, |resource, arn| resource.key(BOUNDARY, arn))
}

fn role(name: &str, view: &Installation) -> Resource {
    let Some(role) = view.role(name) else { return named("role", None, name, view) };
    bounded(Resource::new(view.role_arn(role)).tags(&role.tags), role.boundary.as_ref())
}

fn user(name: &str, view: &Installation) -> Resource {
    let user = view.user(name);
    bounded(
        stored("user", name, user.map(|user| &user.header), view),
        user.and_then(|user| user.boundary.as_ref()),
    )
}

fn user_or_caller(name: Option<&str>, needs: &Needs<'_>) -> Resource {
    let view = needs.deployment;
    let caller = validate::user::named_or_caller(None, &needs.principal.arn(view.scope()), view).ok();
    name.or_else(|| Some(&caller?.header.name)).map(|name| user(name, view)).unwrap_or_default()
}

/// Returns the IAM resource of the user that owns an access key.
fn owner(id: &str, view: &Installation) -> Option<Resource> {
    Some(user(view.access_key(id)?.user.as_deref()?, view))
}

fn group(name: &str, view: &Installation) -> Resource {
    stored("group", name, view.group(name).map(|group| &group.header), view)
}

fn instance_profile(name: &str, view: &Installation) -> Resource {
    stored("instance-profile", name, view.instance_profile(name).map(|profile| &profile.header), view)
}

/// Returns the IAM resource of a managed policy. The ARN is used as given, because handlers accept only the exact ARN.
fn policy(arn: &str, view: &Installation) -> Resource {
    Resource::new(arn).tags(view.policy_by_arn(arn).into_iter().flat_map(|policy| &policy.header.tags))
}

fn provider(arn: &str, view: &Installation) -> Resource {
    Resource::new(arn)
        .tags(validate::provider::find(arn, view).into_iter().flat_map(|provider| &provider.tags))
}

/// Returns the IAM resource of the principal in a policy simulation. Its ARN may omit the path or name an access key.
fn source(arn: &str, view: &Installation) -> Option<Resource> {
    let name = |kind| split_arn(kind, arn).map(|(_, _, name)| name);
    (name("role").map(|name| role(name, view)))
        .or_else(|| name("group").map(|name| group(name, view)))
        .or_else(|| name("user").map(|name| owner(name, view).unwrap_or_else(|| user(name, view))))
}
