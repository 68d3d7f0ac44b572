//! Builds values from libyaml's events: anchors, merge keys, `!reset` and `!override`, and Compose's scalar types.
//!
//! A serde parser would not do: it hides whether `0440` was quoted, and Compose reads the unquoted form as octal.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use libyaml_safer::{EventData as Event, Parser, ScalarStyle};
use serde_json::{Map, Number, Value};

use super::limits::{Budget, DEPTH, KEY_BYTES, VALUE_COST};
use super::tree;

/// A YAML document, or a part of one.
#[derive(Clone, Default)]
pub(super) struct Document {
    pub(super) value: Value,
    /// The paths tagged `!reset` or `!override`. The values that earlier files have at these paths are dropped.
    pub(super) resets: Vec<Vec<String>>,
    /// Whether this value is tagged `!reset`, so that the value itself is dropped too.
    is_removed: bool,
}

/// The mode for reading unquoted YAML scalars.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scalars {
    /// Infer booleans and numbers as Compose does.
    Typed,
    /// Read every scalar except null as its literal text. Application-specific tags, such as `!Ref`, are errors.
    Text,
}

struct Builder<'a> {
    text: &'a str,
    parser: Parser<&'a [u8]>,
    anchors: BTreeMap<String, Document>,
    budget: &'a mut Budget,
    line: u64,
    /// The length of the input, if a final line break had to be appended to it.
    padded_end: Option<u64>,
    scalars: Scalars,
}

/// Parses the YAML documents of a file, skipping empty ones.
pub(super) fn parse(text: &str, budget: &mut Budget) -> Result<Vec<Document>, String> {
    parse_with(text, Scalars::Typed, budget)
}

pub(super) fn parse_with(text: &str, scalars: Scalars, budget: &mut Budget) -> Result<Vec<Document>, String> {
    let mut text = text.trim_start_matches('\u{feff}').to_owned();
    // Append a line break if needed: libyaml-safer 0.3 panics if the input ends inside a line of a block scalar.
    let has_open_line = !text.trim_end_matches(' ').ends_with(['\n', '\r']);
    if !text.ends_with('\n') {
        text.push('\n');
    }
    let padded_end = has_open_line.then_some(text.len() as u64);
    let mut parser = Parser::new();
    parser.set_input(text.as_bytes());
    let mut builder =
        Builder { text: &text, parser, anchors: BTreeMap::new(), budget, line: 0, padded_end, scalars };
    let mut documents = Vec::new();
    loop {
        match builder.event()? {
            Event::StreamEnd => return Ok(documents),
            Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. } => {}
            event => documents.extend(Some(builder.value(event, 0)?).filter(|one| !one.value.is_null())),
        }
    }
}

// === impl Builder ===

