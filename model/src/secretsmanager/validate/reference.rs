//! What a task definition refers to: the forms of `valueFrom`, of `environmentFiles` and of `credentialsParameter`.
//!
//! Errors are what the ECS agent says when it cannot start a task for them.

use crate::core::error::ApiError;
use crate::secretsmanager::validate::{self, SUFFIX_LENGTH};
use crate::secretsmanager::{Secret, SecretVersion};
use crate::ssm::parameter::Parameter;
use crate::ssm::validate::parameter;
use crate::state::State;

/// Below this path are the environment files that a definition names by the ARN of an object: bucket, then key.
pub const FILES: &str = "/s3";

/// Something sealed, and what to take out of it once it is open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// What the value is bound to.
    pub seal: String,
    /// The value, encrypted.
    pub sealed: Vec<u8>,
    /// The member of the JSON document that it is, if only that is wanted.
    pub json_key: Option<String>,
    /// What to say of it when it cannot be read.
    pub reference: String,
}

/// What a reference names, whether or not it exists.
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
    /// Of a `valueFrom`.
    pub fn of_value(value_from: &'a str) -> Self {
        if is_secret(value_from) { Self::of_credentials(value_from) } else { Self::Parameter(value_from) }
    }

    /// Of a `credentialsParameter`.
    pub fn of_credentials(reference: &str) -> Self {
        Self::Secret(parts(reference).0)
    }

    /// Of an entry of `environmentFiles`.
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

/// What a `valueFrom` means: `NAME`, `arn:…:ssm:…:parameter/NAME`, or
/// `arn:…:secretsmanager:…:secret:NAME[:json-key[:version-stage[:version-id]]]`.
pub fn resolve(value_from: &str, view: &State) -> Result<Value, String> {
    if is_secret(value_from) { of_secret(value_from, view) } else { of_parameter(value_from, view) }
}

/// What a `credentialsParameter` means: the name of a secret, or its ARN.
pub fn resolve_credentials(reference: &str, view: &State) -> Result<Value, String> {
    of_secret(reference, view)
}

/// What an entry of `environmentFiles` means if no bucket has such an object. The ARN of an object then names a parameter.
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

fn of_parameter(reference: &str, view: &State) -> Result<Value, String> {
    let invalid = |_| format!("unable to retrieve secrets from ssm: invalid parameters: {reference}");
    let (found, version, _) = parameter::select(reference, view).map_err(invalid)?;
    Ok(Value {
        seal: Parameter::seal_of(&found.name),
        sealed: version.sealed_value.clone(),
        json_key: None,
        reference: reference.to_owned(),
    })
}

fn of_secret(reference: &str, view: &State) -> Result<Value, String> {
    let (name, [json_key, stage, id]) = parts(reference);
    let (found, version) = find(&name, stage, id, view).map_err(|error| {
        let hint = namesake(&name, view).map(|arn| format!(" The secret with that name has the ARN {arn}."));
        format!(
            "unable to retrieve secret from asm: failed to fetch secret {name} from secrets manager: {}: {error}{}",
            error.exception.name(),
            hint.unwrap_or_default()
        )
    })?;
    Ok(Value {
        seal: Secret::seal_of(&found.name),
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

/// The ARN of the secret that somebody may mean whose definition was written for AWS, which gave its secret other last
/// letters. Whether they are such letters or belong to the name of another secret, only people can tell.
fn namesake(arn: &str, view: &State) -> Option<String> {
    let (bare, suffix) = arn.rsplit_once('-').filter(|_| arn.starts_with("arn:"))?;
    let found = validate::find(bare, view).ok().filter(|_| suffix.len() == SUFFIX_LENGTH)?;
    Some(validate::arn(found, view.scope()))
}

/// The secret itself, and the three parts that may follow its ARN. Empty ones count as absent.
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

    use super::*;
    use crate::command::Command;
    use crate::core::id::Region;
    use crate::fixture::Machine;
    use crate::secretsmanager::CURRENT;
    use crate::secretsmanager::command::ChangeSecret;

    /// A secret `app` whose value is one byte.
    fn app(value: u8) -> Command {
        let version = SecretVersion {
            id: "1".to_owned(),
            sealed_value: vec![value],
            is_binary: false,
            stages: vec![CURRENT.to_owned()],
            created_at: crate::fixture::START,
        };
        Command::ChangeSecret(Box::new(ChangeSecret {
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
    fn an_arn_names_one_secret_whole() {
        let mut machine = Machine::new();
        machine.must(app(1));
        machine.must(app(2).in_region(Some(&Region::new("eu-west-1"))));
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
            let found =
                resolve(&arn, &home.where_is(&arn, &home.in_region(None))).map(|value| value.sealed[0]);
            match (found, expected) {
                (Err(text), Err(end)) => assert!(text.ends_with(end), "{arn}: {text}"),
                (found, expected) => assert_eq!(found, expected.map_err(str::to_owned), "{arn}"),
            }
        }
    }

    #[test]
    fn empty_parts_keep_their_colons() {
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
