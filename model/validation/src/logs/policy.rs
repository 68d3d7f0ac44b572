//! Resource policies of CloudWatch Logs.
//!
//! On AWS they let other services write to log groups. Berth does not evaluate them, so an `Allow` has no effect, and a
//! policy with a `Deny` is rejected.

use berth_proto::logs::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::page::Order;
use berth_types::logs::limits::RESOURCE_POLICIES;
use berth_types::logs::{ResourcePolicy, SetPolicy};
use serde_json::Value;

use super::{find_by_arn, page_of};
use crate::{Accepted, Admission, ListResult};

/// The maximum length of a policy. Source: CloudWatch Logs API, `PutResourcePolicy.policyDocument`.
const DOCUMENT_LENGTH: usize = 5_120;
const NAME_LENGTH: usize = 255;

/// Validates a `PutResourcePolicy` request, and returns the policy as it will be stored.
pub fn put(
    request: &pb::PutResourcePolicyRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<pb::ResourcePolicy> {
    let key = key(request.policy_name(), request.resource_arn(), view)?;
    check_document(request.policy_document())?;
    let seen = generation(&key, request.expected_revision_id(), view)?;
    let named = view.log_policies.keys().filter(|key| !is_of_group(key));
    if seen == 0 && !is_of_group(&key) && named.count() >= RESOURCE_POLICIES {
        let text = format!("A region can have at most {RESOURCE_POLICIES} resource policies.");
        return Err(ApiError::new(Exception::LimitExceeded, text));
    }
    let document = request.policy_document().to_owned();
    let policy = ResourcePolicy { document, updated_at: admission.now, generation: seen + 1 };
    Ok((
        to_api(&key, &policy),
        Command::SetLogPolicy(Box::new(SetPolicy { key, seen, policy: Some(policy) })),
    ))
}

/// Returns a page of policies for a `DescribeResourcePolicies` request.
pub fn describe(
    request: &pb::DescribeResourcePoliciesRequest,
    view: &State,
) -> ListResult<pb::ResourcePolicy> {
    let bounds = page_of(request.next_token.as_deref(), request.limit)?;
    let arn = request.resource_arn().trim_end_matches(":*");
    let of_groups = match request.policy_scope() {
        "" => !arn.is_empty(),
        "ACCOUNT" => false,
        "RESOURCE" => true,
        other => {
            return Err(ApiError::invalid(format!("policyScope must be ACCOUNT or RESOURCE, is {other:?}.")));
        }
    };
    let found = view
        .log_policies
        .iter()
        .filter(|(key, _)| is_of_group(key) == of_groups && (arn.is_empty() || *key == arn));
    let policies = found.map(|(key, policy)| to_api(key, policy));
    Ok(bounds.paginate(policies, Order::Ascending, |policy| {
        format!("{}{}", policy.policy_name(), policy.resource_arn())
    }))
}

/// Validates a `DeleteResourcePolicy` request.
pub fn delete(request: &pb::DeleteResourcePolicyRequest, view: &State) -> Accepted<()> {
    let key = key(request.policy_name(), request.resource_arn(), view)?;
    if !view.log_policies.contains_key(&key) {
        return Err(ApiError::new(
            Exception::ResourceNotFound,
            format!("The resource policy {key} does not exist."),
        ));
    }
    let seen = generation(&key, request.expected_revision_id(), view)?;
    Ok(((), Command::SetLogPolicy(Box::new(SetPolicy { key, seen, policy: None }))))
}

/// Returns the key of a policy in [`berth_types::logs::Policies`]: its log group's ARN if one is given, otherwise its name.
fn key(name: &str, resource_arn: &str, view: &State) -> Result<String, ApiError> {
    if !resource_arn.is_empty() {
        return Ok(view.scope().log_group(&find_by_arn(resource_arn, view)?.name));
    }
    if !(1..=NAME_LENGTH).contains(&name.len()) || is_of_group(name) {
        return Err(ApiError::invalid(format!(
            "Specify a resourceArn, or a policyName of 1 to {NAME_LENGTH} characters that is not an ARN."
        )));
    }
    Ok(name.to_owned())
}

fn is_of_group(key: &str) -> bool {
    key.starts_with("arn:")
}

/// Returns the stored policy's generation, or 0 if there is no policy. Returns an error if the client sent a different
/// `expectedRevisionId`.
fn generation(key: &str, expected: &str, view: &State) -> Result<u64, ApiError> {
    let current = view.log_policies.get(key).map_or(0, |known| known.generation);
    if expected.is_empty() || expected == current.to_string() {
        return Ok(current);
    }
    Err(ApiError::invalid(format!(
        "expectedRevisionId is {expected}, but the policy is at revision {current}."
    )))
}

fn check_document(text: &str) -> Result<(), ApiError> {
    if text.chars().count() > DOCUMENT_LENGTH {
        return Err(ApiError::invalid(format!(
            "policyDocument can have at most {DOCUMENT_LENGTH} characters."
        )));
    }
    let document: Value = serde_json::from_str(text)
        .map_err(|error| ApiError::invalid(format!("policyDocument is not valid JSON: {error}.")))?;
    let statement = &document["Statement"];
    let statements = statement.as_array().map_or_else(|| std::slice::from_ref(statement), Vec::as_slice);
    match statements
        .iter()
        .map(|statement| statement["Effect"].as_str())
        .find(|effect| *effect != Some("Allow"))
    {
        None => Ok(()),
        Some(Some("Deny")) => Err(ApiError::invalid(
            "Deny statements are not supported, because resource policies of log groups are not evaluated. Use IAM policies.",
        )),
        Some(_) => Err(ApiError::invalid("policyDocument must have statements with the Effect Allow.")),
    }
}

fn to_api(key: &str, policy: &ResourcePolicy) -> pb::ResourcePolicy {
    let of_group = is_of_group(key);
    pb::ResourcePolicy {
        policy_name: (!of_group).then(|| key.to_owned()),
        policy_document: Some(policy.document.clone()),
        last_updated_time: Some(policy.updated_at.unix_ms()),
        policy_scope: Some(if of_group { "RESOURCE" } else { "ACCOUNT" }.to_owned()),
        resource_arn: of_group.then(|| key.to_owned()),
        revision_id: of_group.then(|| policy.generation.to_string()),
    }
}