impl Builder<'_> {
    fn event(&mut self) -> Result<Event, String> {
        self.budget.spend(VALUE_COST)?;
        // libyaml-safer 0.3 panics on `[!tag, …]`. The parser is not used after an error.
        let mut event = catch_unwind(AssertUnwindSafe(|| self.parser.parse()))
            .map_err(|_| self.error("not valid YAML: a tag needs a value, as in `!reset null`"))?
            .map_err(|error| syntax_error(&error, self.text))?;
        if let Event::Scalar { value, style: ScalarStyle::Literal | ScalarStyle::Folded, .. } =
            &mut event.data
            && self.padded_end == Some(event.end_mark.index)
            && value.ends_with('\n')
        {
            value.pop();
        }
        self.line = event.start_mark.line + 1;
        Ok(event.data)
    }

    fn error(&self, message: &str) -> String {
        format!("line {}: {message}", self.line)
    }

    fn check_depth(&self, depth: usize) -> Result<(), String> {
        if depth > DEPTH {
            return Err(self.error(&format!("values are nested more than {DEPTH} levels deep")));
        }
        Ok(())
    }

    fn value(&mut self, event: Event, depth: usize) -> Result<Document, String> {
        self.check_depth(depth)?;
        let (anchor, tag, mut part) = match event {
            Event::Alias { anchor } => return self.alias(&anchor, depth),
            Event::Scalar { value, .. } if value.contains(char::REPLACEMENT_CHARACTER) => {
                return Err(self.error("the text is not valid UTF-8; save the file as UTF-8"));
            }
            Event::Scalar { anchor, tag, value, style, .. } => {
                let is_typed = match tag.as_deref().map(|tag| tag.trim_start_matches("tag:yaml.org,2002:")) {
                    None => style == ScalarStyle::Plain,
                    Some("int" | "float" | "bool" | "null") => true,
                    Some("binary") => return Err(self.error("!!binary is not supported")),
                    Some(_) => false,
                };
                let is_null = matches!(value.as_str(), "" | "~" | "null" | "Null" | "NULL");
                let is_typed = is_typed && (self.scalars == Scalars::Typed || is_null);
                let value = if is_typed { scalar(value) } else { value.into() };
                (anchor, tag, Document { value, ..Document::default() })
            }
            Event::SequenceStart { anchor, tag, .. } => (anchor, tag, self.sequence(depth + 1)?),
            Event::MappingStart { anchor, tag, .. } => (anchor, tag, self.mapping(depth + 1)?),
            _ => return Err(self.error("expected a value")),
        };
        if self.scalars == Scalars::Text && tag.as_deref().is_some_and(|tag| tag.starts_with('!')) {
            return Err(self.error("tags are not supported: write a function as a map, such as {Ref: Name}"));
        }
        if let Some(tag @ ("!reset" | "!override")) = tag.as_deref() {
            part.resets = vec![Vec::new()];
            part.is_removed = tag == "!reset";
        }
        if let Some(anchor) = anchor {
            self.budget.spend(cost(&part))?;
            self.anchors.insert(anchor, part.clone());
        }
        Ok(part)
    }

    fn alias(&mut self, anchor: &str, depth: usize) -> Result<Document, String> {
        let part =
            self.anchors.get(anchor).ok_or_else(|| self.error(&format!("unknown anchor `{anchor}`")))?;
        self.budget.spend(cost(part))?;
        self.check_depth(depth + tree::depth(&part.value))?;
        Ok(part.clone())
    }

    fn sequence(&mut self, depth: usize) -> Result<Document, String> {
        let mut list = Vec::new();
        loop {
            let item = match self.event()? {
                Event::SequenceEnd => return Ok(Document { value: list.into(), ..Document::default() }),
                event => self.value(event, depth)?,
            };
            if !item.is_removed {
                list.push(item.value);
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Document, String> {
        let (mut map, mut resets, mut seen) = (Map::new(), Vec::new(), BTreeSet::new());
        while let Some(key) = self.key(depth)? {
            if !seen.insert(key.clone()) {
                return Err(self.error(&format!("the key `{key}` is defined twice")));
            }
            let event = self.event()?;
            let part = self.value(event, depth)?;
            if key == "<<" {
                resets.extend(part.resets);
                self.merge_key(&mut map, part.value)?;
                continue;
            }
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

    fn key(&mut self, depth: usize) -> Result<Option<String>, String> {
        let mut event = self.event()?;
        match &mut event {
            Event::MappingEnd => return Ok(None),
            // A key is a string even if it looks like a number.
            Event::Scalar { style, .. } => *style = ScalarStyle::SingleQuoted,
            _ => {}
        }
        match self.value(event, depth)?.value {
            Value::String(key) if key.len() <= KEY_BYTES => Ok(Some(key)),
            _ => Err(self.error(&format!("a key must be a string of at most {KEY_BYTES} bytes"))),
        }
    }

    /// Applies a YAML merge key (`<<`). The mapping's own keys take precedence, then the keys of earlier sources.
    fn merge_key(&self, map: &mut Map<String, Value>, sources: Value) -> Result<(), String> {
        for source in if let Value::Array(list) = sources { list } else { vec![sources] } {
            let Value::Object(source) = source else {
                return Err(self.error("`<<` needs a mapping or a list of mappings"));
            };
            for (key, value) in source {
                map.entry(key).or_insert(value);
            }
        }
        Ok(())
    }
}

/// Formats a YAML syntax error, pointing out causes that are invisible in an editor, such as tabs.
fn syntax_error(error: &libyaml_safer::Error, text: &str) -> String {
    let line = error.problem_mark().and_then(|mark| text.lines().nth(mark.line.try_into().ok()?));
    let hint = if line.is_some_and(|line| line.trim_start_matches(' ').starts_with('\t')) {
        "; indent with spaces, not tabs"
    } else if text.contains('\u{a0}') {
        "; the file contains no-break spaces, which YAML does not treat as spaces"
    } else {
        ""
    };
    format!("not valid YAML: {error}{hint}")
}

fn cost(part: &Document) -> usize {
    let resets = part.resets.iter().flatten().map(|key| VALUE_COST + key.len());
    tree::cost(&part.value) + resets.sum::<usize>() + part.resets.len() * VALUE_COST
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
    let (radix, digits) = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)]
        .into_iter()
        .find_map(|(prefix, radix)| {
            Some((radix, unsigned.strip_prefix(prefix).filter(|rest| !rest.is_empty())?))
        })
        .unwrap_or((10, unsigned));
    let sign = if plain.starts_with('-') { -1 } else { 1 };
    let magnitude = u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'));
    magnitude
        .and_then(|magnitude| Number::from_i128(sign * i128::from(magnitude)))
        .or_else(|| Number::from_f64(plain.parse().ok()?))
}
