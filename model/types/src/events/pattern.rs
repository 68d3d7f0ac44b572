//! EventBridge event patterns. Source: EventBridge user guide, "Comparison operators for use in event patterns".
//!
//! An event matches if every field of the pattern matches, and a field matches if any of its values does. Fields below
//! an array of objects must match within one element. `$or` is not expanded into combinations, so its cost is bounded
//! by the length of its text. Every match is limited to a fixed number of steps.

use serde_json::{Map, Value};

use super::inbox::Kind;
use super::limits::{MATCH_STEPS, PATTERN_CHARACTERS, PATTERN_DEPTH};

mod fields;
mod index;
mod matcher;
#[cfg(test)]
mod tests;

pub use fields::Fields;
use fields::Node;
pub use index::{Index, Matches};
use matcher::Matcher;

/// A parsed event pattern.
#[derive(Clone, Debug)]
pub struct Pattern(Object);

/// The error for a text that is not a valid event pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PatternError(String);

#[derive(Clone, Debug, Default)]
struct Object {
    fields: Vec<(String, Field)>,
    /// The alternatives of `$or`. Empty if the object has no `$or`.
    any_of: Vec<Object>,
}

#[derive(Clone, Debug)]
enum Field {
    Values(Vec<Matcher>),
    Object(Object),
}

/// How a part of a pattern matched. Below an array, a value can match in any element, but an absence must hold in all.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    No,
    ByAbsence,
    ByValue,
}

/// The number of comparison steps that a pattern match may still take.
struct Budget(usize);

// === impl Pattern ===

impl Pattern {
    /// Parses an event pattern from JSON.
    pub fn parse(text: &str) -> Result<Self, PatternError> {
        if text.chars().count() > PATTERN_CHARACTERS {
            return Err(PatternError(format!("A pattern can have at most {PATTERN_CHARACTERS} characters")));
        }
        let value: Value =
            serde_json::from_str(text).map_err(|error| PatternError(format!("Invalid JSON: {error}")))?;
        let fields =
            value.as_object().ok_or_else(|| PatternError("A pattern must be a JSON object".to_owned()))?;
        Object::parse(fields, 1).map(Self)
    }

    /// Returns whether an event matches the pattern, or `None` if deciding that exceeds the step limit.
    pub fn matches(&self, event: &Fields<'_>) -> Option<bool> {
        self.0.matches(Some(event), &mut Budget(MATCH_STEPS)).map(|found| found != Match::No)
    }

    /// Returns whether the pattern has `anything-but` with an empty prefix or suffix, which AWS rejects.
    pub fn excludes_every_string(&self) -> bool {
        self.0.has(Matcher::excludes_every_string)
    }

    /// Returns a bit set of the kinds of event that Berth emits and the pattern could match. Only `source` and
    /// `detail-type` are considered.
    pub fn kinds(&self) -> u32 {
        let possible = Kind::ALL.into_iter().filter(|kind| {
            let (source, detail_type) = kind.names();
            self.0.allows(&[("source", Some(source)), ("detail-type", detail_type)])
        });
        possible.map(Kind::bit).sum()
    }
}

// === impl Object ===

impl Object {
    fn parse(fields: &Map<String, Value>, depth: usize) -> Result<Self, PatternError> {
        if fields.is_empty() {
            return Err(PatternError("Empty objects are not allowed".to_owned()));
        }
        let mut object = Self::default();
        for (key, value) in fields {
            let depth = depth + key.matches('.').count();
            if depth > PATTERN_DEPTH {
                return Err(PatternError(format!("A pattern can have at most {PATTERN_DEPTH} levels")));
            }
            if key == "$or" {
                let wrong = || PatternError("$or must be an array of at least two patterns".to_owned());
                let branches = value.as_array().filter(|branches| branches.len() >= 2).ok_or_else(wrong)?;
                let parse = |branch: &Value| Self::parse(branch.as_object().ok_or_else(wrong)?, depth + 1);
                object.any_of = branches.iter().map(parse).collect::<Result<_, _>>()?;
                continue;
            }
            // The key `a.b` is shorthand for the field `b` within the object `a`.
            let mut names = key.rsplit('.').map(str::to_owned);
            let innermost = (names.next().unwrap_or_default(), Field::parse(key, value, depth)?);
            let wrap = |inner, name| (name, Field::Object(Self { fields: vec![inner], any_of: Vec::new() }));
            object.fields.push(names.fold(innermost, wrap));
        }
        // Compare plain values before nested objects, because plain values are cheaper to compare and decide the result
        // for most events.
        object.fields.sort_by_key(|(_, field)| matches!(field, Field::Object(_)));
        Ok(object)
    }

