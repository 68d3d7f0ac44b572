//! Secrets Manager. A generated secret value changes only when its generation settings change, and a rollback restores
//! the previous value.

use serde_json::{Value, json};

use super::Progress;
use super::json::{self, fingerprint, list, merged, text};
use super::spec::Part::{Setting, Update, When};
use super::spec::Source::{Id, Path, Property};
use super::spec::{BASE, Call, Delete, Edit, Find, Read, Spec, Tagging, named};
use super::step::Step;
use crate::api::Failure;

pub(super) const TYPES: &[Spec] = &[RESOURCE_POLICY, SECRET];

const SECRETS: Spec = Spec { service: "secretsmanager", ..BASE };

const DESCRIBE: Call = Call("DescribeSecret", |r| json!({"SecretId": r.name()}));

const PASSWORD: Call = Call("GetRandomPassword", |r| {
    merged(
        r.or("GenerateSecretString", json!({})),
        &json!({"GenerateStringKey": null, "SecretStringTemplate": null}),
    )
});

const SECRET: Spec = Spec {
    name: "AWS::SecretsManager::Secret",
    naming: named("Name", 256),
    mutable: "Description GenerateSecretString SecretString Tags",
    no_effect: "KmsKeyId",
    check: |r| {
        let has_both = !r["SecretString"].is_null() && !r["GenerateSecretString"].is_null();
        has_both.then(|| "Give either SecretString or GenerateSecretString.".to_owned())
    },
    find: Find::ByName(Read::At(DESCRIBE, "")),
    create: Some(Read::At(
        Call("CreateSecret", |r| r.only("Description", json!({"Name": r.name(), "Tags": r.tags()}))),
        "",
    )),
    validated_call: Some(PASSWORD),
    id: Path("ARN"),
    attributes: &[("Id", Id)],
    tags: Some(Tagging {
        read: Read::At(DESCRIBE, "Tags"),
        put: Edit("TagResource", |r, tags| json!({"SecretId": r.id(), "Tags": tags})),
        remove: Edit("UntagResource", |r, keys| json!({"SecretId": r.id(), "TagKeys": keys})),
    }),
    parts: &[
        Update(
            "Description",
            Call("UpdateSecret", |r| json!({"SecretId": r.id(), "Description": r.or("Description", "")})),
        ),
        When("GenerateSecretString SecretString", |r, _| Box::pin(put_value(r))),
    ],
    delete: Delete::Once(Call(
        "DeleteSecret",
        |r| json!({"SecretId": r.id(), "ForceDeleteWithoutRecovery": true}),
    )),
    ..SECRETS
};

const RESOURCE_POLICY: Spec = Spec {
    name: "AWS::SecretsManager::ResourcePolicy",
    mutable: "BlockPublicPolicy ResourcePolicy",
    immutable: "SecretId",
    required: "ResourcePolicy SecretId",
    find: Find::ByName(Read::At(
        Call("GetResourcePolicy", |r| r.only("SecretId", Value::Null)),
        "ResourcePolicy",
    )),
    id: Property("SecretId"),
    attributes: &[("Id", Id)],
    parts: &[Setting("*", Call("PutResourcePolicy", |r| r.except("", Value::Null)))],
    delete: Delete::Once(Call("DeleteResourcePolicy", |r| json!({"SecretId": r.id()}))),
    ..SECRETS
};

/// Stores a new version of the secret. The version id starts with a fingerprint of the settings, so that a retry or a
/// rollback can recognise it.
async fn put_value(r: Step<'_>) -> Result<Progress, Failure> {
    let secret = r.call("DescribeSecret", json!({"SecretId": r.id()})).await?;
    let (current, previous) = (version(&secret, "AWSCURRENT"), version(&secret, "AWSPREVIOUS"));
    let is_generated = !r["GenerateSecretString"].is_null();
    let is_imported = r.old.is_some_and(serde_json::Map::is_empty) && !current.is_empty();
    if is_generated && (current.starts_with(&version_prefix(r)) || is_imported) {
        return Ok(Progress::Done);
    }
    if r.context.is_rollback && r["SecretString"].is_null() {
        if current.starts_with(&version_prefix(r.before())) && !previous.is_empty() {
            let request = json!({
                "SecretId": r.id(),
                "VersionStage": "AWSCURRENT",
                "MoveToVersionId": previous,
                "RemoveFromVersionId": current,
            });
            r.call("UpdateSecretVersionStage", request).await?;
        }
        return Ok(Progress::Done);
    }
    let value = if is_generated { generate(r).await? } else { r["SecretString"].clone() };
    if !value.is_null() {
        let id = format!(
            "{}-{}",
            version_prefix(r),
            fingerprint(&json!([r.context.step_id, r.context.is_rollback]))
        );
        r.call(
            "PutSecretValue",
            json!({"SecretId": r.id(), "SecretString": value, "ClientRequestToken": id}),
        )
        .await?;
    }
    Ok(Progress::Done)
}

/// Returns the prefix of a secret's version id: the resource's token and a hash of the generation settings. The prefix
/// reveals nothing about a literal secret value.
fn version_prefix(r: Step<'_>) -> String {
    format!("{}-{}", r.token(), fingerprint(&r["GenerateSecretString"]))
}

/// Returns the id of the secret's version that has this stage, or an empty string.
fn version(secret: &Value, stage: &str) -> String {
    let mut versions = secret["VersionIdsToStages"].as_object().into_iter().flatten();
    versions
        .find(|(_, stages)| list(stages).iter().any(|it| it == stage))
        .map(|(id, _)| id.clone())
        .unwrap_or_default()
}

async fn generate(r: Step<'_>) -> Result<Value, Failure> {
    let password = r.send(PASSWORD).await?["RandomPassword"].clone();
    let settings = &r["GenerateSecretString"];
    if json::is_blank(&settings["SecretStringTemplate"]) && settings["GenerateStringKey"].is_null() {
        return Ok(password);
    }
    match (
        serde_json::from_str(&text(&settings["SecretStringTemplate"])),
        settings["GenerateStringKey"].as_str(),
    ) {
        (Ok(Value::Object(mut template)), Some(key)) => {
            template.insert(key.to_owned(), password);
            Ok(json!(Value::Object(template).to_string()))
        }
        _ => Err(Failure::new("SecretStringTemplate must be a JSON object, and needs a GenerateStringKey.")),
    }
}
