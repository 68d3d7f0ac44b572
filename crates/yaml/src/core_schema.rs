//! Converts nodes to JSON by the core schema of YAML 1.2, in which `yes` and `22:22` are strings. There are two
//! deviations from that schema: digits with a leading zero, such as an account id, are a string, and `0b` starts a
//! binary number.

use std::collections::BTreeSet;

use serde_json::{Map, Number, Value};

use crate::error::Error;
use crate::node::{Content, Node};

/// How the keys of a mapping are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// `<<` is an ordinary key, and the last of duplicate keys wins, as in JSON.
    Literal,
    /// `<<` is a merge key, and a duplicate key is an error.
    Merged,
}

/// Converts a node to JSON. Application-specific tags, such as `!Ref`, are errors.
pub fn to_json(node: &Node, keys: Keys) -> Result<Value, Error> {
    if let Some(tag) = node.tag().filter(|tag| tag.starts_with('!')) {
        return Err(node.error(format!("the tag `{tag}` is not supported")));
    }
    match node.content() {
        Content::Scalar { .. } => scalar(node).ok_or_else(|| node.error("the value does not match its tag")),
        Content::Sequence(items) => items.iter().map(|item| to_json(item, keys)).collect(),
        Content::Mapping(entries) => mapping(entries, keys),
    }
}

/// Returns the value of a scalar, ignoring an application-specific tag. Returns `None` for a sequence or mapping, and
/// for a scalar that contradicts its tag, such as `!!int a`.
pub fn scalar(node: &Node) -> Option<Value> {
    let Content::Scalar { text, is_plain } = node.content() else { return None };
    let text = text.as_str();
    match node.tag().filter(|tag| !tag.starts_with('!')) {
        Some("tag:yaml.org,2002:null") => null(text),
        Some("tag:yaml.org,2002:bool") => boolean(text),
        Some("tag:yaml.org,2002:int") => integer(text),
        Some("tag:yaml.org,2002:float") => float(text),
        None if *is_plain && !has_leading_zero(text) => {
            let typed =
                null(text).or_else(|| boolean(text)).or_else(|| integer(text)).or_else(|| float(text));
            typed.or_else(|| Some(text.into()))
        }
        _ => Some(text.into()),
    }
}

/// Applies the merge key `key`, whose value is `sources`. The mapping's own keys take precedence, then the keys of
/// earlier sources.
pub fn merge(map: &mut Map<String, Value>, key: &Node, sources: Value) -> Result<(), Error> {
    for source in if let Value::Array(list) = sources { list } else { vec![sources] } {
        let Value::Object(source) = source else {
            return Err(key.error("`<<` needs a mapping or a list of mappings"));
        };
        for (name, value) in source {
            map.entry(name).or_insert(value);
        }
    }
    Ok(())
}

fn mapping(entries: &[(Node, Node)], keys: Keys) -> Result<Value, Error> {
    let (mut map, mut seen) = (Map::new(), BTreeSet::new());
    for (key, value) in entries {
        let name = key.text().ok_or_else(|| key.error("a key must be a string"))?;
        if keys == Keys::Merged && !seen.insert(name) {
            return Err(key.error(format!("the key `{name}` is defined twice")));
        }
        let value = to_json(value, keys)?;
        if keys == Keys::Merged && name == "<<" {
            merge(&mut map, key, value)?;
        } else {
            map.insert(name.to_owned(), value);
        }
    }
    Ok(map.into())
}

fn null(text: &str) -> Option<Value> {
    matches!(text, "" | "~" | "null" | "Null" | "NULL").then_some(Value::Null)
}

fn boolean(text: &str) -> Option<Value> {
    match text {
        "true" | "True" | "TRUE" => Some(true.into()),
        "false" | "False" | "FALSE" => Some(false.into()),
        _ => None,
    }
}

fn integer(text: &str) -> Option<Value> {
    let unsigned = without_sign(text);
    let (radix, digits) = [("0x", 16), ("0o", 8), ("0b", 2)]
        .into_iter()
        .find_map(|(prefix, radix)| Some((radix, unsigned.strip_prefix(prefix)?)))
        .unwrap_or((10, unsigned));
    if digits.starts_with('+') || has_leading_zero(text) {
        return None;
    }
    let magnitude = i128::from(u64::from_str_radix(digits, radix).ok()?);
    Number::from_i128(if text.starts_with('-') { -magnitude } else { magnitude }).map(Value::Number)
}

/// Parses a floating-point number. Infinity and NaN become null, because JSON does not have them.
fn float(text: &str) -> Option<Value> {
    if matches!(without_sign(text), ".inf" | ".Inf" | ".INF") || matches!(text, ".nan" | ".NaN" | ".NAN") {
        return Some(Value::Null);
    }
    Number::from_f64(text.parse().ok()?).map(Value::Number)
}

fn has_leading_zero(text: &str) -> bool {
    let digits = without_sign(text);
    digits.len() > 1 && digits.starts_with('0') && digits.bytes().all(|byte| byte.is_ascii_digit())
}

fn without_sign(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}

#[cfg(test)]
mod tests;
