//! Validates requests for managed policies and their versions.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::iam::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::Page;
use berth_types::iam::built_in;
use berth_types::iam::command::Command;
use berth_types::iam::entity::{ManagedPolicy, Version, split_arn};
use berth_types::iam::limits::{POLICIES, POLICY_SIZE, POLICY_VERSIONS};
use berth_types::iam::policy::Kind;

use super::identity::Identity;
use super::{
    LONG_NAME_LENGTH, check_quota, check_unused, checked_name, command, conflict, description, document,
    missing, new_header, page,
};
use crate::{Accepted, Admission, ListResult};

/// The values of `PolicyUsageFilter`.
const PERMISSIONS: &str = "PermissionsPolicy";
const BOUNDARY: &str = "PermissionsBoundary";

/// Validates a `CreatePolicy` request.
pub fn create(
    request: &pb::CreatePolicyRequest,
    view: &Installation,
    admission: &mut Admission,
) -> Accepted<ManagedPolicy> {
    let name = checked_name("policyName", request.policy_name(), LONG_NAME_LENGTH)?;
    check_unused("Policy", name, view.customer_policies().map(|policy| &policy.header.name))?;
    check_quota("PoliciesPerAccount", view.customer_policies().count() + 1, POLICIES)?;
    let policy = ManagedPolicy {
        header: new_header("ANPA", name, request.path.as_deref(), &request.tags, admission)?,
        description: description(request.description())?,
        versions: BTreeMap::from([(1, new_version(request.policy_document(), admission)?)]),
        default_version: 1,
        last_version: 1,
        is_built_in: false,
    };
    Ok((policy.clone(), command(Command::PutPolicy(policy))))
}

/// Returns the customer managed or built-in policy with this ARN.
pub fn find<'a>(arn: &str, view: &'a Installation) -> Result<&'a ManagedPolicy, ApiError> {
    account(arn)?;
    view.policy_by_arn(arn)
        .ok_or_else(|| missing(format!("Policy {arn} does not exist or is not attachable.")))
}

/// Returns a page of policies for a `ListPolicies` request.
pub fn list<'a>(request: &pb::ListPoliciesRequest, view: &'a Installation) -> ListResult<&'a ManagedPolicy> {
    let scope = one_of("scope", request.scope.as_deref(), &["All", "AWS", "Local"])?;
    let usage =
        one_of("policyUsageFilter", request.policy_usage_filter.as_deref(), &[PERMISSIONS, BOUNDARY])?;
    let attachments = view.policy_attachments().filter(|_| usage != Some(BOUNDARY));
    let used: BTreeSet<&String> =
        attachments.chain(view.boundary_uses().filter(|_| usage != Some(PERMISSIONS))).collect();
    let mut found: Vec<(String, &ManagedPolicy)> = built_in::all()
        .map(|policy| -> &'a ManagedPolicy { policy })
        .chain(view.customer_policies())
        .filter(|policy| scope != Some(if policy.is_built_in { "Local" } else { "AWS" }))
        .filter(|policy| policy.header.path.starts_with(request.path_prefix()))
        .map(|policy| (policy.arn(view.scope()), policy))
        .filter(|(arn, _)| !(request.only_attached() || usage.is_some()) || used.contains(arn))
        .collect();
    found.sort_by(|one, other| one.0.cmp(&other.0));
    let found = page(found, |(arn, _)| arn.clone(), request.marker.as_deref(), request.max_items);
    Ok(Page {
        items: found.items.into_iter().map(|(_, policy)| policy).collect(),
        next_token: found.next_token,
    })
}

/// Returns the identities for a `ListEntitiesForPolicy` request, each with its id.
pub fn entities<'a>(
    request: &pb::ListEntitiesForPolicyRequest,
    view: &'a Installation,
) -> ListResult<(Identity<'a>, &'a String)> {
    let arn = request.policy_arn();
    check_attachable(arn, view)?;
    let kinds = ["User", "Role", "Group", "LocalManagedPolicy", "AWSManagedPolicy"];
    let filter = one_of("entityFilter", request.entity_filter.as_deref(), &kinds)?;
    let usage =
        one_of("policyUsageFilter", request.policy_usage_filter.as_deref(), &[PERMISSIONS, BOUNDARY])?;
    let is_wanted = |kind: &str, path: &str, attached: &BTreeSet<String>, boundary: Option<&str>| {
        let is_attached = usage != Some(BOUNDARY) && attached.contains(arn);
        let is_boundary = usage != Some(PERMISSIONS) && boundary == Some(arn);
        (is_attached || is_boundary)
            && filter.is_none_or(|it| it == kind)
            && path.starts_with(request.path_prefix())
    };
    let groups = view.groups().filter(|it| is_wanted("Group", &it.header.path, &it.attached, None));
    let roles = view.roles().filter(|it| is_wanted("Role", &it.path, &it.attached, it.boundary.as_deref()));
    let users =
        view.users().filter(|it| is_wanted("User", &it.header.path, &it.attached, it.boundary.as_deref()));
    let all = (groups.map(|group| (Identity::Group(&group.header.name), &group.header.id)))
        .chain(roles.map(|role| (Identity::Role(&role.name), &role.id)))
        .chain(users.map(|user| (Identity::User(&user.header.name), &user.header.id)));
    let key = |(identity, _): &(Identity<'_>, _)| {
        let (kind, name) = identity.describe();
        format!("{kind}/{name}")
    };
    Ok(page(all, key, request.marker.as_deref(), request.max_items))
}

