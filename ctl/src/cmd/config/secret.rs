//! Stores the secrets of a service, and finds shared ones.
//!
//! A revision names one version of each of its service's own secrets. A wrong value therefore never reaches the old
//! revision's tasks, and a rollback restores the old value.

use berth_proto::secretsmanager::v1 as secrets;
use berth_proto::ssm::v1::GetParameterRequest;
use serde_json::json;

use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::names::short;
use crate::owner;

/// Returns the name of the secret behind a service's variable. A key that is limited to the cluster may use this name.
pub(super) fn own_name(session: &Session, service: &str, variable: &str) -> String {
    format!("{}/{service}/{variable}", short(&session.cluster))
}

/// Returns the `valueFrom` of one version of a secret.
pub(super) fn pinned(arn: &str, version: &str) -> String {
    format!("{arn}:::{version}")
}

/// Stores a value unless it is the current one, and returns its `valueFrom`.
pub(super) async fn store(
    context: &Context,
    session: &Session,
    name: &str,
    value: &str,
    execution_role: Option<&str>,
) -> Result<String, Failure> {
    let (arn, version) = put(session, name, value).await.map_err(|failure| about(name, failure))?;
    if let Some(role) = execution_role
        && let Err(failure) = grant(session, &arn, role).await
    {
        context.output.note(&format!(
            "The execution role {} needs secretsmanager:GetSecretValue on {arn}, which could not be granted: {failure}",
            short(role)
        ));
    }
    Ok(pinned(&arn, &version))
}

/// Returns the `valueFrom` of an existing secret or parameter. An ARN is not looked up, because it may name another region.
pub(super) async fn reference(session: &Session, source: &str) -> Result<String, Failure> {
    if source.starts_with("arn:") {
        return Ok(source.to_owned());
    }
    if source.starts_with('/') {
        let request = GetParameterRequest { name: Some(source.to_owned()), with_decryption: None };
        return match session.client.call(request).await {
            // The execution role may be able to read what the caller cannot.
            Err(failure) if !failure.is("AccessDeniedException") => Err(about(source, failure)),
            _ => Ok(source.to_owned()),
        };
    }
    let (name, key) = source.split_once(':').unwrap_or((source, ""));
    let request = secrets::DescribeSecretRequest { secret_id: Some(name.to_owned()) };
    let found = session.client.call(request).await.map_err(|failure| about(name, failure))?;
    if found.deleted_date.is_some() {
        return Err(Failure::rejected(format!("secret {name} is scheduled for deletion"))
            .hint(format!("`berth secret restore {name}` undoes that")));
    }
    Ok(if key.is_empty() { found.arn().to_owned() } else { format!("{}:{key}::", found.arn()) })
}

/// Returns the ARN of the secret, and the id of the version with `value`.
async fn put(session: &Session, name: &str, value: &str) -> Result<(String, String), Failure> {
    let (secret_id, secret_string) = (Some(name.to_owned()), Some(value.to_owned()));
    let request = secrets::GetSecretValueRequest { secret_id: secret_id.clone(), ..Default::default() };
    if let Ok(known) = session.client.call(request).await
        && known.secret_string == secret_string
    {
        return Ok((known.arn().to_owned(), known.version_id().to_owned()));
    }
    let request = secrets::PutSecretValueRequest { secret_id, secret_string, ..Default::default() };
    match session.client.call(request.clone()).await {
        Err(failure) if failure.is("ResourceNotFoundException") => {
            let request = secrets::CreateSecretRequest {
                name: request.secret_id,
                secret_string: request.secret_string,
                tags: owner::secret(session),
                ..Default::default()
            };
            let made = session.client.call(request).await?;
            Ok((made.arn().to_owned(), made.version_id().to_owned()))
        }
        put => put.map(|put| (put.arn().to_owned(), put.version_id().to_owned())),
    }
}

/// Lets a role read a secret. An existing resource policy is never replaced.
async fn grant(session: &Session, arn: &str, role: &str) -> Result<(), Failure> {
    let role = match arn.split(':').collect::<Vec<_>>().as_slice() {
        [_, partition, _, _, account, ..] if !role.starts_with("arn:") => {
            format!("arn:{partition}:iam::{account}:role/{role}")
        }
        _ => role.to_owned(),
    };
    let secret_id = Some(arn.to_owned());
    let request = secrets::GetResourcePolicyRequest { secret_id: secret_id.clone(), policy_name: None };
    match session.client.call(request).await?.resource_policy {
        Some(policy) if policy.contains(&format!("\"{role}\"")) => return Ok(()),
        Some(_) => return Err(Failure::rejected("the secret has another resource policy")),
        None => {}
    }
    let statement = json!({
        "Effect": "Allow", "Principal": {"AWS": role}, "Action": "secretsmanager:GetSecretValue", "Resource": "*",
    });
    let resource_policy = Some(json!({"Version": "2012-10-17", "Statement": [statement]}).to_string());
    let request = secrets::PutResourcePolicyRequest { secret_id, resource_policy, ..Default::default() };
    session.client.call(request).await.map(drop)
}

fn about(name: &str, failure: Failure) -> Failure {
    Failure { message: format!("{name}: {}", failure.message), ..failure }
}
