//! Resolves a task definition's references to secrets: `valueFrom`, `environmentFiles` and `credentialsParameter`.
//!
//! The error messages are those that the ECS agent reports when such a reference prevents a task from starting.

use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::secretsmanager::{Secret, SecretVersion};
use berth_types::ssm::parameter::Parameter;

use crate::secretsmanager::{self as validate, SUFFIX_LENGTH};
use crate::ssm::parameter;

/// The path prefix of parameters that substitute for S3 environment files. The full parameter name is `/s3/BUCKET/KEY`.
pub const FILES: &str = "/s3";

/// The encrypted value that a reference resolves to, and the part to extract after decrypting it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// The associated data that the value was encrypted with.
    pub associated_data: String,
    /// The ciphertext.
    pub sealed: Vec<u8>,
    /// The key to extract, if the value is a JSON object and the reference selects one of its fields.
    pub json_key: Option<String>,
    /// The original reference, for error messages.
    pub reference: String,
}

/// The resource that a reference in a task definition names, whether or not it exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source<'a> {
    /// A secret, by name or ARN.
    Secret(String),
    /// A parameter, by name or ARN, possibly with a version or label.
    Parameter(&'a str),
    /// An environment file or a log router's configuration, by the ARN of an S3 object.
    Object(&'a str),
}

// === impl Source ===

impl<'a> Source<'a> {
    /// Parses a `valueFrom` reference.
    pub fn of_value(value_from: &'a str) -> Self {
        if is_secret(value_from) { Self::of_credentials(value_from) } else { Self::Parameter(value_from) }
    }

    /// Parses a `credentialsParameter` reference.
    pub fn of_credentials(reference: &str) -> Self {
        Self::Secret(parts(reference).0)
    }

    /// Parses an entry of `environmentFiles`.
    pub fn of_file(reference: &'a str) -> Self {
        if is_object(reference) { Self::Object(reference) } else { Self::of_value(reference) }
    }
}

fn is_secret(reference: &str) -> bool {
    reference.starts_with("arn:") && reference.split(':').nth(2) == Some("secretsmanager")
}

fn is_object(reference: &str) -> bool {
    reference.split(':').nth(2) == Some("s3")
}

/// Resolves a `valueFrom` reference: `NAME`, `arn:…:ssm:…:parameter/NAME`, or
/// `arn:…:secretsmanager:…:secret:NAME[:json-key[:version-stage[:version-id]]]`.
pub fn resolve(value_from: &str, view: &State) -> Result<Value, String> {
    if is_secret(value_from) { resolve_secret(value_from, view) } else { resolve_parameter(value_from, view) }
}

/// Resolves a `credentialsParameter`, which is the name or ARN of a secret.
pub fn resolve_credentials(reference: &str, view: &State) -> Result<Value, String> {
    resolve_secret(reference, view)
}

/// Resolves an entry of `environmentFiles` that is not an existing S3 object. An object ARN then refers to the
/// parameter `/s3/BUCKET/KEY`.
pub fn resolve_file(reference: &str, view: &State) -> Result<Value, String> {
    if !is_object(reference) {
        return resolve(reference, view);
    }
    let object = reference.splitn(6, ':').nth(5).unwrap_or_default();
    let name = format!("{FILES}/{object}");
    resolve(&name, view).map_err(|_| {
        format!(
            "failed to download env files: the object {reference} does not exist, and neither does the parameter \
             {name}"
        )
    })
}

fn resolve_parameter(reference: &str, view: &State) -> Result<Value, String> {
    let invalid = |_| format!("unable to retrieve secrets from ssm: invalid parameters: {reference}");
    let (found, version, _) = parameter::select(reference, view).map_err(invalid)?;
    Ok(Value {
        associated_data: Parameter::associated_data(&found.name),
        sealed: version.sealed_value.clone(),
        json_key: None,
        reference: reference.to_owned(),
    })
}

fn resolve_secret(reference: &str, view: &State) -> Result<Value, String> {
    let (name, [json_key, stage, id]) = parts(reference);
    let (found, version) = find(&name, stage, id, view).map_err(|error| {
        let hint = similar_arn(&name, view).map(|arn| format!(" The secret with that name has the ARN {arn}."));
        format!(
            "unable to retrieve secret from asm: failed to fetch secret {name} from secrets manager: {}: {error}{}",
            error.exception.name(),
            hint.unwrap_or_default()
        )
    })?;
    Ok(Value {
        associated_data: Secret::associated_data(&found.name),
        sealed: version.sealed_value.clone(),
        json_key: json_key.map(str::to_owned),
        reference: reference.to_owned(),
    })
}

fn find<'a>(
    name: &str,
    stage: Option<&str>,
    id: Option<&str>,
    view: &'a State,
) -> Result<(&'a std::sync::Arc<Secret>, &'a SecretVersion), ApiError> {
    let request = berth_proto::secretsmanager::v1::GetSecretValueRequest {
        secret_id: Some(name.to_owned()),
        version_id: id.map(str::to_owned),
        version_stage: stage.map(str::to_owned),
    };
    validate::value(&request, view)
}

