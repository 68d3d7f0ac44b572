//! Turns the description of a resource into its properties, by the schema of the request that creates it. A member that
//! the schema lacks gets a note, so a new feature of AWS is never dropped silently.

use prost_reflect::MessageDescriptor;
use serde_json::{Value, json};

use super::draft::Draft;
use super::{items, text};
use crate::json::descriptor;

/// Converts `described` for the message `request`. `ignored` lists its members that are status, or handled by the caller.
pub(super) fn convert(
    draft: &mut Draft,
    subject: &str,
    described: &Value,
    (request, ignored): (&str, &str),
) -> Value {
    let schema = descriptor(&format!("berth.{request}"));
    let mut members = described.as_object().cloned().unwrap_or_default();
    members.retain(|key, _| !has(ignored, key));
    let mut unknown = |path: &str| draft.note(subject, format!("`{path}` is not supported, and is left out"));
    message(&schema, &members.into(), "", &mut unknown)
}

/// Removes the property at a path such as `A/B`, in which a list stands for all its items. Notes it if it was set.
pub(super) fn omit(draft: &mut Draft, subject: &str, properties: &mut Value, path: &str) {
    fn remove(value: &mut Value, path: &str) -> usize {
        match (value, path.split_once('/')) {
            (Value::Array(items), _) => items.iter_mut().map(|item| remove(item, path)).sum(),
            (value, Some((first, rest))) => value.get_mut(first).map_or(0, |inner| remove(inner, rest)),
            (value, None) => usize::from(!is_blank(&take(value, path))),
        }
    }
    if remove(properties, path) > 0 {
        draft.note(subject, format!("`{}` is not supported, and is left out", path.replace('/', ".")));
    }
}

pub(super) fn take(object: &mut Value, key: &str) -> Value {
    object.as_object_mut().and_then(|members| members.remove(key)).unwrap_or_default()
}

/// Returns the objects in the list at a JSON pointer.
pub(super) fn objects<'a>(value: &'a mut Value, pointer: &str) -> Vec<&'a mut Value> {
    value
        .pointer_mut(pointer)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
        .filter(|one| one.is_object())
        .collect()
}

/// Converts ECS's tags, except those with which a tool marks the resources that it manages.
pub(super) fn tags(given: &Value) -> Value {
    let is_own = |tag: &&Value| {
        !["aws:", "berth:", "berth-import", "cloudformation:"]
            .iter()
            .any(|prefix| text(&tag["key"]).starts_with(prefix))
    };
    items(given).filter(is_own).map(|tag| json!({"Key": tag["key"], "Value": text(&tag["value"])})).collect()
}

/// Returns whether a list of names that are separated by spaces contains `name`.
pub(super) fn has(names: &str, name: &str) -> bool {
    names.split_whitespace().any(|one| one == name)
}

pub(super) fn is_blank(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.values().all(is_blank),
        _ => value.is_null() || *value == false || *value == "" || *value == 0,
    }
}

pub(super) fn capitalised(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

fn message(schema: &MessageDescriptor, value: &Value, path: &str, unknown: &mut dyn FnMut(&str)) -> Value {
    let members = match value {
        _ if schema.package_name() == "google.protobuf" => return value.clone(),
        Value::Array(items) => {
            let inner = schema
                .fields()
                .next()
                .filter(|_| crate::json::is_bare_list(schema))
                .map(|field| field.kind());
            let schema = inner.as_ref().and_then(|kind| kind.as_message()).unwrap_or(schema);
            return items.iter().map(|item| message(schema, item, path, unknown)).collect();
        }
        Value::Object(members) => members,
        _ => return value.clone(),
    };
    let mut converted = json!({});
    for (key, member) in members {
        let name = capitalised(key);
        let Some(field) = schema.fields().find(|field| field.json_name().eq_ignore_ascii_case(key)) else {
            if !is_blank(member) {
                unknown(&format!("{path}{name}"));
            }
            continue;
        };
        converted[&name] = match field.kind().as_message().filter(|_| !field.is_map()) {
            Some(inner) => message(inner, member, &format!("{path}{name}."), unknown),
            None => member.clone(),
        };
    }
    converted
}
