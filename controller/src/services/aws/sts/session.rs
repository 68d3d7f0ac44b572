//! Builds a role session from a request: its name, duration, policies and tags.

use berth_proto::ecs::v1::Tag;
use berth_proto::sts::v1 as pb;
use berth_state::state::Installation;
use berth_types::access::{self, Mode};
use berth_types::core::arn::{Scope, fnv128};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::tag;
use berth_types::iam::policy::{Document, Kind};

use crate::api::auth::RoleSession;
use crate::api::error::Error;

/// The minimum duration of a role session. Source: STS API, `AssumeRole.DurationSeconds`.
const MIN_SECONDS: i32 = 900;
const MAX_SECONDS: i32 = 43_200;
/// The default session duration, which is also the maximum for a chained role session.
const DEFAULT_SECONDS: i32 = 3_600;
/// The allowed length of a name, in characters. Source: STS API, `AssumeRole.RoleSessionName` and `SourceIdentity`.
const NAME: std::ops::RangeInclusive<usize> = 2..=64;
/// The maximum number of managed session policies. Source: STS API, `AssumeRole.PolicyArns`.
const POLICY_ARNS: usize = 10;
/// The maximum combined size of a session's inline policy and policy ARNs. The same limit applies separately to its
/// tags. All of them are part of the token in every request.
const PACKED_BYTES: usize = 2_048;

/// Creates a session of the role with this ARN. An administrator can assume a role that does not exist in IAM, because
/// task definitions may name such roles.
pub(super) fn new(role_arn: &str, session: &str, view: &Installation) -> Result<RoleSession, Error> {
    let here = view.scope().role("/", "");
    let name = role_arn.strip_prefix(here.as_str()).map(access::role_name).filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| {
        ApiError::invalid(format!("{role_arn} is invalid: a role of this account is {here}NAME"))
    })?;
    check_name("roleSessionName", session)?;
    Ok(RoleSession {
        is_service: false,
        role: name.to_owned(),
        role_id: view.role(name).map(|role| role.id.clone()),
        session: session.to_owned(),
        is_restricted: view.role_mode(name) == Mode::Enforced,
        ..RoleSession::default()
    })
}

/// Validates the session policies of a request, and adds them to the assumed role's session.
pub(super) fn add_policies(
    role_session: &mut RoleSession,
    policy: Option<&str>,
    arns: &[pb::PolicyDescriptor],
    view: &Installation,
) -> Result<(), Error> {
    if policy.is_none() && arns.is_empty() {
        return Ok(());
    }
    if view.level() < access::LEVEL {
        let text = "Session policies are not supported until every controller is upgraded.";
        return Err(ApiError::new(Exception::UnsupportedFeature, text).into());
    }
    let bytes = policy.map_or(0, str::len) + arns.iter().map(|one| one.arn().len()).sum::<usize>();
    if arns.len() > POLICY_ARNS || bytes > PACKED_BYTES {
        let text = format!(
            "A session can have {POLICY_ARNS} PolicyArns, and {PACKED_BYTES} bytes of Policy and PolicyArns."
        );
        return Err(ApiError::invalid(text).into());
    }
    if let Some(policy) = policy {
        let document = Document::parse(policy, Kind::Identity).map_err(ApiError::from)?;
        // A session policy is not stored, so it cannot be reported later.
        if let Some(found) = document.unset_keys().find(|found| found.never_applies) {
            return Err(ApiError::new(Exception::MalformedPolicyDocument, format!("{found}.")).into());
        }
    }
    if let Some(missing) = arns.iter().find(|one| view.managed_policy(one.arn()).is_none()) {
        let text = format!("The policy {} does not exist.", missing.arn());
        return Err(ApiError::new(Exception::MalformedPolicyDocument, text).into());
    }
    role_session.policy = policy.map(str::to_owned);
    role_session.policy_arns = arns.iter().map(|one| one.arn().to_owned()).collect();
    Ok(())
}

