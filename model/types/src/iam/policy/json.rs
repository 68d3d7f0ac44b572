//! JSON values with their positions, which `serde_json` does not keep.
//!
//! `serde_json` checks the syntax and decodes strings. This module only finds where each value starts and ends.

use std::collections::BTreeSet;
use std::ops::Range;

use serde::de::IgnoredAny;

use super::{ParseError, Position};

/// The maximum nesting depth. A policy has six levels: document, statements, statement, conditions, keys and values.
const DEPTH: usize = 8;

/// A JSON value and its byte range in the document.
pub(super) struct Node {
    pub(super) span: Range<usize>,
    pub(super) value: Value,
}

pub(super) enum Value {
    Null,
    /// A number or a boolean, as it was written.
    Scalar(String),
    String(String),
    Array(Vec<Node>),
    Object(Vec<Field>),
}

/// A field of a JSON object.
pub(super) struct Field {
    pub(super) name: String,
    /// The byte offset of the name.
    pub(super) at: usize,
    pub(super) node: Node,
}

/// A parse error at a byte offset.
pub(super) struct OffsetError {
    at: usize,
    message: String,
}

struct Scanner<'a> {
    text: &'a str,
    at: usize,
}

/// Parses a JSON document. Duplicate names in an object are an error.
pub(super) fn parse(text: &str) -> Result<Node, OffsetError> {
    serde_json::from_str::<IgnoredAny>(text).map_err(|error| syntax_error(&error, text, 0))?;
    Scanner { text, at: 0 }.node(0)
}

/// Converts a `serde_json` syntax error in `text` into an `OffsetError`. `text` starts at byte `offset` of the
/// document.
fn syntax_error(error: &serde_json::Error, text: &str, offset: usize) -> OffsetError {
    let lines: usize = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let full = error.to_string();
    let message = full.rsplit_once(" at line ").map_or(full.as_str(), |(message, _)| message);
    OffsetError::new(offset + lines + error.column().saturating_sub(1), format!("Invalid JSON: {message}."))
}

// === impl OffsetError ===

impl OffsetError {
    pub(super) fn new(at: usize, message: impl Into<String>) -> Self {
        Self { at, message: message.into() }
    }

    pub(super) fn locate(self, text: &str) -> ParseError {
        let Position { line, column } = Position::of(self.at, text);
        ParseError { line, column, message: self.message }
    }
}

// === impl Node ===

impl Node {
    pub(super) fn error(&self, message: impl Into<String>) -> OffsetError {
        OffsetError::new(self.span.start, message)
    }

    /// Returns the items of an array, or else the value itself: the policy language accepts either nearly everywhere.
    pub(super) fn items(&self) -> &[Self] {
        if let Value::Array(items) = &self.value { items } else { std::slice::from_ref(self) }
    }

    pub(super) fn string(&self, what: &str) -> Result<&str, OffsetError> {
        let Value::String(text) = &self.value else {
            return Err(self.error(format!("{what} must be a string.")));
        };
        Ok(text)
    }

    pub(super) fn fields(&self, what: &str) -> Result<&[Field], OffsetError> {
        let Value::Object(fields) = &self.value else {
            return Err(self.error(format!("{what} must be an object.")));
        };
        Ok(fields)
    }
}

// === impl Scanner ===

impl Scanner<'_> {
    fn node(&mut self, depth: usize) -> Result<Node, OffsetError> {
        let first = self.next();
        let start = self.at;
        if depth > DEPTH {
            return Err(OffsetError::new(start, "The document is nested too deeply."));
        }
        let value = match first {
            Some(b'"') => Value::String(self.string()?),
            Some(b'[') => Value::Array(self.array(depth)?),
            Some(b'{') => Value::Object(self.object(depth)?),
            _ => self.scalar(),
        };
        Ok(Node { span: start..self.at, value })
    }

    fn array(&mut self, depth: usize) -> Result<Vec<Node>, OffsetError> {
        let mut items = Vec::new();
        self.at += 1;
        while self.next().is_some_and(|byte| byte != b']') {
            items.push(self.node(depth + 1)?);
        }
        self.at += 1;
        Ok(items)
    }

    fn object(&mut self, depth: usize) -> Result<Vec<Field>, OffsetError> {
        let (mut fields, mut names) = (Vec::new(), BTreeSet::new());
        self.at += 1;
        while self.next() == Some(b'"') {
            let (at, name) = (self.at, self.string()?);
            if !names.insert(name.clone()) {
                return Err(OffsetError::new(at, format!("Duplicate key {name:?}.")));
            }
            fields.push(Field { name, at, node: self.node(depth + 1)? });
        }
        self.at += 1;
        Ok(fields)
    }

    fn string(&mut self) -> Result<String, OffsetError> {
        let rest = &self.text[self.at..];
        let mut stream = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        // The initial syntax check skips strings without decoding them, so a lone surrogate is only detected here.
        let text = stream.next().transpose().map_err(|error| syntax_error(&error, rest, self.at))?;
        self.at += stream.byte_offset();
        Ok(text.unwrap_or_default())
    }

    fn scalar(&mut self) -> Value {
        let rest = &self.text[self.at..];
        let word = rest.split([',', ']', '}', ' ', '\t', '\r', '\n']).next().unwrap_or(rest);
        self.at += word.len();
        if word == "null" { Value::Null } else { Value::Scalar(word.to_owned()) }
    }

    /// Skips white space and separators, and returns the byte that follows.
    fn next(&mut self) -> Option<u8> {
        let bytes = self.text.as_bytes();
        while bytes.get(self.at).is_some_and(|byte| b" \t\r\n,:".contains(byte)) {
            self.at += 1;
        }
        bytes.get(self.at).copied()
    }
}
