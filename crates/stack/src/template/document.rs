//! Reads the JSON or YAML of a template into JSON values, with YAML's short forms such as `!Ref` spelled out.

use berth_yaml::{Content, Error, Node};
use serde_json::{Map, Number, Value};

use crate::limits::DEPTH;

pub(super) fn parse(text: &str) -> Result<Value, String> {
    let text = text.trim_start_matches('\u{feff}');
    if !text.trim_start().starts_with('{') {
        return yaml(text);
    }
    match serde_json::from_str(text) {
        Ok(value) if depth(&value) > DEPTH => Err(too_deep()),
        Ok(value) => Ok(value),
        Err(error) => yaml(text).map_err(|_| format!("JSON not well-formed: {error}")),
    }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

fn too_deep() -> String {
    format!("Values are nested more than {DEPTH} levels deep")
}

fn yaml(text: &str) -> Result<Value, String> {
    // Append a missing final line break, so that a block scalar at the end of the file ends with one too. Changing this
    // behaviour would change property values in stored templates.
    let text = if text.ends_with('\n') { text.to_owned() } else { format!("{text}\n") };
    // Alias expansion needs no limit, because `convert` rejects the first alias without expanding it.
    let mut alias_budget = usize::MAX;
    let mut document = None;
    for node in berth_yaml::parse(&text, &mut alias_budget).map_err(malformed)? {
        match convert(&node, 1)? {
            Value::Null => {}
            _ if document.is_some() => return Err(malformed(node.error("a template is one document"))),
            value => document = Some(value),
        }
    }
    document.ok_or_else(|| "The template is empty".to_owned())
}

fn malformed(error: Error) -> String {
    match error {
        Error::Syntax(cause) => format!("YAML not well-formed: {cause}"),
        other => format!("YAML not well-formed in {other}"),
    }
}

fn convert(node: &Node, depth: usize) -> Result<Value, String> {
    if depth > DEPTH {
        return Err(too_deep());
    }
    if node.is_alias() {
        return Err(malformed(node.error("YAML aliases are not allowed in CloudFormation templates")));
    }
    let value = match node.content() {
        Content::Scalar { text, is_plain: true } if node.tag().is_none() => plain(text.clone()),
        Content::Scalar { text, .. } => Value::String(text.clone()),
        Content::Sequence(items) => {
            Value::Array(items.iter().map(|item| convert(item, depth + 1)).collect::<Result<_, _>>()?)
        }
        Content::Mapping(entries) => mapping(entries, depth + 1)?,
    };
    let name = match node.tag().and_then(|tag| tag.strip_prefix('!')) {
        None | Some("") => return Ok(value),
        Some(name @ ("Ref" | "Condition")) => name.to_owned(),
        Some(name) => format!("Fn::{name}"),
    };
    Ok(Value::Object(Map::from_iter([(name, value)])))
}

/// Converts a mapping. The last of duplicate keys wins.
fn mapping(entries: &[(Node, Node)], depth: usize) -> Result<Value, String> {
    let mut members = Map::new();
    for (key, value) in entries {
        let name = key.text().filter(|_| key.tag().is_none() && !key.is_alias());
        let name = name.ok_or_else(|| malformed(key.error("a key must be a string")))?;
        members.insert(name.to_owned(), convert(value, depth)?);
    }
    Ok(members.into())
}

/// Converts an unquoted scalar by the rules of YAML 1.1. A number stays text unless it would be printed with the same
/// spelling, so that `012345678901` and `1.10` are preserved.
fn plain(text: String) -> Value {
    match text.as_str() {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => true.into(),
        "false" | "False" | "FALSE" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => false.into(),
        _ => text
            .parse::<Number>()
            .ok()
            .filter(|it| it.to_string() == text)
            .map_or(Value::String(text), Value::Number),
    }
}