/// Adds the session tags and the source identity, including any inherited from the caller's session.
pub(super) fn add_tags(
    role_session: &mut RoleSession,
    request: &pb::AssumeRoleRequest,
    caller: Option<&RoleSession>,
) -> Result<(), Error> {
    if let Some(caller) = caller {
        let is_transitive =
            |key: &str| caller.transitive_tag_keys.iter().any(|one| one.eq_ignore_ascii_case(key));
        role_session.tags = caller.tags.clone();
        role_session.tags.retain(|key, _| is_transitive(key));
        role_session.source_identity.clone_from(&caller.source_identity);
    }
    role_session.transitive_tag_keys = role_session.tags.keys().cloned().collect();
    let given: Vec<Tag> =
        request.tags.iter().map(|it| Tag { key: it.key.clone(), value: it.value.clone() }).collect();
    for given in tag::parse(&given)? {
        if role_session.tags.keys().any(|key| key.to_lowercase() == given.key.to_lowercase()) {
            return Err(ApiError::invalid(format!("The session tag {} is already set.", given.key)).into());
        }
        if request.transitive_tag_keys.iter().any(|key| key.eq_ignore_ascii_case(&given.key)) {
            role_session.transitive_tag_keys.push(given.key.clone());
        }
        role_session.tags.insert(given.key, given.value);
    }
    let is_tag = |key: &str| role_session.tags.keys().any(|tag| tag.eq_ignore_ascii_case(key));
    if !request.transitive_tag_keys.iter().all(|key| is_tag(key)) {
        crate::store::warning::stricter_on_aws(
            "On AWS, a transitive tag key must be one of the session tags.",
        );
    }
    if role_session.tags.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > PACKED_BYTES {
        return Err(ApiError::invalid(format!("A session can have {PACKED_BYTES} bytes of tags.")).into());
    }
    if let Some(source) = &request.source_identity {
        check_name("sourceIdentity", source)?;
        if role_session.source_identity.get_or_insert_with(|| source.clone()) != source {
            return Err(ApiError::invalid(
                "The source identity is already set for this assume role session.",
            )
            .into());
        }
    }
    Ok(())
}

/// Validates the requested session duration, and returns it or the default.
pub(super) fn seconds(
    wanted: Option<i32>,
    role_session: &RoleSession,
    is_chained: bool,
    view: &Installation,
) -> Result<i32, Error> {
    let of_role = view.role(&role_session.role).and_then(|role| i32::try_from(role.max_session_s).ok());
    let most = if is_chained { DEFAULT_SECONDS } else { of_role.unwrap_or(MAX_SECONDS) };
    let seconds = wanted.unwrap_or(DEFAULT_SECONDS);
    if seconds > most {
        let text = "The requested DurationSeconds exceeds the MaxSessionDuration set for this role.";
        return Err(ApiError::invalid(text).into());
    }
    if seconds < MIN_SECONDS {
        let text = format!("DurationSeconds is {seconds}; it must be at least {MIN_SECONDS}.");
        return Err(ApiError::invalid(text).into());
    }
    Ok(seconds)
}

/// Returns the `AssumedRoleUser` (ARN and id) of a role session.
pub(super) fn user(role_session: &RoleSession, scope: &Scope) -> pb::AssumedRoleUser {
    let RoleSession { role, role_id, session, .. } = role_session;
    // A role that does not exist in IAM gets a stable id, derived from its name.
    let derived = || format!("AROA{}", &format!("{:032X}", fnv128(role.as_bytes()))[..17]);
    pb::AssumedRoleUser {
        assumed_role_id: Some(format!("{}:{session}", role_id.clone().unwrap_or_else(derived))),
        arn: Some(format!("arn:{}:sts::{}:assumed-role/{role}/{session}", scope.partition, scope.account)),
    }
}

fn check_name(field: &str, name: &str) -> Result<(), ApiError> {
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "_+=,.@-".contains(char);
    if NAME.contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    let (least, most) = (NAME.start(), NAME.end());
    Err(ApiError::invalid(format!(
        "Value '{name}' at '{field}' failed to satisfy constraint: {least} to {most} letters, digits and _+=,.@-"
    )))
}
