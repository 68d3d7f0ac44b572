//! Points secrets and parameters at those of the same name in the target, and reads their values on request.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::draft::{local_arn, visit};
use super::{Aws, Draft, SecretValues, text};
use crate::failure::Failure;

const PROPERTIES: &str = "CredentialsParameter ValueFrom";

/// A value that a task definition names.
struct Source {
    /// The reference, as the task definition has it.
    given: String,
    is_secret: bool,
    /// The name or ARN, without selectors.
    id: String,
    name: String,
    /// The key within a secret's JSON.
    key: String,
    has_version: bool,
}

pub(super) async fn read(aws: &Aws, draft: &mut Draft, with_values: bool) -> Result<SecretValues, Failure> {
    let credentials = draft.values("CredentialsParameter");
    let mut sources = Vec::from_iter(
        draft.values(PROPERTIES).iter().map(|given| Source::new(given, credentials.contains(given))),
    );
    // Only the source knows whether an ARN ends with its random suffix.
    let secrets = ids(draft, &sources, true);
    for (id, found) in secrets.keys().zip(
        aws.each("secretsmanager describe-secret", secrets.keys().map(|id| json!({"SecretId": id}))).await?,
    ) {
        let Some(name) = found["Name"].as_str() else { continue };
        sources.iter_mut().filter(|one| one.id == *id).for_each(|one| name.clone_into(&mut one.name));
        draft.secret_names.insert(text(&found["ARN"]).to_owned(), name.to_owned());
        if found["RotationEnabled"] == true {
            draft.note(&format!("secret {name}"), "is rotated in the source, and the copy does not follow");
        }
    }
    for source in sources.iter_mut().filter(|one| !one.is_local(draft)) {
        // It may have the same name as one of the cluster's own region.
        let origin = Vec::from_iter(source.id.split(':').skip(3).take(2)).join("/");
        source.name = format!(
            "{}{origin}/{}",
            if source.is_secret { "" } else { "/" },
            source.name.trim_start_matches('/')
        );
    }
    let values = if with_values { values(aws, draft, &sources).await? } else { SecretValues::default() };
    for source in &sources {
        let (noun, names, copied) = match source.is_secret {
            true => ("secret", &mut draft.index.secrets, &values.secrets),
            false => ("parameter", &mut draft.index.parameters, &values.parameters),
        };
        names.insert(source.name.clone());
        let subject = &format!("{noun} {}", source.name);
        if !copied.contains_key(&source.name) {
            let reason = if with_values {
                ", because it is missing, binary, or in another region or account"
            } else {
                " without --secret-values"
            };
            draft.note(subject, format!("its value is not copied{reason}"));
        }
        if source.has_version {
            draft.note(subject, "the tasks get its current version instead of the one that they name");
        }
        source.replace(draft);
    }
    Ok(values)
}

// === impl Source ===

impl Source {
    fn new(given: &str, is_credential: bool) -> Self {
        let parts: Vec<&str> = given.split(':').collect();
        let (is_secret, name, rest) = match parts.as_slice() {
            ["arn", _, "secretsmanager", _, _, _, name, rest @ ..] => (true, *name, rest),
            ["arn", _, _, _, _, resource, rest @ ..] => {
                (false, resource.strip_prefix("parameter").unwrap_or(resource), rest)
            }
            [name, rest @ ..] => (is_credential, *name, rest),
            [] => (false, "", &[][..]),
        };
        Self {
            given: given.to_owned(),
            is_secret,
            id: parts[..parts.len() - rest.len()].join(":"),
            // `/a` and `a` are the same parameter.
            name: name
                .strip_prefix('/')
                .filter(|rest| !is_secret && !rest.contains('/'))
                .unwrap_or(name)
                .to_owned(),
            key: rest.first().filter(|_| is_secret).copied().unwrap_or_default().to_owned(),
            has_version: rest
                .iter()
                .skip(usize::from(is_secret))
                .any(|part| !matches!(*part, "" | "AWSCURRENT")),
        }
    }

    fn is_local(&self, draft: &Draft) -> bool {
        !self.id.starts_with("arn:") || self.id.contains(&format!(":{}:{}:", draft.region, draft.account))
    }

    fn arn(&self, suffix: &str) -> Value {
        match self.is_secret {
            true => local_arn("secretsmanager", &format!("secret:{}{suffix}", self.name)),
            false => local_arn("ssm", &format!("parameter/{}", self.name.trim_start_matches('/'))),
        }
    }

    fn replace(&self, draft: &mut Draft) {
        let selector = if self.key.is_empty() { String::new() } else { format!(":{}::", self.key) };
        for (_, resource) in draft.resources.values_mut() {
            let readable = draft
                .readable
                .entry(text(&resource["Properties"]["ExecutionRoleArn"]).to_owned())
                .or_default();
            visit(resource, PROPERTIES, &mut |value| {
                if *value == self.given {
                    *value = self.arn(&selector);
                    for arn in [self.arn(""), self.arn("-??????")] {
                        if !readable.contains(&arn) {
                            readable.push(arn);
                        }
                    }
                }
            });
        }
    }
}

/// Returns the names of the secrets or parameters that can be read, by id.
fn ids(draft: &Draft, sources: &[Source], is_secret: bool) -> BTreeMap<String, String> {
    sources
        .iter()
        .filter(|one| one.is_secret == is_secret && one.is_local(draft))
        .map(|one| (one.id.clone(), one.name.clone()))
        .collect()
}

async fn values(aws: &Aws, draft: &Draft, sources: &[Source]) -> Result<SecretValues, Failure> {
    let by_name =
        |ids: BTreeMap<String, String>, results: Vec<Value>, pointer: &str| -> BTreeMap<String, String> {
            ids.into_values()
                .zip(results)
                .filter_map(|(name, it)| Some((name, it.pointer(pointer)?.as_str()?.to_owned())))
                .collect()
        };
    let (secrets, parameters) = (ids(draft, sources, true), ids(draft, sources, false));
    let strings =
        aws.each("secretsmanager get-secret-value", secrets.keys().map(|id| json!({"SecretId": id}))).await?;
    let found = aws
        .each("ssm get-parameter", parameters.keys().map(|id| json!({"Name": id, "WithDecryption": true})))
        .await?;
    Ok(SecretValues {
        secrets: by_name(secrets, strings, "/SecretString"),
        parameters: by_name(parameters, found, "/Parameter/Value"),
    })
}
