//! Parses a Copilot manifest: substitutes `${NAME}`, and merges an environment's overrides.

use serde_json::Value;

use super::Target;
use crate::cmd::deployment::apply::compose::load::parse_as_text;

/// The maximum number of bytes that variable substitution may add to a manifest.
const SUBSTITUTED_BYTES: usize = 1 << 20;

/// Pairs of mutually exclusive sets of manifest fields. If an override sets a field of one set, the other set's fields
/// are removed from the same map.
const EXCLUSIVE: [(&[&str], &[&str]); 4] = [
    (&["build"], &["location"]),
    (
        &["spot"],
        &[
            "range",
            "cooldown",
            "cpu_percentage",
            "memory_percentage",
            "requests",
            "response_time",
            "queue_delay",
        ],
    ),
    (&["uid", "gid"], &["id", "root_dir", "auth"]),
    (&["from_cfn"], &["secretsmanager"]),
];

/// The manifest fields that are maps with user-chosen keys.
const NAMED: [&str; 8] =
    ["args", "depends_on", "destination", "labels", "secrets", "sidecars", "variables", "volumes"];

pub(super) fn parse(text: &str) -> Result<Value, String> {
    Some(parse_as_text(text)?).filter(Value::is_object).ok_or_else(|| "a manifest must be a map".to_owned())
}

/// Parses a manifest. The overrides of other environments are dropped first, so their variables need not be set.
pub(super) fn load(text: &str, target: Target<'_>) -> Result<Value, String> {
    let mut document = parse(text)?;
    if let Some(Value::Object(environments)) = document.get_mut("environments") {
        environments.retain(|name, _| name == target.environment);
    }
    let mut room = SUBSTITUTED_BYTES;
    substitute(&mut document, target, &mut room)?;
    Ok(document)
}

pub(super) fn with_overrides(mut document: Value, environment: &str) -> Result<Value, String> {
    let environments =
        document.as_object_mut().and_then(|members| members.remove("environments")).unwrap_or_default();
    let mut overrides = environments[environment].clone();
    if !(environments.is_object() || environments.is_null())
        || !(overrides.is_object() || overrides.is_null())
    {
        return Err("`environments` must map the names of environments to their overrides".to_owned());
    }
    if let Some(members) = overrides.as_object_mut() {
        members.retain(|key, _| key != "name" && key != "type");
    }
    merge(&mut document, overrides, "");
    Ok(document)
}

/// Merges the override `over` into `base`. Maps are merged by key, null changes nothing, and any other value replaces
/// the old one.
fn merge(base: &mut Value, over: Value, key: &str) {
    match (base, over) {
        (_, Value::Null) => {}
        (Value::Object(base), Value::Object(over)) => {
            let sides = EXCLUSIVE.iter().flat_map(|(one, other)| [(one, other), (other, one)]);
            for (set, unset) in sides.filter(|_| !NAMED.contains(&key)) {
                if set.iter().any(|field| over.get(*field).is_some_and(|value| !value.is_null())) {
                    base.retain(|field, _| !unset.contains(&field.as_str()));
                }
            }
            for (key, value) in over {
                merge(base.entry(&key).or_insert(Value::Null), value, &key);
            }
        }
        (base, over) => *base = over,
    }
}

fn substitute(value: &mut Value, target: Target<'_>, room: &mut usize) -> Result<(), String> {
    match value {
        Value::Object(members) => members.values_mut().try_for_each(|value| substitute(value, target, room)),
        Value::Array(items) => items.iter_mut().try_for_each(|value| substitute(value, target, room)),
        Value::String(text) if text.contains("${") => {
            let text = expand(text, target, room)?;
            // A variable may hold a list, as JSON.
            let list = serde_json::from_str::<Vec<String>>(&text).ok().filter(|list| !list.is_empty());
            *value = list.map_or_else(|| text.into(), Value::from);
            Ok(())
        }
        _ => Ok(()),
    }
}

fn expand(mut rest: &str, target: Target<'_>, room: &mut usize) -> Result<String, String> {
    let mut expanded = String::new();
    while let Some((before, after)) = rest.split_once("${") {
        let length =
            after.find(|char: char| !char.is_ascii_alphanumeric() && char != '_').unwrap_or(after.len());
        let (name, tail) = after.split_at(length);
        let is_name = name.starts_with(|first: char| !first.is_ascii_digit());
        match (tail.strip_prefix('}').filter(|_| is_name), before.strip_suffix('\\')) {
            (Some(tail), None) => {
                let value = lookup(name, target)?;
                *room = room.checked_sub(value.len()).ok_or("the values of the variables are too long")?;
                expanded.extend([before, value]);
                rest = tail;
            }
            (is_variable, unescaped) => {
                expanded.extend([unescaped.filter(|_| is_variable.is_some()).unwrap_or(before), "${"]);
                rest = after;
            }
        }
    }
    Ok(expanded + rest)
}

fn lookup<'a>(name: &str, target: Target<'a>) -> Result<&'a str, String> {
    let predefined = match name {
        "COPILOT_APPLICATION_NAME" => Some(target.application),
        "COPILOT_ENVIRONMENT_NAME" => Some(target.environment),
        _ => None,
    };
    match (predefined, target.variables.get(name).map(String::as_str)) {
        (Some(own), Some(other)) if own != other => {
            Err(format!("the variable {name} is {own}, and cannot be set to another value"))
        }
        (Some(value), _) | (None, Some(value)) => Ok(value),
        (None, None) => Err(format!("the environment variable {name} is not set")),
    }
}
