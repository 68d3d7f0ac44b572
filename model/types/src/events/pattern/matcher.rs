//! Matches one value of an event against a literal or a comparison operator of a pattern.

use core::net::IpAddr;
use std::ops::{Bound, RangeBounds as _};

use ipnet::IpNet;
use serde_json::Value;

use crate::core::cidr;
use crate::core::pattern::matches_parts;

/// Scanning this many bytes of a string counts as one step towards the step limit of a match.
const BYTES_PER_STEP: usize = 64;

#[derive(Clone, Debug)]
pub(super) enum Matcher {
    /// Matches exactly this string, boolean or null.
    Equal(Value),
    /// Matches a number in this range. A single number is stored as a range too, so that 1 and 1.0 are equal.
    Range(Bound<f64>, Bound<f64>),
    Prefix(String),
    Suffix(String),
    /// Matches a wildcard pattern, stored as the literal parts between its asterisks.
    Wildcard(Vec<String>),
    /// Applies the inner matcher to the value in lower case.
    IgnoreCase(Box<Matcher>),
    /// Matches an IP address in a CIDR block.
    Cidr(IpNet),
    Exists(bool),
    AnythingBut(Vec<Matcher>),
}

// === impl Matcher ===

impl Matcher {
    pub(super) fn parse(value: &Value) -> Result<Self, String> {
        let Some(object) = value.as_object() else { return Self::literal(value) };
        let (Some((name, operand)), 1) = (object.iter().next(), object.len()) else {
            return Err("a comparison must have exactly one operator".to_owned());
        };
        match name.as_str() {
            "exists" => {
                operand.as_bool().map(Self::Exists).ok_or_else(|| "exists must be true or false".to_owned())
            }
            "numeric" => numeric(operand),
            "cidr" => cidr_block(text(name, operand)?),
            "anything-but" => anything_but(operand),
            _ => Self::of_text(name, operand),
        }
    }

    pub(super) fn matches(&self, leaf: &Value) -> bool {
        let text = leaf.as_str();
        match self {
            Self::Equal(value) => value == leaf,
            Self::Range(from, to) => leaf.as_f64().is_some_and(|number| (*from, *to).contains(&number)),
            Self::Prefix(prefix) => text.is_some_and(|text| text.starts_with(prefix)),
            Self::Suffix(suffix) => text.is_some_and(|text| text.ends_with(suffix)),
            Self::Wildcard(parts) => {
                text.is_some_and(|text| matches_parts(text, parts.iter().map(String::as_str)))
            }
            Self::IgnoreCase(inner) => text.is_some_and(|text| inner.matches(&lower(text).into())),
            Self::Cidr(block) => {
                text.and_then(|text| text.parse::<IpAddr>().ok()).is_some_and(|ip| block.contains(&ip))
            }
            Self::Exists(is_wanted) => *is_wanted,
            Self::AnythingBut(excluded) => !excluded.iter().any(|it| it.matches(leaf)),
        }
    }

    pub(super) fn excludes_every_string(&self) -> bool {
        let is_empty = |it: &Self| matches!(it, Self::Prefix(text) | Self::Suffix(text) if text.is_empty());
        matches!(self, Self::AnythingBut(excluded) if excluded.iter().any(is_empty))
    }

    pub(super) fn matches_absence(&self) -> bool {
        matches!(self, Self::Exists(false))
    }

    /// Returns the cost of [`Self::matches`] for the JSON value `leaf`, in steps that count against the limit on
    /// matching work.
    pub(super) fn cost(&self, leaf: &Value) -> usize {
        let scan = leaf.as_str().map_or(0, str::len) / BYTES_PER_STEP;
        match self {
            Self::Equal(_) | Self::Range(..) | Self::Prefix(_) | Self::Suffix(_) | Self::Exists(_) => 1,
            Self::Wildcard(parts) => parts.len() + scan,
            Self::IgnoreCase(_) | Self::Cidr(..) => 1 + scan,
            Self::AnythingBut(excluded) => excluded.iter().map(|it| it.cost(leaf)).sum(),
        }
    }

    fn literal(value: &Value) -> Result<Self, String> {
        match value.as_f64() {
            Some(number) => Ok(Self::Range(Bound::Included(number), Bound::Included(number))),
            None if value.is_array() || value.is_object() => {
                Err("a value must be a string, a number, true, false or null".to_owned())
            }
            None => Ok(Self::Equal(value.clone())),
        }
    }