    /// Returns how this pattern object matches, or `None` if the budget runs out. `event` is `None` if the event
    /// has no object at this position.
    fn matches(&self, event: Option<&Fields<'_>>, budget: &mut Budget) -> Option<Match> {
        let mut all = Match::ByAbsence;
        for (name, field) in &self.fields {
            budget.spend(1)?;
            match field.matches(event.and_then(|event| event.get(name)), budget)? {
                Match::No => return Some(Match::No),
                found @ (Match::ByAbsence | Match::ByValue) => all = all.max(found),
            }
        }
        let mut best = if self.any_of.is_empty() { all } else { Match::No };
        any(&self.any_of, |branch| {
            best = best.max(branch.matches(event, budget)?);
            Some(best == Match::ByValue)
        })?;
        Some(if best == Match::No { best } else { best.max(all) })
    }

    fn has(&self, test: fn(&Matcher) -> bool) -> bool {
        self.any_of.iter().any(|branch| branch.has(test))
            || self.fields.iter().any(|(_, field)| match field {
                Field::Values(matchers) => matchers.iter().any(test),
                Field::Object(object) => object.has(test),
            })
    }

    /// Returns whether an event with the `known` top-level string fields could match. A value of `None` stands for any
    /// string.
    fn allows(&self, known: &[(&str, Option<&str>)]) -> bool {
        let allows = |(name, field): &(String, Field)| {
            let text = known.iter().find(|it| it.0 == name).and_then(|it| it.1);
            match (field, text) {
                (Field::Values(matchers), Some(text)) => matchers.iter().any(|it| it.matches(&text.into())),
                _ => true,
            }
        };
        self.fields.iter().all(allows)
            && (self.any_of.is_empty() || self.any_of.iter().any(|it| it.allows(known)))
    }
}

// === impl Field ===

impl Field {
    fn parse(key: &str, value: &Value, depth: usize) -> Result<Self, PatternError> {
        if let Some(fields) = value.as_object() {
            return Object::parse(fields, depth + 1).map(Self::Object);
        }
        let values = value
            .as_array()
            .ok_or_else(|| PatternError(format!("\"{key}\" must be an object or an array")))?;
        if values.is_empty() {
            return Err(PatternError(format!("\"{key}\": empty arrays are not allowed")));
        }
        let matchers = values.iter().map(Matcher::parse).collect::<Result<_, _>>();
        matchers.map(Self::Values).map_err(|reason| PatternError(format!("\"{key}\": {reason}")))
    }

    fn matches(&self, node: Option<&Node<'_>>, budget: &mut Budget) -> Option<Match> {
        match self {
            Self::Object(object) => {
                let Some(node) = node.filter(|node| !node.objects.is_empty()) else {
                    return object.matches(None, budget);
                };
                let mut worst = Match::ByAbsence;
                for element in &node.objects {
                    match object.matches(Some(element), budget)? {
                        Match::ByValue => return Some(Match::ByValue),
                        found @ (Match::No | Match::ByAbsence) => worst = worst.min(found),
                    }
                }
                Some(worst)
            }
            Self::Values(matchers) => {
                let Some(node) = node.filter(|node| !node.leaves.is_empty()) else {
                    budget.spend(matchers.len())?;
                    let is_wanted = matchers.iter().any(Matcher::matches_absence);
                    return Some(if is_wanted { Match::ByAbsence } else { Match::No });
                };
                let is_found = any(&node.leaves, |leaf| {
                    any(matchers, |it| budget.spend(it.cost(leaf)).map(|()| it.matches(leaf)))
                })?;
                Some(if is_found { Match::ByValue } else { Match::No })
            }
        }
    }
}

// === impl Budget ===

impl Budget {
    fn spend(&mut self, steps: usize) -> Option<()> {
        self.0 = self.0.checked_sub(steps)?;
        Some(())
    }
}

/// Works like `Iterator::any`, but returns `None` as soon as `test` does.
fn any<T>(items: &[T], mut test: impl FnMut(&T) -> Option<bool>) -> Option<bool> {
    for item in items {
        if test(item)? {
            return Some(true);
        }
    }
    Some(false)
}
