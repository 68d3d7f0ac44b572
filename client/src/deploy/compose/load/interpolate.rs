//! Substitutes `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME:?message}` and `${NAME:+replacement}`.

use serde_json::Value;

use super::limits::MAX_DEPTH;
use super::reader::Reader;
use super::{Variables, tree};

/// Sets of variables in order of precedence: the first set that defines a name wins.
pub(super) type Layers<'a> = &'a [&'a Variables];

pub(super) fn lookup<'a>(layers: Layers<'a>, name: &str) -> Option<&'a str> {
    layers.iter().find_map(|layer| layer.get(name)).map(String::as_str)
}

/// Substitutes variables in every string value of a document, but not in keys. A string with an error becomes null.
pub(super) fn document(value: &mut Value, path: &str, variables: &Variables, reader: &mut Reader<'_>) {
    match value {
        Value::String(template) if template.contains('$') => {
            let result = text(template, &[variables], reader);
            *value = reader.record(path, result).into();
        }
        Value::Array(list) => {
            for item in list {
                document(item, path, variables, reader);
            }
        }
        Value::Object(map) => {
            for (key, item) in map {
                document(item, &tree::child(path, key), variables, reader);
            }
        }
        _ => {}
    }
}

/// Substitutes variables in one string. Errors do not quote the template, which may be a password.
pub(super) fn text(template: &str, layers: Layers<'_>, reader: &mut Reader<'_>) -> Result<String, String> {
    nested(template, layers, reader, 0)
}

const INVALID: &str = "invalid variable reference after `${`; write `$$` for a literal `$`";

fn nested(
    template: &str,
    layers: Layers<'_>,
    reader: &mut Reader<'_>,
    depth: usize,
) -> Result<String, String> {
    if depth > MAX_DEPTH {
        return Err(format!("variables are nested more than {MAX_DEPTH} levels deep"));
    }

    let mut output = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('$') {
        let (value, remainder) = if let Some(inner) = after.strip_prefix('{') {
            let end = closing_brace(inner).ok_or(INVALID)?;
            (expression(&inner[..end], layers, reader, depth)?, &inner[end + 1..])
        } else {
            match split_name(after) {
                ("", _) => ("$".to_owned(), after.strip_prefix('$').unwrap_or(after)),
                (name, remainder) => (expression(name, layers, reader, depth)?, remainder),
            }
        };
        reader.budget.spend(value.len())?;
        output.extend([before, &value]);
        rest = remainder;
    }
    Ok(output + rest)
}

/// Finds the `}` that ends a `${...}` expression. Braces are counted as Compose counts them: the character after `{` is
/// skipped, and if they do not balance, the last `}` of the line ends the expression.
fn closing_brace(inner: &str) -> Option<usize> {
    let mut open = 1_usize;
    let mut last = None;
    let mut is_skipped = false;
    for (at, byte) in inner.bytes().take_while(|byte| *byte != b'\n').enumerate() {
        if byte == b'}' {
            last = Some(at);
        }
        match byte {
            _ if is_skipped => is_skipped = false,
            b'{' => {
                open += 1;
                is_skipped = true;
            }
            b'}' if open == 1 => break,
            b'}' => open -= 1,
            _ => {}
        }
    }
    last
}

fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.find(|char: char| char != '_' && !char.is_ascii_alphanumeric()).unwrap_or(text.len()))
}

fn expression(
    inner: &str,
    layers: Layers<'_>,
    reader: &mut Reader<'_>,
    depth: usize,
) -> Result<String, String> {
    let (name, rule) = split_name(inner);
    if name.is_empty() {
        return Err(INVALID.to_owned());
    }
    let value = lookup(layers, name);
    if rule.is_empty() {
        if value.is_none() {
            reader.warn_with_fallback(format!("The variable {name} is not set"), "Using an empty string.");
        }
        return Ok(value.unwrap_or_default().to_owned());
    }

    // With a colon before the operator, an empty value counts as unset.
    let value = value.filter(|value| !rule.starts_with(':') || !value.is_empty());
    let (operator, argument) = rule.strip_prefix(':').unwrap_or(rule).split_at_checked(1).ok_or(INVALID)?;
    match (operator, value) {
        ("-" | "?", Some(value)) => Ok(value.to_owned()),
        ("-", None) | ("+", Some(_)) => nested(argument, layers, reader, depth + 1),
        ("+", None) => Ok(String::new()),
        ("?", None) => {
            let reason = nested(argument, layers, reader, depth + 1)?;
            let separator = if reason.is_empty() { "" } else { ": " };
            Err(format!("the required variable {name} is missing{separator}{reason}"))
        }
        _ => Err(INVALID.to_owned()),
    }
}