    /// Parses a string operator such as `prefix` or `suffix`. These operators can also appear inside `anything-but`.
    fn of_text(name: &str, operand: &Value) -> Result<Self, String> {
        let affix = |make: fn(String) -> Self| match operand.as_object().filter(|it| it.len() == 1) {
            Some(object) => {
                let inner = text(name, object.get("equals-ignore-case").unwrap_or(operand))?;
                Ok(Self::IgnoreCase(Box::new(make(lower(inner)))))
            }
            None => text(name, operand).map(|it| make(it.to_owned())),
        };
        match name {
            "prefix" => affix(Self::Prefix),
            "suffix" => affix(Self::Suffix),
            "exactly" => Ok(Self::Equal(text(name, operand)?.into())),
            "equals-ignore-case" => {
                Ok(Self::IgnoreCase(Box::new(Self::Equal(lower(text(name, operand)?).into()))))
            }
            "wildcard" => wildcard(text(name, operand)?),
            _ => Err(format!("unrecognized match type {name}")),
        }
    }
}

fn text<'a>(name: &str, operand: &'a Value) -> Result<&'a str, String> {
    operand.as_str().ok_or_else(|| format!("{name} must be a string"))
}

/// Converts to lower case one character at a time. `str::to_lowercase` treats a final sigma differently, which would
/// break prefix matching.
fn lower(text: &str) -> String {
    text.chars().flat_map(char::to_lowercase).collect()
}

fn anything_but(operand: &Value) -> Result<Matcher, String> {
    let each = |value: &Value, parse: &dyn Fn(&Value) -> Result<Matcher, String>| {
        let values = value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
        if values.is_empty() {
            return Err("anything-but must not be empty".to_owned());
        }
        values.iter().map(parse).collect::<Result<_, _>>().map(Matcher::AnythingBut)
    };
    match operand.as_object().map(|object| (object.iter().next(), object.len())) {
        None => each(operand, &Matcher::literal),
        Some((Some((name, inner)), 1)) => each(inner, &|value| Matcher::of_text(name, value)),
        Some(_) => Err("anything-but must have exactly one operator".to_owned()),
    }
}

fn numeric(operand: &Value) -> Result<Matcher, String> {
    let wrong = || r#"numeric must be like ["=", 1], ["<", 5] or [">", 0, "<=", 5]"#.to_owned();
    let terms = operand.as_array().filter(|terms| matches!(terms.len(), 2 | 4)).ok_or_else(wrong)?;
    let (mut from, mut to) = (Bound::Unbounded, Bound::Unbounded);
    for term in terms.chunks(2) {
        let number = term[1].as_f64().ok_or_else(wrong)?;
        match (term[0].as_str(), from, to) {
            (Some("="), ..) if terms.len() == 2 => {
                (from, to) = (Bound::Included(number), Bound::Included(number))
            }
            (Some(">"), Bound::Unbounded, _) => from = Bound::Excluded(number),
            (Some(">="), Bound::Unbounded, _) => from = Bound::Included(number),
            (Some("<"), _, Bound::Unbounded) => to = Bound::Excluded(number),
            (Some("<="), _, Bound::Unbounded) => to = Bound::Included(number),
            _ => return Err(wrong()),
        }
    }
    match (from, to) {
        (Bound::Included(low) | Bound::Excluded(low), Bound::Included(high) | Bound::Excluded(high))
            if terms.len() == 4 && low >= high =>
        {
            Err("the bottom of a numeric range must be less than its top".to_owned())
        }
        _ => Ok(Matcher::Range(from, to)),
    }
}

fn cidr_block(text: &str) -> Result<Matcher, String> {
    cidr::parse(text).map(Matcher::Cidr).ok_or_else(|| format!("{text} is not a CIDR block"))
}

fn wildcard(text: &str) -> Result<Matcher, String> {
    let (mut parts, mut part, mut letters) = (Vec::new(), String::new(), text.chars());
    while let Some(letter) = letters.next() {
        match letter {
            '*' if part.is_empty() && !parts.is_empty() => {
                return Err("consecutive wildcard characters are not allowed".to_owned());
            }
            '*' => parts.push(std::mem::take(&mut part)),
            '\\' => {
                let escaped = letters.next().filter(|it| matches!(it, '*' | '\\'));
                part.push(escaped.ok_or("a backslash in a wildcard must escape * or a backslash")?);
            }
            _ => part.push(letter),
        }
    }
    parts.push(part);
    Ok(Matcher::Wildcard(parts))
}
