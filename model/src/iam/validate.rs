//! IAM: what may be asked of roles and of identity providers. The texts are IAM's where it has one.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::iam::v1 as pb;

use crate::command::Command;
use crate::core::error::{ApiError, Exception};
use crate::core::tag;
use crate::iam::limits::{ATTACHED_POLICIES, IDENTITY_PROVIDERS, ROLES};
use crate::iam::trust::is_policy;
use crate::iam::{IdentityProvider, Role};
use crate::state::State;
use crate::validate::{Accepted, Admission};

pub mod access_key;

/// Characters of names and texts. Source: IAM API, `CreateRole`, `PutRolePolicy`, and IAM's quotas.
const NAME_LENGTH: usize = 64;
const POLICY_NAME_LENGTH: usize = 128;
const DESCRIPTION_LENGTH: usize = 1_000;
const PATH_LENGTH: usize = 512;
const TRUST_LENGTH: usize = 4_096;
const INLINE_LENGTH: usize = 10_240;
/// How long sessions may last at most. Source: IAM API, `CreateRole`.
const SESSION_S: std::ops::RangeInclusive<i32> = 3_600..=43_200;
/// Of an identity provider. Source: IAM API, `CreateOpenIDConnectProvider`.
const AUDIENCES: usize = 100;
const URL_LENGTH: usize = 255;
const THUMBPRINTS: usize = 5;

/// CreateRole.
pub fn create_role(
    request: &pb::CreateRoleRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<String> {
    let name = checked_name("roleName", request.role_name(), NAME_LENGTH)?;
    if view.roles().any(|role| role.name.eq_ignore_ascii_case(name)) {
        let text = format!("Role with name {name} already exists.");
        return Err(ApiError::new(Exception::EntityAlreadyExists, text));
    }
    if view.roles().count() >= ROLES {
        return Err(ApiError::new(
            Exception::LimitExceeded,
            format!("Cannot exceed quota for RolesPerAccount: {ROLES}"),
        ));
    }
    if request.permissions_boundary.is_some() {
        let text =
            "PermissionsBoundary: what a role may do is enforced nowhere here, so it cannot be bounded.";
        return Err(ApiError::new(Exception::UnsupportedFeature, text));
    }
    let digits = format!("{:032X}", admission.ids.number());
    let role = Role {
        name: name.to_owned(),
        path: path(request.path.as_deref())?,
        id: format!("AROA{}", &digits[..17]),
        created_at: admission.now,
        description: description(request.description())?,
        trust: document(request.assume_role_policy_document(), TRUST_LENGTH)?,
        max_session_s: session_s(request.max_session_duration)?.unwrap_or(3_600),
        tags: tags(&request.tags)?,
        attached: BTreeSet::new(),
        inline: BTreeMap::new(),
        generation: 1,
    };
    Ok((role.name.clone(), Command::PutRole(Box::new(role))))
}

/// GetRole, and whatever else asks for one.
pub fn role<'a>(name: Option<&str>, view: &'a State) -> Result<&'a Role, ApiError> {
    let name = name.unwrap_or_default();
    view.role(name).ok_or_else(|| missing(format!("The role with name {name} cannot be found.")))
}

/// UpdateRole. What is not given is as it is for a new role, but for the description, which stays.
pub fn update_role(request: &pb::UpdateRoleRequest, view: &State) -> Accepted<()> {
    let mut role = role(request.role_name.as_deref(), view)?.clone();
    if let Some(given) = &request.description {
        role.description = description(given)?;
    }
    if let Some(seconds) = session_s(request.max_session_duration)? {
        role.max_session_s = seconds;
    }
    Ok(next(role))
}

/// UpdateAssumeRolePolicy.
pub fn update_trust(request: &pb::UpdateAssumeRolePolicyRequest, view: &State) -> Accepted<()> {
    let mut role = role(request.role_name.as_deref(), view)?.clone();
    role.trust = document(request.policy_document(), TRUST_LENGTH)?;
    Ok(next(role))
}

/// DeleteRole.
pub fn delete_role(request: &pb::DeleteRoleRequest, view: &State) -> Accepted<()> {
    let role = role(request.role_name.as_deref(), view)?;
    if !role.attached.is_empty() {
        let text = "Cannot delete entity, must detach all policies first.";
        return Err(ApiError::new(Exception::DeleteConflict, text));
    }
    if !role.inline.is_empty() {
        let text = "Cannot delete entity, must delete policies first.";
        return Err(ApiError::new(Exception::DeleteConflict, text));
    }
    Ok(((), Command::DeleteRole(role.name.clone())))
}

