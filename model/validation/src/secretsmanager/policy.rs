//! Resource policies of secrets.

use berth_proto::secretsmanager::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::iam::policy::{Document, Kind};
use berth_types::secretsmanager::command::SetSecretPolicy;
use berth_types::secretsmanager::limits::POLICY_BYTES;

use super::{arn, find, find_usable};
use crate::{Accepted, unsupported};

const PUBLIC: &str = "The policy allows every principal to access the secret.";

/// Serves a `GetResourcePolicy` request.
pub fn get(
    request: &pb::GetResourcePolicyRequest,
    view: &State,
) -> Result<pb::GetResourcePolicyResponse, ApiError> {
    if request.policy_name.is_some() {
        return Err(unsupported("PolicyName"));
    }
    let secret = find(request.secret_id(), view)?;
    Ok(pb::GetResourcePolicyResponse {
        arn: Some(arn(secret, view.scope())),
        name: Some(secret.name.clone()),
        resource_policy: secret.policy.as_ref().map(|policy| policy.text().to_owned()),
    })
}

/// Validates a `PutResourcePolicy` request. Returns the secret's ARN and name.
pub fn put(request: &pb::PutResourcePolicyRequest, view: &State) -> Accepted<(String, String)> {
    let policy = parse(request.resource_policy())?;
    if request.block_public_policy() && policy.is_public() {
        return Err(ApiError::new(Exception::PublicPolicy, PUBLIC));
    }
    set(request.secret_id(), request.policy_name.as_deref(), Some(policy), view)
}

/// Validates a `DeleteResourcePolicy` request. Returns the secret's ARN and name.
pub fn delete(request: &pb::DeleteResourcePolicyRequest, view: &State) -> Accepted<(String, String)> {
    set(request.secret_id(), request.policy_name.as_deref(), None, view)
}

/// Checks the policy in a `ValidateResourcePolicy` request.
pub fn check(
    request: &pb::ValidateResourcePolicyRequest,
    view: &State,
) -> Result<pb::ValidateResourcePolicyResponse, ApiError> {
    request.secret_id.as_deref().map(|id| find(id, view)).transpose()?;
    let is_public = parse(request.resource_policy())?.is_public();
    let error = is_public.then(|| pb::ValidationErrorsEntry {
        check_name: Some("BLOCK_PUBLIC_POLICY".to_owned()),
        error_message: Some(PUBLIC.to_owned()),
    });
    Ok(pb::ValidateResourcePolicyResponse {
        policy_validation_passed: Some(!is_public),
        validation_errors: error.into_iter().collect(),
    })
}

fn parse(text: &str) -> Result<Document, ApiError> {
    if text.len() > POLICY_BYTES {
        return Err(ApiError::invalid(format!("A resource policy can have at most {POLICY_BYTES} bytes.")));
    }
    Ok(Document::parse(text, Kind::Resource)?)
}

fn set(id: &str, name: Option<&str>, policy: Option<Document>, view: &State) -> Accepted<(String, String)> {
    if name.is_some() {
        return Err(unsupported("PolicyName"));
    }
    let secret = find_usable(id, view)?;
    let change = SetSecretPolicy { name: secret.name.clone(), suffix: secret.suffix.clone(), policy };
    Ok(((arn(secret, view.scope()), secret.name.clone()), Command::SetSecretPolicy(Box::new(change))))
}