/// Returns the ARN of a secret whose name matches `arn` without its suffix, as a hint for an error message. An ARN in a
/// task definition written for AWS ends in the random suffix that AWS generated. The matching secret is not used
/// automatically, because the apparent suffix could be part of another secret's name.
fn similar_arn(arn: &str, view: &State) -> Option<String> {
    let (bare, suffix) = arn.rsplit_once('-').filter(|_| arn.starts_with("arn:"))?;
    let found = validate::find(bare, view).ok().filter(|_| suffix.len() == SUFFIX_LENGTH)?;
    Some(validate::arn(found, view.scope()))
}

/// Splits a reference into the secret's name or ARN, and the optional JSON key, version stage and version id. Empty
/// parts count as absent.
fn parts(reference: &str) -> (String, [Option<&str>; 3]) {
    if !reference.starts_with("arn:") {
        return (reference.to_owned(), [None; 3]);
    }
    let fields: Vec<&str> = reference.split(':').collect();
    let (arn, rest) = fields.split_at(fields.len().min(7));
    let part = |at: usize| rest.get(at).copied().filter(|text| !text.is_empty());
    (arn.join(":"), [part(0), part(1), part(2)])
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use berth_state::command::Command;
    use berth_state::fixture::Machine;
    use berth_types::core::id::Region;
    use berth_types::secretsmanager::CURRENT;
    use berth_types::secretsmanager::command::ChangeSecret;

    use super::*;

    /// Returns the command that creates a secret `app` with a one-byte value.
    fn app(value: u8) -> Command {
        let version = SecretVersion {
            id: "1".to_owned(),
            sealed_value: vec![value],
            is_binary: false,
            stages: vec![CURRENT.to_owned()],
            created_at: berth_state::fixture::START,
        };
        Command::ChangeSecret(Box::new(ChangeSecret {
            evicted: None,
            name: "app".to_owned(),
            seen: 0,
            suffix: "AbCdEf".to_owned(),
            description: None,
            key_id: None,
            version: Some(version),
            deletion: None,
            tags: None,
        }))
    }

    #[test]
    fn an_arn_must_match_the_region_account_and_suffix_of_the_secret() {
        let mut machine = Machine::new();
        machine.must_apply(app(1));
        machine.must_apply(app(2).in_region(Some(&Region::new("eu-west-1"))));
        let home = Arc::new(machine.state);
        let rows = [
            ("us-east-1:000000000000:secret:app-AbCdEf", Ok(1)),
            ("us-east-1:000000000000:secret:app", Ok(1)),
            ("eu-west-1:000000000000:secret:app-AbCdEf", Ok(2)),
            ("ap-south-1:000000000000:secret:app-AbCdEf", Err("can't find the specified secret.")),
            ("us-east-1:999988887777:secret:app-AbCdEf", Err("can't find the specified secret.")),
            (
                "us-east-1:000000000000:secret:app-apikey",
                Err("has the ARN arn:aws:secretsmanager:us-east-1:000000000000:secret:app-AbCdEf."),
            ),
        ];
        for (rest, expected) in rows {
            let arn = format!("arn:aws:secretsmanager:{rest}");
            let found = resolve(&arn, &home.region_of_reference(&arn, &home.in_region(None)))
                .map(|value| value.sealed[0]);
            match (found, expected) {
                (Err(text), Err(end)) => assert!(text.ends_with(end), "{arn}: {text}"),
                (found, expected) => assert_eq!(found, expected.map_err(str::to_owned), "{arn}"),
            }
        }
    }

    #[test]
    fn empty_parts_of_a_reference_count_as_absent() {
        let arn = "arn:aws:secretsmanager:us-east-1:000000000000:secret:db-AbCdEf";
        let rows = [
            (String::new(), [None, None, None]),
            (":user".to_owned(), [Some("user"), None, None]),
            (":user::".to_owned(), [Some("user"), None, None]),
            ("::AWSPREVIOUS:".to_owned(), [None, Some("AWSPREVIOUS"), None]),
            (":::1234".to_owned(), [None, None, Some("1234")]),
        ];
        for (rest, expected) in rows {
            assert_eq!(parts(&format!("{arn}{rest}")), (arn.to_owned(), expected), "{rest}");
        }
        assert_eq!(parts("db").0, "db");
    }
}