/// Validates a `DeletePolicy` request.
pub fn delete(request: &pb::DeletePolicyRequest, view: &Installation) -> Accepted<()> {
    let policy = editable(request.policy_arn(), view)?;
    if view.is_policy_in_use(request.policy_arn()) {
        return Err(conflict("Cannot delete a policy attached to entities."));
    }
    if policy.versions.len() > 1 {
        return Err(conflict(
            "This policy has more than one version. Before you delete a policy, you must delete the policy's \
             versions. The default version is deleted with the policy.",
        ));
    }
    Ok(((), command(Command::DeletePolicy(policy.header))))
}

/// Validates a `CreatePolicyVersion` request. Returns the changed policy, whose last version is the new one.
pub fn create_version(
    request: &pb::CreatePolicyVersionRequest,
    view: &Installation,
    admission: &mut Admission,
) -> Accepted<ManagedPolicy> {
    let mut policy = editable(request.policy_arn(), view)?;
    if policy.versions.len() >= POLICY_VERSIONS {
        let text = format!(
            "A managed policy can have up to {POLICY_VERSIONS} versions. Before you create a new version, you must \
             delete an existing version."
        );
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    policy.last_version += 1;
    policy.versions.insert(policy.last_version, new_version(request.policy_document(), admission)?);
    if request.set_as_default() {
        policy.default_version = policy.last_version;
    }
    Ok((policy.clone(), put_next(policy)))
}

/// Looks up a policy version by an id such as `v2`, and returns its number and the version.
pub fn version<'a>(policy: &'a ManagedPolicy, id: &str) -> Result<(&'a u32, &'a Version), ApiError> {
    let number = id.strip_prefix('v').and_then(|number| number.parse::<u32>().ok());
    let found = number.and_then(|number| policy.versions.get_key_value(&number));
    found.ok_or_else(|| missing(format!("Policy {} version {id} does not exist.", policy.header.name)))
}

/// Validates a `SetDefaultPolicyVersion` request.
pub fn set_default_version(
    request: &pb::SetDefaultPolicyVersionRequest,
    view: &Installation,
) -> Accepted<()> {
    let mut policy = editable(request.policy_arn(), view)?;
    policy.default_version = *version(&policy, request.version_id())?.0;
    Ok(((), put_next(policy)))
}

/// Validates a `DeletePolicyVersion` request.
pub fn delete_version(request: &pb::DeletePolicyVersionRequest, view: &Installation) -> Accepted<()> {
    let mut policy = editable(request.policy_arn(), view)?;
    let number = *version(&policy, request.version_id())?.0;
    if number == policy.default_version {
        return Err(conflict("Cannot delete the default version of a policy."));
    }
    policy.versions.remove(&number);
    Ok(((), put_next(policy)))
}

/// Adds and removes tags.
pub fn retag(arn: &str, put: &[pb::Tag], remove: &[String], view: &Installation) -> Accepted<()> {
    let mut policy = editable(arn, view)?;
    super::retag(&mut policy.header.tags, put, remove)?;
    Ok(((), put_next(policy)))
}

/// Checks that a policy can be attached. A policy of this account must exist. Any other policy ARN is accepted, because
/// AWS has many more managed policies than Berth has built in.
pub(super) fn check_attachable(arn: &str, view: &Installation) -> Result<(), ApiError> {
    if account(arn)? == view.scope().account { find(arn, view).map(drop) } else { Ok(()) }
}

fn account(arn: &str) -> Result<&str, ApiError> {
    let account = split_arn("policy", arn).map(|(account, ..)| account);
    account.ok_or_else(|| ApiError::invalid(format!("ARN {arn} is not valid.")))
}

fn editable(arn: &str, view: &Installation) -> Result<ManagedPolicy, ApiError> {
    let policy = find(arn, view)?;
    if policy.is_built_in {
        return Err(ApiError::new(
            Exception::AccessDenied,
            "An AWS managed policy cannot be changed or deleted.",
        ));
    }
    Ok(policy.clone())
}

fn new_version(text: &str, admission: &Admission) -> Result<Version, ApiError> {
    Ok(Version { document: document(text, Kind::Identity, POLICY_SIZE)?, created_at: admission.now })
}

fn put_next(mut policy: ManagedPolicy) -> berth_state::command::Command {
    policy.header.generation += 1;
    command(Command::PutPolicy(policy))
}

fn one_of<'a>(field: &str, given: Option<&'a str>, values: &[&str]) -> Result<Option<&'a str>, ApiError> {
    match given {
        Some(value) if !values.contains(&value) => Err(ApiError::invalid(format!(
            "Value '{value}' at '{field}' must be one of {}.",
            values.join(", ")
        ))),
        _ => Ok(given),
    }
}