/// AttachRolePolicy. Policies are AWS's own or elsewhere: only their names are kept.
pub fn attach(request: &pb::AttachRolePolicyRequest, view: &State) -> Accepted<()> {
    let mut role = role(request.role_name.as_deref(), view)?.clone();
    let arn = request.policy_arn();
    let is_policy =
        arn.starts_with("arn:") && arn.split(':').nth(5).is_some_and(|it| it.starts_with("policy/"));
    if !is_policy {
        return Err(ApiError::invalid(format!("ARN {arn} is not valid.")));
    }
    role.attached.insert(arn.to_owned());
    if role.attached.len() > ATTACHED_POLICIES {
        let text = format!("Cannot exceed quota for PoliciesPerRole: {ATTACHED_POLICIES}");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    Ok(next(role))
}

/// DetachRolePolicy.
pub fn detach(request: &pb::DetachRolePolicyRequest, view: &State) -> Accepted<()> {
    let mut role = role(request.role_name.as_deref(), view)?.clone();
    let arn = request.policy_arn();
    if !role.attached.remove(arn) {
        return Err(missing(format!("Policy {arn} was not found.")));
    }
    Ok(next(role))
}

/// PutRolePolicy.
pub fn put_policy(request: &pb::PutRolePolicyRequest, view: &State) -> Accepted<()> {
    let mut role = role(request.role_name.as_deref(), view)?.clone();
    let name = checked_name("policyName", request.policy_name(), POLICY_NAME_LENGTH)?;
    role.inline.insert(name.to_owned(), document(request.policy_document(), INLINE_LENGTH)?);
    if role.inline.values().map(String::len).sum::<usize>() > INLINE_LENGTH {
        let text = format!("Maximum policy size of {INLINE_LENGTH} bytes exceeded for role {}", role.name);
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    Ok(next(role))
}

/// GetRolePolicy: the document.
pub fn policy<'a>(request: &pb::GetRolePolicyRequest, view: &'a State) -> Result<&'a str, ApiError> {
    let role = role(request.role_name.as_deref(), view)?;
    let name = request.policy_name();
    role.inline.get(name).map(String::as_str).ok_or_else(|| no_policy(name))
}

/// DeleteRolePolicy.
pub fn delete_policy(request: &pb::DeleteRolePolicyRequest, view: &State) -> Accepted<()> {
    let mut role = role(request.role_name.as_deref(), view)?.clone();
    let name = request.policy_name();
    role.inline.remove(name).ok_or_else(|| no_policy(name))?;
    Ok(next(role))
}

/// TagRole.
pub fn tag_role(request: &pb::TagRoleRequest, view: &State) -> Accepted<()> {
    let mut role = role(request.role_name.as_deref(), view)?.clone();
    role.tags = tag::update(&role.tags, tags(&request.tags)?, &[], |_| {
        let text = format!("The number of tags has reached the maximum limit: {}.", tag::TAGS_PER_RESOURCE);
        ApiError::new(Exception::LimitExceeded, text)
    })?;
    Ok(next(role))
}

/// UntagRole.
pub fn untag_role(request: &pb::UntagRoleRequest, view: &State) -> Accepted<()> {
    let mut role = role(request.role_name.as_deref(), view)?.clone();
    role.tags.retain(|key, _| !request.tag_keys.contains(key));
    Ok(next(role))
}

