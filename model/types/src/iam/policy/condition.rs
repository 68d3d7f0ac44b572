//! The `Condition` element: its operators, and whether a request satisfies them.

use core::net::IpAddr;
use std::cmp::Ordering;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};
use ipnet::IpNet;

use super::json::{Field, Node, OffsetError, Value};
use super::pattern::{Matcher, Pattern, Syntax};
use crate::core::cidr;

/// The condition operators, as (name, comparison, whether it is negated).
const OPERATORS: [(&str, Test, bool); 27] = [
    ("StringEquals", Test::String, false),
    ("StringNotEquals", Test::String, true),
    ("StringEqualsIgnoreCase", Test::IgnoreCase, false),
    ("StringNotEqualsIgnoreCase", Test::IgnoreCase, true),
    ("StringLike", Test::Like, false),
    ("StringNotLike", Test::Like, true),
    ("NumericEquals", Test::Numeric(Ordering::is_eq), false),
    ("NumericNotEquals", Test::Numeric(Ordering::is_eq), true),
    ("NumericLessThan", Test::Numeric(Ordering::is_lt), false),
    ("NumericLessThanEquals", Test::Numeric(Ordering::is_le), false),
    ("NumericGreaterThan", Test::Numeric(Ordering::is_gt), false),
    ("NumericGreaterThanEquals", Test::Numeric(Ordering::is_ge), false),
    ("DateEquals", Test::Date(Ordering::is_eq), false),
    ("DateNotEquals", Test::Date(Ordering::is_eq), true),
    ("DateLessThan", Test::Date(Ordering::is_lt), false),
    ("DateLessThanEquals", Test::Date(Ordering::is_le), false),
    ("DateGreaterThan", Test::Date(Ordering::is_gt), false),
    ("DateGreaterThanEquals", Test::Date(Ordering::is_ge), false),
    ("Bool", Test::Bool, false),
    ("BinaryEquals", Test::Binary, false),
    ("IpAddress", Test::Address, false),
    ("NotIpAddress", Test::Address, true),
    ("ArnEquals", Test::Arn, false),
    ("ArnLike", Test::Arn, false),
    ("ArnNotEquals", Test::Arn, true),
    ("ArnNotLike", Test::Arn, true),
    ("Null", Test::Null, false),
];

/// The test of one condition key with one operator.
pub(super) struct Condition {
    /// The condition key as written in the policy.
    name: String,
    /// The key in lower case.
    pub(super) key: String,
    operator: Operator,
    operands: Vec<Operand>,
}

#[derive(Clone, Copy)]
struct Operator {
    test: Test,
    is_negated: bool,
    if_exists: bool,
    set: Option<Set>,
}

#[derive(Clone, Copy)]
enum Set {
    ForAllValues,
    ForAnyValue,
}

#[derive(Clone, Copy)]
enum Test {
    String,
    IgnoreCase,
    Like,
    Numeric(fn(Ordering) -> bool),
    Date(fn(Ordering) -> bool),
    Bool,
    Binary,
    Address,
    Arn,
    Null,
}

/// A value in the policy, together with the way to compare it.
enum Operand {
    Text(Pattern),
    IgnoreCase(Pattern),
    Arn(Vec<Pattern>),
    Number(f64, fn(Ordering) -> bool),
    UnixMs(i64, fn(Ordering) -> bool),
    Bytes(Vec<u8>),
    Network(IpNet),
    IsAbsent(bool),
}

/// Parses the value of a `Condition` element.
pub(super) fn parse(node: &Node, variables: bool) -> Result<Vec<Condition>, OffsetError> {
    let mut conditions = Vec::new();
    for block in node.fields("Condition")? {
        let operator = Operator::parse(&block.name).ok_or_else(|| {
            OffsetError::new(block.at, format!("Unknown condition operator {:?}.", block.name))
        })?;
        for field in block.node.fields(&block.name)? {
            conditions.push(Condition::parse(field, operator, variables)?);
        }
    }
    Ok(conditions)
}

// === impl Condition ===

impl Condition {
    fn parse(field: &Field, operator: Operator, variables: bool) -> Result<Self, OffsetError> {
        if field.name.is_empty() {
            return Err(OffsetError::new(field.at, "A condition key must not be empty."));
        }
        let operand = |node: &Node| {
            let (Value::String(text) | Value::Scalar(text)) = &node.value else {
                return Err(node.error("A condition value must be a string, a number or a boolean."));
            };
            Operand::parse(text, operator.test, variables).map_err(|message| node.error(message))
        };
        let operands = field.node.items().iter().map(operand).collect::<Result<_, _>>()?;
        Ok(Self { name: field.name.clone(), key: field.name.to_lowercase(), operator, operands })
    }

    pub(super) fn holds(&self, matcher: &Matcher<'_>) -> bool {
        let Operator { test, is_negated, if_exists, set } = self.operator;
        let values = matcher.context.values(&self.key);
        if matches!(test, Test::Null) {
            let is_expected =
                |one: &Operand| matches!(one, Operand::IsAbsent(it) if *it == values.is_empty());
            return self.operands.iter().any(is_expected);
        }
        if values.is_empty() && if_exists {
            return true;
        }
        let passes = |value: &String| {
            let mut operands = self.operands.iter().take_while(|_| matcher.spend(value.len()));
            operands.any(|operand| operand.matches(value, matcher)) != is_negated
        };
        let mut values = values.iter().take_while(|_| matcher.spend(0));
        match (set, is_negated) {
            (Some(Set::ForAllValues), _) | (None, true) => values.all(passes),
            (Some(Set::ForAnyValue), _) | (None, false) => values.any(passes),
        }
    }

