//! Validation of IAM requests: roles, and the checks that all entities share.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::iam::v1 as pb;
use berth_state::command::Command;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::Page;
use berth_types::core::tag;
use berth_types::iam::entity::Header;
use berth_types::iam::limits::{ROLES, TRUST_SIZE, WHITE_SPACE_FACTOR};
use berth_types::iam::policy::{Document, Kind};
use berth_types::iam::{self, Role};

use crate::{Accepted, Admission};

pub mod access_key;
pub mod federation;
pub mod group;
pub mod identity;
pub mod instance_profile;
pub mod login;
pub mod managed_policy;
pub mod provider;
pub mod service_linked;
pub mod simulation;
pub mod user;

/// Maximum lengths of names, descriptions and paths, in characters. Source: IAM API, `CreateRole`, `PutRolePolicy`, and
/// IAM's quotas.
const NAME_LENGTH: usize = 64;
const LONG_NAME_LENGTH: usize = 128;
const DESCRIPTION_LENGTH: usize = 1_000;
const PATH_LENGTH: usize = 512;
/// The default and the highest `MaxItems`. Source: IAM API, `ListRoles`.
const DEFAULT_PAGE_SIZE: i32 = 100;
const MAX_PAGE_SIZE: i32 = 1_000;
/// The valid range of `MaxSessionDuration`, in seconds. Source: IAM API, `CreateRole`.
const SESSION_S: std::ops::RangeInclusive<i32> = 3_600..=43_200;

/// Validates a `CreateRole` request.
pub fn create_role(
    request: &pb::CreateRoleRequest,
    view: &Installation,
    admission: &mut Admission,
) -> Accepted<String> {
    let name = checked_name("roleName", request.role_name(), NAME_LENGTH)?;
    check_unused("Role", name, view.roles().map(|role| &role.name))?;
    check_quota("RolesPerAccount", view.roles().count() + 1, ROLES)?;
    let role = Role {
        name: name.to_owned(),
        path: path(request.path.as_deref())?,
        id: new_id("AROA", admission),
        created_at: admission.now,
        description: description(request.description())?,
        trust: document(request.assume_role_policy_document(), Kind::Trust, TRUST_SIZE)?,
        max_session_s: session_s(request.max_session_duration)?.unwrap_or(3_600),
        tags: tags(&request.tags)?,
        attached: BTreeSet::new(),
        inline: BTreeMap::new(),
        boundary: identity::boundary(request.permissions_boundary.as_deref(), view)?,
        generation: 1,
    };
    Ok((role.name.clone(), Command::PutRole(Box::new(role))))
}

/// Returns the role with this name, or a `NoSuchEntity` error.
pub fn role<'a>(name: Option<&str>, view: &'a Installation) -> Result<&'a Role, ApiError> {
    let name = name.unwrap_or_default();
    view.role(name).ok_or_else(|| missing(format!("The role with name {name} cannot be found.")))
}

/// Validates an `UpdateRole` request. Omitted fields keep their current values.
pub fn update_role(request: &pb::UpdateRoleRequest, view: &Installation) -> Accepted<()> {
    let mut role = role(request.role_name.as_deref(), view)?.clone();
    if let Some(given) = &request.description {
        role.description = description(given)?;
    }
    if let Some(seconds) = session_s(request.max_session_duration)? {
        role.max_session_s = seconds;
    }
    Ok(put_next(role))
}

/// Validates an `UpdateRoleDescription` request.
pub fn update_description(
    request: &pb::UpdateRoleDescriptionRequest,
    view: &Installation,
) -> Accepted<String> {
    let mut role = role(request.role_name.as_deref(), view)?.clone();
    role.description = description(request.description())?;
    Ok((role.name.clone(), put_next(role).1))
}

/// Validates an `UpdateAssumeRolePolicy` request.
pub fn update_trust(request: &pb::UpdateAssumeRolePolicyRequest, view: &Installation) -> Accepted<()> {
    let mut role = role(request.role_name.as_deref(), view)?.clone();
    role.trust = document(request.policy_document(), Kind::Trust, TRUST_SIZE)?;
    Ok(put_next(role))
}

/// Validates a `DeleteRole` request.
pub fn delete_role(request: &pb::DeleteRoleRequest, view: &Installation) -> Accepted<()> {
    let role = role(request.role_name.as_deref(), view)?;
    check_no_policies(&role.attached, &role.inline)?;
    if view.instance_profiles().any(|profile| profile.role.as_ref() == Some(&role.name)) {
        return Err(conflict("Cannot delete entity, must remove roles from instance profile first."));
    }
    Ok(((), Command::DeleteRole(role.name.clone())))
}

