//! The filter pattern language for log events: terms, conditions on JSON, and conditions on columns.
//!
//! ```text
//! ERROR -timeout ?slow "two words" %5\d\d%        terms
//! { $.level = "error" && $.user.id != 7 }         JSON
//! [ip, user, ..., status = 4*, bytes > 1000]      space-delimited columns
//! ```
//!
//! Source: CloudWatch Logs user guide, "Filter pattern syntax".

use std::collections::BTreeMap;

use serde_json::Value;

use crate::logs::limits::FILTER_PATTERN_LENGTH;

mod columns;
mod compare;
mod json;
mod scan;
mod terms;

use columns::Columns;
use json::Condition;
use scan::Scanner;
use terms::Terms;

/// A parsed filter pattern, which selects log messages.
#[derive(Clone, Debug)]
pub struct Pattern(Kind);

#[derive(Clone, Debug)]
enum Kind {
    Terms(Terms),
    Json(Condition),
    Columns(Columns),
}

/// Names a value in the messages that a pattern matches: `$.user.id` in JSON, or the column `$status`.
#[derive(Clone, Debug)]
pub struct Selector(SelectorKind);

#[derive(Clone, Debug)]
enum SelectorKind {
    Json(Vec<json::Step>),
    Column(String),
}

/// The fields extracted from a log message that matched a pattern.
#[derive(Debug, Default)]
pub struct Fields {
    document: Value,
    /// Column values by `$name`, or by `$position` for columns that the pattern does not name.
    pub columns: BTreeMap<String, String>,
}

/// A syntax error in a filter pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid filter pattern: {message} at character {at}.")]
pub struct PatternError {
    pub message: String,
    /// The character position of the error, starting at 1.
    pub at: usize,
}

// === impl Pattern ===

impl Pattern {
    /// Parses a filter pattern. The empty pattern matches every message.
    pub fn parse(text: &str) -> Result<Self, PatternError> {
        if text.chars().count() > FILTER_PATTERN_LENGTH {
            let message = format!("more than {FILTER_PATTERN_LENGTH} characters");
            return Err(PatternError { message, at: FILTER_PATTERN_LENGTH });
        }
        let mut scanner = Scanner::new(text);
        let kind = if scanner.eat("{") {
            let condition = json::parse(&mut scanner)?;
            scanner.expect("}")?;
            Kind::Json(condition)
        } else if scanner.eat("[") {
            let columns = columns::parse(&mut scanner)?;
            scanner.expect("]")?;
            Kind::Columns(columns)
        } else {
            Kind::Terms(terms::parse(&mut scanner)?)
        };
        scanner.finish()?;
        Ok(Self(kind))
    }

    /// Whether a log message matches the pattern.
    pub fn matches(&self, message: &str) -> bool {
        match &self.0 {
            Kind::Terms(terms) => terms.matches(message),
            Kind::Json(condition) => {
                serde_json::from_str(message).is_ok_and(|document| condition.holds(&document))
            }
            Kind::Columns(columns) => columns.matches(message),
        }
    }

    /// Returns the fields of a log message, or `None` if it does not match the pattern.
    pub fn extract(&self, message: &str) -> Option<Fields> {
        match &self.0 {
            Kind::Terms(terms) => terms.matches(message).then(Fields::default),
            Kind::Json(condition) => {
                let document =
                    serde_json::from_str(message).ok().filter(|document| condition.holds(document))?;
                Some(Fields { document, ..Fields::default() })
            }
            Kind::Columns(columns) => columns
                .matches(message)
                .then(|| Fields { columns: columns.values(message), ..Fields::default() }),
        }
    }

    /// Parses a selector. Returns `None` if it cannot refer to a field of the messages that this pattern matches.
    pub fn selector(&self, text: &str) -> Option<Selector> {
        let name = text.strip_prefix('$')?;
        match &self.0 {
            Kind::Terms(_) => None,
            Kind::Json(_) => {
                let mut scanner = Scanner::new(name);
                let steps = json::steps(&mut scanner).ok().filter(|steps| !steps.is_empty())?;
                scanner.finish().is_ok().then_some(Selector(SelectorKind::Json(steps)))
            }
            Kind::Columns(columns) => {
                columns.has(name).then(|| Selector(SelectorKind::Column(text.to_owned())))
            }
        }
    }
}

// === impl Fields ===

impl Fields {
    /// Returns the selected field as text, or `None` if it is absent, null, an array or an object.
    pub fn get(&self, selector: &Selector) -> Option<String> {
        match &selector.0 {
            SelectorKind::Column(name) => self.columns.get(name).cloned(),
            SelectorKind::Json(steps) => {
                let mut found = Vec::new();
                json::find(&self.document, steps, &mut found);
                match found.first()? {
                    Value::String(text) => Some(text.clone()),
                    scalar @ (Value::Number(_) | Value::Bool(_)) => Some(scalar.to_string()),
                    Value::Null | Value::Array(_) | Value::Object(_) => None,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
