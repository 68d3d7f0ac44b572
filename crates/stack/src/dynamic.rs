//! Dynamic references, such as `{{resolve:ssm:NAME}}`. They are resolved just before a call, and secret values are never stored.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::api::{Api, Failure};
use crate::limits::DYNAMIC_REFERENCES;
use crate::resource::Properties;
use crate::template::text;

const OPEN: &str = "{{resolve:";
const PLAIN: &str = "ssm:";
const CLOSE: &str = "}}";

/// A resource's properties with their dynamic references resolved.
#[derive(Debug)]
pub struct ResolvedProperties {
    pub properties: Properties,
    /// The resolved secret values, which must not appear in a stack event.
    pub secrets: Vec<String>,
}

/// Resolves the dynamic references in all strings of `properties`.
pub async fn resolve(api: &dyn Api, properties: &Properties) -> Result<ResolvedProperties, Failure> {
    resolve_matching(api, properties, "").await
}

/// Whether a text has a reference that [`resolve_plain`] resolves.
pub fn has_plain(text: &str) -> bool {
    text.contains(&format!("{OPEN}{PLAIN}"))
}

/// Resolves only the references to plain parameters. It is for outputs, which must not reveal a secret.
pub async fn resolve_plain(api: &dyn Api, values: &Properties) -> Result<Properties, Failure> {
    Ok(resolve_matching(api, values, PLAIN).await?.properties)
}

async fn resolve_matching(
    api: &dyn Api,
    properties: &Properties,
    prefix: &str,
) -> Result<ResolvedProperties, Failure> {
    let (mut properties, mut references) = (properties.clone(), BTreeSet::new());
    for value in properties.values_mut() {
        replace(value, &mut |reference| {
            references.extend(reference.starts_with(prefix).then(|| reference.to_owned()));
            format!("{OPEN}{reference}{CLOSE}")
        });
    }
    if references.len() > DYNAMIC_REFERENCES {
        return Err(Failure::new(format!(
            "A resource can have at most {DYNAMIC_REFERENCES} dynamic references."
        )));
    }
    let (mut values, mut secrets) = (BTreeMap::new(), Vec::new());
    for reference in references {
        let value = fetch(api, &reference).await.map_err(|failure| Failure {
            message: format!("{OPEN}{reference}{CLOSE} cannot be resolved: {}", failure.message),
            ..failure
        })?;
        secrets.extend((!reference.starts_with(PLAIN)).then(|| value.clone()));
        values.insert(reference, value);
    }
    for value in properties.values_mut() {
        replace(value, &mut |reference| {
            values.get(reference).cloned().unwrap_or_else(|| format!("{OPEN}{reference}{CLOSE}"))
        });
    }
    Ok(ResolvedProperties { properties, secrets })
}

/// Replaces each dynamic reference with the result of calling `with` on the text between its braces.
fn replace(value: &mut Value, with: &mut dyn FnMut(&str) -> String) {
    match value {
        Value::String(text) if text.contains(OPEN) => {
            let (mut result, mut rest) = (String::new(), text.as_str());
            while let Some((before, (reference, after))) =
                rest.split_once(OPEN).and_then(|(a, b)| Some((a, b.split_once(CLOSE)?)))
            {
                result.extend([before, &with(reference)]);
                rest = after;
            }
            *text = result + rest;
        }
        Value::Array(items) => items.iter_mut().for_each(|item| replace(item, with)),
        Value::Object(members) => members.values_mut().for_each(|member| replace(member, with)),
        _ => {}
    }
}

async fn fetch(api: &dyn Api, reference: &str) -> Result<String, Failure> {
    match reference.split_once(':') {
        Some((service @ ("ssm" | "ssm-secure"), name)) => {
            let is_secure = service == "ssm-secure";
            let response = api
                .call("ssm", "GetParameters", json!({"Names": [name], "WithDecryption": is_secure}))
                .await?;
            let parameter = &response["Parameters"][0];
            if parameter["Type"] == "SecureString" && !is_secure {
                return Err(Failure::new("The parameter is a SecureString. Use ssm-secure."));
            }
            text(&parameter["Value"]).ok_or_else(|| Failure::new("The parameter does not exist."))
        }
        Some(("secretsmanager", rest)) => {
            let (id, [kind, key, stage, version]) = secret_parts(rest);
            if kind.is_some_and(|kind| kind != "SecretString") {
                return Err(Failure::new("Only SecretString is supported."));
            }
            let request = json!({"SecretId": id, "VersionStage": stage, "VersionId": version});
            let response = api.call("secretsmanager", "GetSecretValue", request).await?;
            let secret = text(&response["SecretString"])
                .ok_or_else(|| Failure::new("The secret has no SecretString."))?;
            let Some(key) = key else { return Ok(secret) };
            let value = serde_json::from_str::<Value>(&secret).ok().and_then(|document| text(&document[key]));
            value.ok_or_else(|| Failure::new(format!("The secret has no JSON key {key}.")))
        }
        _ => Err(Failure::new("The service must be ssm, ssm-secure or secretsmanager.")),
    }
}

/// Splits `ID:SecretString:KEY:STAGE:VERSION`, where the id may be an ARN and all other parts may be empty.
fn secret_parts(reference: &str) -> (String, [Option<&str>; 4]) {
    let mut parts = reference.split(':');
    let id: Vec<_> = parts.by_ref().take(if reference.starts_with("arn:") { 7 } else { 1 }).collect();
    (id.join(":"), std::array::from_fn(|_| parts.next().filter(|part| !part.is_empty())))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_secret_is_named_by_name_or_arn() {
        assert_eq!(secret_parts("db"), ("db".to_owned(), [None; 4]));
        let arn = "arn:aws:secretsmanager:us-east-1:1:secret:db-AbCdEf";
        let reference = format!("{arn}:SecretString:password::v1");
        assert_eq!(
            secret_parts(&reference),
            (arn.to_owned(), [Some("SecretString"), Some("password"), None, Some("v1")])
        );
    }

    #[test]
    fn a_resolved_value_is_not_searched_again() {
        let mut value = json!({"a": ["x{{resolve:one}}y{{resolve:two}}{{resolve:"]});
        replace(&mut value, &mut |reference| format!("{OPEN}{}{CLOSE}", reference.len()));
        assert_eq!(value, json!({"a": ["x{{resolve:3}}y{{resolve:3}}{{resolve:"]}));
    }

    proptest! {
        #[test]
        fn references_can_be_put_back(text in "(\\{\\{resolve:|\\}\\}|[a:{}é]){0,20}") {
            let mut value = Value::String(text.clone());
            replace(&mut value, &mut |reference| format!("{OPEN}{reference}{CLOSE}"));
            prop_assert_eq!(value, Value::String(text));
        }
    }
}
