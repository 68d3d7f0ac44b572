//! JSON functions for template properties and API responses. Templates may give a scalar as any JSON type, and field
//! names differ in case between templates and responses.

use serde_json::Value;

pub(super) static NULL: Value = Value::Null;

/// Returns the value at a path such as `clusters/0/status`, or null. Names match without regard to case.
pub(super) fn at<'a>(value: &'a Value, path: &str) -> &'a Value {
    let child = |value: &'a Value, name: &str| match value {
        Value::Object(map) => map.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, it)| it),
        Value::Array(items) => items.get(name.parse::<usize>().ok()?),
        _ => None,
    };
    path.split('/').filter(|name| !name.is_empty()).try_fold(value, child).unwrap_or(&NULL)
}

/// Converts a scalar to text, and a list or an object to JSON. Null becomes the empty string.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Returns the items of a list. Null has no items, and any other value is treated as a single item.
pub(super) fn list(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        other => std::slice::from_ref(other),
    }
}

/// Returns the first item of a list that has the text `wanted` at `path`, or null.
pub(super) fn find(items: &Value, path: &str, wanted: &str) -> Value {
    list(items).iter().find(|item| text(at(item, path)) == wanted).cloned().unwrap_or_default()
}

/// Parses a value as an integer. Returns 0 if it is not one.
pub(super) fn number(value: &Value) -> i64 {
    text(value).parse().unwrap_or(0)
}

pub(super) fn is_true(value: &Value) -> bool {
    text(value).eq_ignore_ascii_case("true")
}

/// Whether a value is null, false or empty, or contains only such values.
pub(super) fn is_blank(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.values().all(is_blank),
        scalar => matches!(text(scalar).as_str(), "" | "false"),
    }
}

/// Whether two values are equal, ignoring the JSON types of their scalars.
pub(super) fn is_same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_same(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            let has = |(key, value)| other.get::<String>(key).is_some_and(|other| is_same(value, other));
            one.len() == other.len() && one.iter().all(has)
        }
        _ => one.is_null() == other.is_null() && text(one) == text(other),
    }
}

/// Merges the fields of `over` into `base`, overwriting existing fields. A null in `over` removes a field.
pub(super) fn merged(base: Value, over: &Value) -> Value {
    let (Value::Object(mut map), Value::Object(over)) = (base.clone(), over) else {
        return if over.is_null() { base } else { over.clone() };
    };
    map.retain(|key, _| !over.keys().any(|other| other.eq_ignore_ascii_case(key)));
    map.extend(over.iter().filter(|(_, it)| !it.is_null()).map(|(key, it)| (key.clone(), it.clone())));
    Value::Object(map)
}

/// Returns a copy of an object with one field renamed.
pub(super) fn renamed(value: &Value, from: &str, to: &str) -> Value {
    let mut value = value.clone();
    if let Some(map) = value.as_object_mut()
        && let Some(member) = map.remove(from)
    {
        map.insert(to.to_owned(), member);
    }
    value
}

/// Whether a value is a function that is not evaluated yet.
pub(super) fn is_function(value: &Value) -> bool {
    let is_name = |key: &String| key == "Ref" || key.starts_with("Fn::");
    value.as_object().is_some_and(|map| map.len() == 1 && map.keys().all(is_name))
}

/// Returns a copy of a value with its unevaluated functions replaced by null.
pub(super) fn without_functions(value: &Value) -> Value {
    match value {
        function if is_function(function) => Value::Null,
        Value::Array(items) => items.iter().map(without_functions).collect(),
        Value::Object(map) => map.iter().map(|(key, it)| (key.clone(), without_functions(it))).collect(),
        scalar => scalar.clone(),
    }
}

/// Returns the logical ids that the functions in a value refer to.
pub(super) fn references(value: &Value) -> Vec<&str> {
    match value {
        Value::Object(map) if is_function(value) => {
            let arguments = map.values().flat_map(list).filter_map(Value::as_str);
            arguments.take(if map.contains_key("Fn::Unknown") { usize::MAX } else { 1 }).collect()
        }
        Value::Object(map) => map.values().flat_map(references).collect(),
        Value::Array(items) => items.iter().flat_map(references).collect(),
        _ => Vec::new(),
    }
}

/// Returns a short hash (FNV-1a) of a value, for client tokens. It is stable across Berth versions.
pub(super) fn fingerprint(value: &Value) -> String {
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    format!("{:016x}", value.to_string().bytes().fold(0xcbf2_9ce4_8422_2325, mix))
}
