//! The filters of Cloud Map's list operations.

use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;

use super::invalid;

/// A validated filter of a list request.
#[derive(Debug)]
pub(super) struct Filter<'a> {
    name: &'a str,
    condition: Condition,
    values: &'a [String],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Equal,
    In,
    Between,
    BeginsWith,
}

// === impl Filter ===

impl<'a> Filter<'a> {
    /// Parses a filter, whose name must be in `known`.
    pub(super) fn new(
        (name, condition, values): (&'a str, &str, &'a [String]),
        known: &[&str],
    ) -> Result<Self, ApiError> {
        if !known.contains(&name) {
            return Err(invalid(format!("A filter name must be one of {}, not {name:?}.", known.join(", "))));
        }
        let (condition, takes) = match condition {
            "" | "EQ" => (Condition::Equal, 1..=1),
            "IN" => (Condition::In, 1..=usize::MAX),
            "BETWEEN" => (Condition::Between, 2..=2),
            "BEGINS_WITH" => (Condition::BeginsWith, 1..=1),
            other => return Err(invalid(format!("The condition {other} is not valid."))),
        };
        if !takes.contains(&values.len()) {
            return Err(invalid(format!("The filter {name} cannot have {} values.", values.len())));
        }
        Ok(Self { name, condition, values })
    }

    pub(super) fn name(&self) -> &str {
        self.name
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        match self.condition {
            Condition::Equal | Condition::In => self.values.iter().any(|value| value == text),
            Condition::BeginsWith => self.values.iter().any(|value| text.starts_with(value.as_str())),
            Condition::Between => {
                self.values.first().is_some_and(|from| from.as_str() <= text)
                    && self.values.last().is_some_and(|to| text <= to.as_str())
            }
        }
    }

    /// Whether `at` matches the filter. Its values are Unix times in seconds, and any fraction is ignored.
    pub(super) fn matches_time(&self, at: Timestamp) -> bool {
        let seconds = |value: &String| value.split('.').next().and_then(|digits| digits.parse::<i64>().ok());
        let values: Vec<i64> = self.values.iter().filter_map(seconds).collect();
        let at = at.unix_ms() / 1_000;
        match values.as_slice() {
            [from, to] if self.condition == Condition::Between => (*from..=*to).contains(&at),
            values => values.contains(&at),
        }
    }
}
