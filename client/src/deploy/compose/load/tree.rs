//! Access to JSON values that treats a missing value as an empty one.

use serde_json::Value;

use super::limits::VALUE_COST;

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

pub(super) fn entries_mut<'a>(
    parent: &'a mut Value,
    key: &str,
) -> impl Iterator<Item = (&'a String, &'a mut Value)> + use<'a> {
    parent.get_mut(key).and_then(Value::as_object_mut).into_iter().flatten()
}

pub(super) fn remove(parent: &mut Value, key: &str) -> Value {
    parent.as_object_mut().and_then(|map| map.remove(key)).unwrap_or_default()
}

/// Sets a key of a mapping, unless the key already has a non-null value.
pub(super) fn set_default(parent: &mut Value, key: &str, value: impl Into<Value>) {
    if (parent.is_object() || parent.is_null()) && parent[key].is_null() {
        parent[key] = value.into();
    }
}

/// Returns the cost of copying a value, for the work budget.
pub(super) fn cost(value: &Value) -> usize {
    let children = items(value).map(cost).chain(entries(value).map(|(key, value)| key.len() + cost(value)));
    VALUE_COST + text(value).len() + children.sum::<usize>()
}

/// Returns the dotted path of `key` under `path`, for messages.
pub(super) fn child(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}