    /// Whether the condition is an allow list for its key: a string, ARN or IP address match that is not negated and
    /// has no `IfExists`.
    pub(super) fn lists_values(&self) -> bool {
        let Operator { test, is_negated, if_exists, .. } = self.operator;
        let is_list =
            matches!(test, Test::String | Test::IgnoreCase | Test::Like | Test::Arn | Test::Address);
        is_list && !is_negated && !if_exists
    }

    /// Returns the condition's key and the policy variables in its values.
    pub(super) fn context_keys(&self) -> impl Iterator<Item = &str> {
        let patterns = self.operands.iter().flat_map(|operand| match operand {
            Operand::Text(pattern) | Operand::IgnoreCase(pattern) => std::slice::from_ref(pattern),
            Operand::Arn(parts) => parts.as_slice(),
            Operand::Number(..)
            | Operand::UnixMs(..)
            | Operand::Bytes(_)
            | Operand::Network(..)
            | Operand::IsAbsent(_) => &[],
        });
        std::iter::once(self.name.as_str()).chain(patterns.flat_map(Pattern::variables))
    }
}

// === impl Operator ===

impl Operator {
    fn parse(text: &str) -> Option<Self> {
        let (set, name) = match text.split_once(':') {
            None => (None, text),
            Some(("ForAllValues", name)) => (Some(Set::ForAllValues), name),
            Some(("ForAnyValue", name)) => (Some(Set::ForAnyValue), name),
            Some(_) => return None,
        };
        let plain = name.strip_suffix("IfExists").filter(|plain| *plain != "Null");
        let (_, test, is_negated) = OPERATORS.into_iter().find(|(it, ..)| *it == plain.unwrap_or(name))?;
        Some(Self { test, is_negated, if_exists: plain.is_some(), set })
    }
}

// === impl Operand ===

impl Operand {
    fn parse(text: &str, test: Test, variables: bool) -> Result<Self, String> {
        let pattern = |wildcards| Pattern::parse(text, Syntax { wildcards, variables });
        let not = |what: &str| format!("{text:?} is not {what}.");
        let boolean = || text.to_ascii_lowercase().parse::<bool>().map_err(|_| not("true or false"));
        Ok(match test {
            Test::String => Self::Text(pattern(false)?),
            Test::Like => Self::Text(pattern(true)?),
            Test::IgnoreCase => Self::IgnoreCase(pattern(false)?),
            Test::Arn => Self::Arn(pattern(true)?.into_arn_parts()),
            Test::Bool if variables && text.starts_with("${") => Self::IgnoreCase(pattern(false)?),
            Test::Bool => boolean().and_then(|_| pattern(false)).map(Self::IgnoreCase)?,
            Test::Null => Self::IsAbsent(boolean()?),
            Test::Numeric(accepts) => Self::Number(number(text).ok_or_else(|| not("a number"))?, accepts),
            Test::Date(accepts) => {
                Self::UnixMs(unix_ms(text).ok_or_else(|| not("an ISO 8601 date or a Unix time"))?, accepts)
            }
            Test::Binary => Self::Bytes(STANDARD.decode(text).map_err(|_| not("base64"))?),
            Test::Address => network(text).ok_or_else(|| not("an IP address or a CIDR block"))?,
        })
    }

    /// Whether a value from the request matches this operand. A value of the wrong type never matches.
    fn matches(&self, value: &str, matcher: &Matcher<'_>) -> bool {
        match self {
            Self::Text(pattern) => pattern.matches(value, matcher),
            Self::IgnoreCase(pattern) => pattern.equals_ignoring_case(&value.to_lowercase(), matcher),
            Self::Arn(patterns) => {
                let mut parts = value.splitn(patterns.len(), ':');
                patterns.iter().all(|pattern| parts.next().is_some_and(|part| pattern.matches(part, matcher)))
            }
            Self::Number(limit, accepts) => {
                number(value).and_then(|value| value.partial_cmp(limit)).is_some_and(accepts)
            }
            Self::UnixMs(limit, accepts) => unix_ms(value).is_some_and(|value| accepts(value.cmp(limit))),
            Self::Bytes(bytes) => STANDARD.decode(value).is_ok_and(|value| value == *bytes),
            Self::Network(block) => {
                value.parse().is_ok_and(|address: IpAddr| block.contains(&address.to_canonical()))
            }
            Self::IsAbsent(_) => false,
        }
    }
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Parses a Unix time in seconds, or a date in the W3C profile of ISO 8601, into Unix milliseconds. The default time
/// zone is UTC.
fn unix_ms(text: &str) -> Option<i64> {
    if let Ok(seconds) = text.parse::<i64>() {
        return seconds.checked_mul(1_000);
    }
    let zoned = DateTime::parse_from_rfc3339(text).or_else(|_| DateTime::parse_from_str(text, "%FT%R%#z"));
    let date = |text: &str| NaiveDate::parse_from_str(text, "%F").map(|day| day.and_time(NaiveTime::MIN));
    let utc = zoned
        .map(|time| time.naive_utc())
        .or_else(|_| NaiveDateTime::parse_from_str(text, "%FT%T%.f"))
        .or_else(|_| date(text))
        .or_else(|_| date(&format!("{text}-01")));
    utc.ok().map(|time| time.and_utc().timestamp_millis())
}

fn network(text: &str) -> Option<Operand> {
    text.parse::<IpAddr>().ok().map(IpNet::from).or_else(|| cidr::parse(text)).map(Operand::Network)
}