/// CreateOpenIDConnectProvider.
pub fn create_provider(
    request: &pb::CreateOpenIdConnectProviderRequest,
    view: &State,
    admission: &Admission,
) -> Accepted<String> {
    let url = request.url();
    let place = url.strip_prefix("https://").map(|place| place.trim_end_matches('/'));
    let is_plain = |place: &&str| {
        let is_allowed = |char: char| char.is_ascii_alphanumeric() || ".-_/:~".contains(char);
        !place.is_empty()
            && !place.starts_with(['/', ':'])
            && place.len() <= URL_LENGTH
            && place.chars().all(is_allowed)
    };
    let place = place.filter(is_plain).ok_or_else(|| {
        ApiError::invalid(format!("The URL {url:?} is not valid: https://, a host, and no query, of at most {URL_LENGTH} characters."))
    })?;
    if view.identity_provider(place).is_some() {
        let text = format!("Provider with url {url} already exists.");
        return Err(ApiError::new(Exception::EntityAlreadyExists, text));
    }
    let (audiences, thumbprints) = (&request.client_ids, &request.thumbprints);
    if view.identity_providers().count() >= IDENTITY_PROVIDERS
        || audiences.len() > AUDIENCES
        || thumbprints.len() > THUMBPRINTS
    {
        let text = format!(
            "At most {IDENTITY_PROVIDERS} providers, {AUDIENCES} client ids and {THUMBPRINTS} thumbprints of each are kept."
        );
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    if let Some(long) =
        audiences.iter().chain(thumbprints).find(|text| text.is_empty() || text.len() > URL_LENGTH)
    {
        return Err(ApiError::invalid(format!("{long:?} has not 1 to {URL_LENGTH} characters.")));
    }
    let provider = IdentityProvider {
        place: place.to_owned(),
        audiences: audiences.iter().cloned().collect(),
        thumbprints: thumbprints.clone(),
        created_at: admission.now,
        tags: tags(&request.tags)?,
    };
    Ok((provider.place.clone(), Command::PutIdentityProvider(Box::new(provider))))
}

/// The identity provider of an ARN.
pub fn provider<'a>(arn: &str, view: &'a State) -> Result<&'a IdentityProvider, ApiError> {
    let mut all = view.identity_providers();
    let found = all.find(|provider| view.scope().identity_provider(&provider.place) == arn);
    found.ok_or_else(|| missing(format!("OpenIDConnect Provider not found for arn {arn}")))
}

/// DeleteOpenIDConnectProvider.
pub fn delete_provider(request: &pb::DeleteOpenIdConnectProviderRequest, view: &State) -> Accepted<()> {
    Ok(((), Command::DeleteIdentityProvider(provider(request.arn(), view)?.place.clone())))
}

fn next(role: Role) -> ((), Command) {
    ((), Command::PutRole(Box::new(Role { generation: role.generation + 1, ..role })))
}

fn missing(text: String) -> ApiError {
    ApiError::new(Exception::NoSuchEntity, text)
}

fn no_policy(name: &str) -> ApiError {
    missing(format!("The role policy with name {name} cannot be found."))
}

fn checked_name<'a>(member: &str, name: &'a str, length: usize) -> Result<&'a str, ApiError> {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "_+=,.@-".contains(char);
    if name.is_empty() || name.len() > length || !name.chars().all(is_allowed) {
        let text = format!(
            "The specified value for {member} is invalid. It must contain only alphanumeric characters and/or the \
             following: +=,.@_- and have 1 to {length} of them."
        );
        return Err(ApiError::invalid(text));
    }
    Ok(name)
}

fn path(given: Option<&str>) -> Result<String, ApiError> {
    let path = given.unwrap_or("/");
    let is_whole = path.starts_with('/') && path.ends_with('/') && path.len() <= PATH_LENGTH;
    if !is_whole || !path.bytes().all(|byte| (0x21..=0x7e).contains(&byte)) {
        let text = "The specified value for path is invalid. It must begin and end with / and contain only alphanumeric characters and/or / characters.";
        return Err(ApiError::invalid(text));
    }
    Ok(path.to_owned())
}

fn description(text: &str) -> Result<String, ApiError> {
    if text.chars().count() > DESCRIPTION_LENGTH {
        return Err(ApiError::invalid(format!(
            "The description has more than {DESCRIPTION_LENGTH} characters."
        )));
    }
    Ok(text.to_owned())
}

fn session_s(given: Option<i32>) -> Result<Option<u32>, ApiError> {
    match given {
        Some(seconds) if !SESSION_S.contains(&seconds) => {
            let (least, most) = (SESSION_S.start(), SESSION_S.end());
            Err(ApiError::invalid(format!(
                "MaxSessionDuration is {seconds}; it must be between {least} and {most}."
            )))
        }
        given => Ok(given.and_then(|seconds| u32::try_from(seconds).ok())),
    }
}

fn document(text: &str, length: usize) -> Result<String, ApiError> {
    if text.len() > length {
        return Err(ApiError::new(
            Exception::LimitExceeded,
            format!("The policy has more than {length} characters."),
        ));
    }
    if !is_policy(text) {
        let text = "This policy is not JSON with statements that have an Effect of Allow or Deny.";
        return Err(ApiError::new(Exception::MalformedPolicyDocument, text));
    }
    Ok(text.to_owned())
}

fn tags(given: &[pb::Tag]) -> Result<BTreeMap<String, String>, ApiError> {
    tag::of_pairs(given.iter().map(|tag| (tag.key(), tag.value())))
}