/// Returns one page of `items`, which must be sorted by `key`. `marker` is the key of the last item of the previous
/// page.
pub fn page<T, K: AsRef<str>>(
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
    marker: Option<&str>,
    max_items: Option<i32>,
) -> Page<T> {
    let mut rest = items.into_iter().filter(|item| marker.is_none_or(|marker| key(item).as_ref() > marker));
    let items: Vec<T> = rest.by_ref().take(page_length(max_items)).collect();
    let next_token = rest.next().and_then(|_| items.last()).map(|last| key(last).as_ref().to_owned());
    Page { items, next_token }
}

fn page_length(max_items: Option<i32>) -> usize {
    usize::try_from(max_items.unwrap_or(DEFAULT_PAGE_SIZE).clamp(1, MAX_PAGE_SIZE)).unwrap_or(1)
}

fn command(command: iam::command::Command) -> Command {
    Command::Iam(Box::new(command))
}

fn new_id(prefix: &str, admission: &mut Admission) -> String {
    format!("{prefix}{}", &format!("{:032X}", admission.ids.number())[..17])
}

fn new_header(
    prefix: &str,
    name: &str,
    given_path: Option<&str>,
    given_tags: &[pb::Tag],
    admission: &mut Admission,
) -> Result<Header, ApiError> {
    Ok(Header {
        name: name.to_owned(),
        path: path(given_path)?,
        id: new_id(prefix, admission),
        created_at: admission.now,
        tags: tags(given_tags)?,
        generation: 1,
    })
}

fn check_unused<'a>(
    kind: &str,
    name: &str,
    mut used: impl Iterator<Item = &'a String>,
) -> Result<(), ApiError> {
    if used.any(|other| other.eq_ignore_ascii_case(name)) {
        return Err(ApiError::new(
            Exception::EntityAlreadyExists,
            format!("{kind} with name {name} already exists."),
        ));
    }
    Ok(())
}

fn check_quota(quota: &str, count: usize, limit: usize) -> Result<(), ApiError> {
    if count > limit {
        return Err(ApiError::new(
            Exception::LimitExceeded,
            format!("Cannot exceed quota for {quota}: {limit}"),
        ));
    }
    Ok(())
}

fn check_no_policies(
    attached: &BTreeSet<String>,
    inline: &BTreeMap<String, Document>,
) -> Result<(), ApiError> {
    if !attached.is_empty() {
        return Err(conflict("Cannot delete entity, must detach all policies first."));
    }
    if !inline.is_empty() {
        return Err(conflict("Cannot delete entity, must delete policies first."));
    }
    Ok(())
}

fn conflict(text: &str) -> ApiError {
    ApiError::new(Exception::DeleteConflict, text)
}

fn put_next(role: Role) -> ((), Command) {
    ((), Command::PutRole(Box::new(Role { generation: role.generation + 1, ..role })))
}

fn missing(text: String) -> ApiError {
    ApiError::new(Exception::NoSuchEntity, text)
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

/// Parses a policy that may have at most `size` characters, not counting white space.
fn document(text: &str, kind: Kind, size: usize) -> Result<Document, ApiError> {
    let bytes = size * WHITE_SPACE_FACTOR;
    let document = (text.len() <= bytes).then(|| Document::parse(text, kind)).transpose()?;
    document.filter(|document| document.size() <= size).ok_or_else(|| {
        let text =
            format!("The policy has more than {size} characters, or {bytes} bytes including white space.");
        ApiError::new(Exception::LimitExceeded, text)
    })
}

/// Adds and removes tags.
fn retag(current: &mut BTreeMap<String, String>, put: &[pb::Tag], remove: &[String]) -> Result<(), ApiError> {
    *current = tag::update(current, tags(put)?, remove, |_| {
        let text = format!("The number of tags has reached the maximum limit: {}.", tag::TAGS_PER_RESOURCE);
        ApiError::new(Exception::LimitExceeded, text)
    })?;
    Ok(())
}

fn tags(given: &[pb::Tag]) -> Result<BTreeMap<String, String>, ApiError> {
    let tags = tag::of_pairs(given.iter().map(|tag| (tag.key(), tag.value())))?;
    iam::federation::AwsRole::of(&tags)?;
    Ok(tags)
}

#[cfg(test)]
mod tests;
