//! Reading properties and responses. Templates give scalars in any type, and names differ in case between the two.

use serde_json::Value;

pub(super) static NULL: Value = Value::Null;

/// The value at a path such as `clusters/0/status`, or null. Names match without regard to case.
pub(super) fn at<'a>(value: &'a Value, path: &str) -> &'a Value {
    let child = |value: &'a Value, name: &str| match value {
        Value::Object(map) => map.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, it)| it),
        Value::Array(items) => items.get(name.parse::<usize>().ok()?),
        _ => None,
    };
    path.split('/').filter(|name| !name.is_empty()).try_fold(value, child).unwrap_or(&NULL)
}

/// A scalar as text, and a list or an object as JSON. Null is empty.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// The items of a list. Any other value but null is the only item.
pub(super) fn list(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        other => std::slice::from_ref(other),
    }
}

/// The first item of a list that has this text at `path`, or null.
pub(super) fn find(items: &Value, path: &str, wanted: &str) -> Value {
    list(items).iter().find(|item| text(at(item, path)) == wanted).cloned().unwrap_or_default()
}

/// An integer, or 0.
pub(super) fn number(value: &Value) -> i64 {
    text(value).parse().unwrap_or(0)
}

pub(super) fn is_true(value: &Value) -> bool {
    text(value).eq_ignore_ascii_case("true")
}

/// Whether a value requests nothing: it is null, false or empty, or has only such members.
pub(super) fn is_blank(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.values().all(is_blank),
        scalar => matches!(text(scalar).as_str(), "" | "false"),
    }
}

/// Whether two values are equal once their scalars are converted.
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

/// An object with the members of `over` in the place of those of `base`. A null in `over` removes a member.
pub(super) fn merged(base: Value, over: &Value) -> Value {
    let (Value::Object(mut map), Value::Object(over)) = (base.clone(), over) else {
        return if over.is_null() { base } else { over.clone() };
    };
    map.retain(|key, _| !over.keys().any(|other| other.eq_ignore_ascii_case(key)));
    map.extend(over.iter().filter(|(_, it)| !it.is_null()).map(|(key, it)| (key.clone(), it.clone())));
    Value::Object(map)
}

/// An object with one member renamed.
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

/// A value with null in the place of its functions.
pub(super) fn without_functions(value: &Value) -> Value {
    match value {
        function if is_function(function) => Value::Null,
        Value::Array(items) => items.iter().map(without_functions).collect(),
        Value::Object(map) => map.iter().map(|(key, it)| (key.clone(), without_functions(it))).collect(),
        scalar => scalar.clone(),
    }
}

/// The logical ids that the functions in a value name.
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

/// A short text that changes with a value and is the same in every version, for client tokens. It is FNV-1a.
pub(super) fn fingerprint(value: &Value) -> String {
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    format!("{:016x}", value.to_string().bytes().fold(0xcbf2_9ce4_8422_2325, mix))
}
