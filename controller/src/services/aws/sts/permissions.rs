//! The IAM permissions that each STS operation requires.

use berth_proto::sts::v1 as pb;
use berth_validation::iam::federation::DEFAULT_TOKEN_S;

use crate::api::authorization::{Operations, Resource, declare};

/// Declares the permissions of STS. AssumeRoleWithWebIdentity has no principal, so its handler checks the role's trust
/// policy instead.
pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("sts");
    operations.any_caller(&["GetCallerIdentity", "GetSessionToken"]);
    declare!(operations, GetWebIdentityTokenRequest, |request, needs| {
        needs.keys("sts:IdentityTokenAudience", &request.audience);
        needs.key("sts:DurationSeconds", request.duration_seconds.unwrap_or(DEFAULT_TOKEN_S));
        needs.key("sts:SigningAlgorithm", request.signing_algorithm());
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        if !request.tags.is_empty() {
            needs.also("sts:TagGetWebIdentityToken", Resource::any());
        }
    });
    declare!(operations, AssumeRoleRequest, |request, needs| {
        needs.key("sts:RoleSessionName", request.role_session_name());
        needs.optional_key("sts:ExternalId", request.external_id.as_ref());
        needs.optional_key("sts:SourceIdentity", request.source_identity.as_ref());
        needs.keys("sts:TransitiveTagKeys", &request.transitive_tag_keys);
        needs.request_tags(request.tags.iter().map(|tag| (tag.key(), tag.value())));
        needs.assume("sts:AssumeRole", request.role_arn());
        let caller = needs.principal.assumed();
        needs.add_key("sts:SourceIdentity", caller.and_then(|it| it.source_identity.as_ref()));
        if !request.tags.is_empty() || caller.is_some_and(|it| !it.transitive_tag_keys.is_empty()) {
            needs.assume("sts:TagSession", request.role_arn());
        }
        if request.source_identity.is_some() || caller.is_some_and(|it| it.source_identity.is_some()) {
            needs.assume("sts:SetSourceIdentity", request.role_arn());
        }
    });
}
