//! Converts YAML to values by Compose's rules: merge keys, `!reset` and `!override`, and its scalar types.

use std::collections::BTreeSet;

use berth_yaml::{Content, Node, core_schema};
use serde_json::{Map, Number, Value};

use super::limits::{Budget, KEY_BYTES, MAX_DEPTH, VALUE_COST};

/// A YAML document, or a part of one.
#[derive(Clone, Default)]
pub(super) struct Document {
    pub value: Value,
    /// The paths tagged `!reset` or `!override`. The values that earlier files have at these paths are dropped.
    pub(super) resets: Vec<Vec<String>>,
    /// Whether this YAML value is tagged `!reset`, which drops it along with the values from earlier files.
    is_removed: bool,
}

/// The mode for reading unquoted YAML scalars.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scalars {
    /// Infer booleans and numbers as Compose does.
    Typed,
    /// Read every scalar except null as its literal text. A tag such as `!Ref` becomes its CloudFormation function.
    Text,
}

struct Builder<'a> {
    budget: &'a mut Budget,
    scalars: Scalars,
}

/// Parses the YAML documents of a file, skipping empty ones.
pub(super) fn parse(text: &str, budget: &mut Budget) -> Result<Vec<Document>, String> {
    parse_with(text, Scalars::Typed, budget)
}

pub(super) fn parse_with(text: &str, scalars: Scalars, budget: &mut Budget) -> Result<Vec<Document>, String> {
    let nodes = berth_yaml::parse(text, &mut budget.remaining()).map_err(|error| error.to_string())?;
    let mut builder = Builder { budget, scalars };
    let mut documents = Vec::new();
    for node in &nodes {
        builder.budget.spend(node.size())?;
        let document = builder.value(node, 0)?;
        if !document.value.is_null() {
            documents.push(document);
        }
    }
    Ok(documents)
}

// === impl Builder ===

impl Builder<'_> {
    fn value(&mut self, node: &Node, depth: usize) -> Result<Document, String> {
        if depth > MAX_DEPTH {
            return Err(error_at(node, &format!("values are nested more than {MAX_DEPTH} levels deep")));
        }
        let mut part = match node.content() {
            Content::Scalar { text, is_plain } => {
                Document { value: self.scalar(node, text, *is_plain)?, ..Document::default() }
            }
            Content::Sequence(items) => self.sequence(items, depth + 1)?,
            Content::Mapping(entries) => self.mapping(entries, depth + 1)?,
        };

        if self.scalars == Scalars::Text {
            if let Some(name) =
                node.tag().and_then(|tag| tag.strip_prefix('!')).filter(|name| !name.is_empty())
            {
                let function = if name == "Ref" { name.to_owned() } else { format!("Fn::{name}") };
                part.value = Value::from_iter([(function, part.value)]);
            }
        } else if let Some(tag @ ("!reset" | "!override")) = node.tag() {
            part.resets = vec![Vec::new()];
            part.is_removed = tag == "!reset";
        }
        Ok(part)
    }

    fn scalar(&self, node: &Node, text: &str, is_plain: bool) -> Result<Value, String> {
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return Err(error_at(node, "the text is not valid UTF-8; save the file as UTF-8"));
        }
        let is_typed = match node.tag().map(|tag| tag.trim_start_matches("tag:yaml.org,2002:")) {
            None => is_plain,
            Some("int" | "float" | "bool" | "null") => true,
            Some("binary") => return Err(error_at(node, "!!binary is not supported")),
            Some(_) => false,
        };
        let is_null = matches!(text, "" | "~" | "null" | "Null" | "NULL");
        let is_typed = is_typed && (self.scalars == Scalars::Typed || is_null);
        Ok(if is_typed { scalar(text.to_owned()) } else { text.into() })
    }

    fn sequence(&mut self, items: &[Node], depth: usize) -> Result<Document, String> {
        let mut list = Vec::new();
        for item in items {
            let item = self.value(item, depth)?;
            if !item.is_removed {
                list.push(item.value);
            }
        }
        Ok(Document { value: list.into(), ..Document::default() })
    }

    fn mapping(&mut self, entries: &[(Node, Node)], depth: usize) -> Result<Document, String> {
        let mut map = Map::new();
        let mut resets = Vec::new();
        let mut seen = BTreeSet::new();
        for (key_node, value) in entries {
            let key = self.key(key_node)?;
            if !seen.insert(key.clone()) {
                return Err(error_at(key_node, &format!("the key `{key}` is defined twice")));
            }
            if key == "<<" {
                // The entries under a YAML merge key (`<<`) end up directly in this mapping, so do not count the
                // mapping or list around them towards the nesting depth.
                let levels = if matches!(value.content(), Content::Sequence(_)) { 2 } else { 1 };
                let part = self.value(value, depth.saturating_sub(levels))?;
                resets.extend(part.resets);
                core_schema::merge(&mut map, key_node, part.value).map_err(|error| error.to_string())?;
                continue;
            }

            let part = self.value(value, depth)?;
            for mut path in part.resets {
                self.budget.spend(VALUE_COST + key.len())?;
                path.insert(0, key.clone());
                resets.push(path);
            }
            if !part.is_removed {
                map.insert(key, part.value);
            }
        }
        Ok(Document { value: map.into(), resets, is_removed: false })
    }

    fn key(&self, node: &Node) -> Result<String, String> {
        // A key is a string even if it looks like a number, so it is read as if it were quoted.
        match node.text().map(|text| self.scalar(node, text, false)).transpose()? {
            Some(Value::String(key)) if key.len() <= KEY_BYTES => Ok(key),
            _ => Err(error_at(node, &format!("a key must be a string of at most {KEY_BYTES} bytes"))),
        }
    }
}

fn error_at(node: &Node, problem: &str) -> String {
    node.error(problem).to_string()
}

/// Converts an unquoted scalar to a typed value. `yes` and `22:22` are strings, as in YAML 1.2; `0755` and `1_000` are
/// numbers, as in 1.1.
fn scalar(text: String) -> Value {
    match text.as_str() {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => true.into(),
        "false" | "False" | "FALSE" => false.into(),
        _ => number(&text).map_or_else(|| text.into(), Value::Number),
    }
}

fn number(text: &str) -> Option<Number> {
    if text == "-0"
        || text.starts_with("._")
        || !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first))
    {
        return None;
    }

    let plain = text.replace('_', "").to_ascii_lowercase();
    let unsigned = plain.strip_prefix(['+', '-']).unwrap_or(&plain);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x', _, ..] => (16, &unsigned[2..]),
        [b'0', b'o', _, ..] => (8, &unsigned[2..]),
        [b'0', b'b', _, ..] => (2, &unsigned[2..]),
        [b'0', _, ..] => (8, &unsigned[1..]),
        _ => (10, unsigned),
    };
    let sign = if plain.starts_with('-') { -1 } else { 1 };

    // `from_str_radix` would accept a second sign.
    if !digits.starts_with('+')
        && let Ok(magnitude) = u64::from_str_radix(digits, radix)
        && let Some(integer) = Number::from_i128(sign * i128::from(magnitude))
    {
        return Some(integer);
    }
    Number::from_f64(plain.parse().ok()?)
}
