//! Reads the JSON or YAML of a template into JSON values, with YAML's short forms such as `!Ref` spelled out.
//!
//! A serde parser is unsuitable for YAML: it turns `012345678901` and `1.10` into numbers, which changes their
//! spelling.

use std::panic::{AssertUnwindSafe, catch_unwind};

use libyaml_safer::{EventData as Event, Parser, ScalarStyle};
use serde_json::{Map, Number, Value};

use crate::limits::DEPTH;

struct Reader<'a> {
    parser: Parser<&'a [u8]>,
    line: u64,
}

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
    // libyaml-safer 0.3 panics if the input ends inside a line of a block scalar.
    let text = if text.ends_with('\n') { text.to_owned() } else { format!("{text}\n") };
    let mut parser = Parser::new();
    parser.set_input(text.as_bytes());
    let (mut reader, mut document) = (Reader { parser, line: 1 }, None);
    loop {
        match reader.event()? {
            Event::StreamEnd => return document.ok_or_else(|| "The template is empty".to_owned()),
            Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. } => {}
            event => match reader.value(event, 1)? {
                Value::Null => {}
                _ if document.is_some() => return Err(reader.error("a template is one document")),
                value => document = Some(value),
            },
        }
    }
}

/// Converts an unquoted scalar by the rules of YAML 1.1. A number stays text unless it would be printed with the same
/// spelling.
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

// === impl Reader ===

impl Reader<'_> {
    fn event(&mut self) -> Result<Event, String> {
        // libyaml-safer 0.3 panics on `[!tag, …]`. The parser is not used after an error.
        let parsed = catch_unwind(AssertUnwindSafe(|| self.parser.parse()));
        let event = parsed.map_err(|_| self.error("a tag needs a value"))?;
        let event = event.map_err(|error| format!("YAML not well-formed: {error}"))?;
        self.line = event.start_mark.line + 1;
        Ok(event.data)
    }

    fn error(&self, message: &str) -> String {
        format!("YAML not well-formed in line {}: {message}", self.line)
    }

    fn value(&mut self, event: Event, depth: usize) -> Result<Value, String> {
        if depth > DEPTH {
            return Err(too_deep());
        }
        let (tag, value) = match event {
            Event::Scalar { tag: None, value, style: ScalarStyle::Plain, .. } => (None, plain(value)),
            Event::Scalar { tag, value, .. } => (tag, value.into()),
            Event::SequenceStart { tag, .. } => (tag, self.sequence(depth + 1)?),
            Event::MappingStart { tag, .. } => (tag, self.mapping(depth + 1)?),
            Event::Alias { .. } => {
                return Err(self.error("YAML aliases are not allowed in CloudFormation templates"));
            }
            _ => return Err(self.error("expected a value")),
        };
        let name = match tag.as_deref().and_then(|tag| tag.strip_prefix('!')) {
            None | Some("") => return Ok(value),
            Some(name @ ("Ref" | "Condition")) => name.to_owned(),
            Some(name) => format!("Fn::{name}"),
        };
        Ok(Value::Object(Map::from_iter([(name, value)])))
    }

    fn sequence(&mut self, depth: usize) -> Result<Value, String> {
        let mut items = Vec::new();
        loop {
            match self.event()? {
                Event::SequenceEnd => return Ok(items.into()),
                event => items.push(self.value(event, depth)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, String> {
        let mut members = Map::new();
        loop {
            match self.event()? {
                Event::MappingEnd => return Ok(members.into()),
                Event::Scalar { value: key, tag: None, .. } => {
                    let event = self.event()?;
                    members.insert(key, self.value(event, depth)?);
                }
                _ => return Err(self.error("a key must be a string")),
            }
        }
    }
}
