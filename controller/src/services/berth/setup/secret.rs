//! Stores the secrets of a service, and finds shared ones.
//!
//! A revision names one version of each of its service's own secrets. A wrong value therefore never reaches the old
//! revision's tasks, and a rollback restores the old value.

use berth_proto::convention::{CLUSTER_TAG, pinned};
use berth_proto::secretsmanager::v1 as secrets;
use berth_proto::ssm::v1::GetParameterRequest;
use serde_json::json;
use tonic::Status;

use super::steps::{Steps, is, rejected};

/// Stores a value unless it is the current one, and returns its `valueFrom`.
pub(super) async fn store(
    steps: &Steps,
    name: &str,
    value: &str,
    execution_role: Option<&str>,
) -> Result<String, Status> {
    let (arn, version) = put(steps, name, value).await.map_err(|failure| about(name, failure))?;
    if let Some(role) = execution_role
        && let Err(failure) = grant(steps, &arn, role).await
    {
        steps.note(&format!(
            "The execution role {} needs secretsmanager:GetSecretValue on {arn}, which could not be granted: {}",
            role.rsplit('/').next().unwrap_or(role), failure.message()
        ));
    }
    Ok(pinned(&arn, &version))
}

/// Returns the `valueFrom` of an existing secret or parameter. An ARN is not looked up, because it may name another region.
pub(super) async fn reference(steps: &Steps, source: &str) -> Result<String, Status> {
    if source.starts_with("arn:") {
        return Ok(source.to_owned());
    }
    if source.starts_with('/') {
        let request = GetParameterRequest { name: Some(source.to_owned()), with_decryption: None };
        return match steps.call(request).await {
            // The execution role may be able to read what the caller cannot.
            Err(failure) if !is(&failure, "AccessDeniedException") => Err(about(source, failure)),
            _ => Ok(source.to_owned()),
        };
    }
    let (name, key) = source.split_once(':').unwrap_or((source, ""));
    let request = secrets::DescribeSecretRequest { secret_id: Some(name.to_owned()) };
    let found = steps.call(request).await.map_err(|failure| about(name, failure))?;
    if found.deleted_date.is_some() {
        return Err(rejected(format!(
            "secret {name} is scheduled for deletion: `berth secret restore {name}` undoes that"
        )));
    }
    Ok(if key.is_empty() { found.arn().to_owned() } else { format!("{}:{key}::", found.arn()) })
}

/// Returns the ARN of the secret, and the id of the version with `value`.
async fn put(steps: &Steps, name: &str, value: &str) -> Result<(String, String), Status> {
    let (secret_id, secret_string) = (Some(name.to_owned()), Some(value.to_owned()));
    let request = secrets::GetSecretValueRequest { secret_id: secret_id.clone(), ..Default::default() };
    if let Ok(known) = steps.call(request).await
        && known.secret_string == secret_string
    {
        return Ok((known.arn().to_owned(), known.version_id().to_owned()));
    }
    let request = secrets::PutSecretValueRequest { secret_id, secret_string, ..Default::default() };
    match steps.call(request.clone()).await {
        Err(failure) if is(&failure, "ResourceNotFoundException") => {
            let request = secrets::CreateSecretRequest {
                name: request.secret_id,
                secret_string: request.secret_string,
                tags: vec![secrets::Tag {
                    key: Some(CLUSTER_TAG.to_owned()),
                    value: Some(steps.cluster.clone()),
                }],
                ..Default::default()
            };
            let made = steps.call(request).await?;
            Ok((made.arn().to_owned(), made.version_id().to_owned()))
        }
        put => put.map(|put| (put.arn().to_owned(), put.version_id().to_owned())),
    }
}

/// Lets a role read a secret. An existing resource policy is never replaced.
async fn grant(steps: &Steps, arn: &str, role: &str) -> Result<(), Status> {
    let role = match arn.split(':').collect::<Vec<_>>().as_slice() {
        [_, partition, _, _, account, ..] if !role.starts_with("arn:") => {
            format!("arn:{partition}:iam::{account}:role/{role}")
        }
        _ => role.to_owned(),
    };
    let secret_id = Some(arn.to_owned());
    let request = secrets::GetResourcePolicyRequest { secret_id: secret_id.clone(), policy_name: None };
    match steps.call(request).await?.resource_policy {
        Some(policy) if policy.contains(&format!("\"{role}\"")) => return Ok(()),
        Some(_) => return Err(rejected("the secret has another resource policy")),
        None => {}
    }
    let statement = json!({
        "Effect": "Allow", "Principal": {"AWS": role}, "Action": "secretsmanager:GetSecretValue", "Resource": "*",
    });
    let resource_policy = Some(json!({"Version": "2012-10-17", "Statement": [statement]}).to_string());
    let request = secrets::PutResourcePolicyRequest { secret_id, resource_policy, ..Default::default() };
    steps.call(request).await.map(drop)
}

fn about(name: &str, failure: Status) -> Status {
    // As on AWS, this exception has no message.
    let message = if is(&failure, "ParameterNotFound") {
        "there is no parameter with this name"
    } else {
        failure.message()
    };
    Status::with_details(failure.code(), format!("{name}: {message}"), failure.details().to_vec().into())
}
