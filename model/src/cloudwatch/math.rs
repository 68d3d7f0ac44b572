//! Metric math: figures that are computed from others. Source: CloudWatch user guide, "Using math expressions with CloudWatch metrics".
//!
//! A figure that is missing in one of two series counts as 0 there; a division by 0 gives none.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use super::budget::{Budget, Exceeded};
use crate::core::time::Timestamp;

mod functions;
mod parse;

pub use parse::{Expression, NoExpression};

/// What an empty series costs, in data points.
const SERIES_COST: usize = 32;

/// Figures by time.
pub type Series = BTreeMap<Timestamp, f64>;

/// What an expression comes to.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A number.
    Number(f64),
    /// A text, which functions take.
    Text(String),
    /// One figure at a time.
    Series(Named),
    /// Several of them.
    List(Vec<Named>),
}

/// A series and what it is called.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Named {
    /// For people.
    pub label: String,
    /// Its figures.
    pub series: Series,
}

/// Looks for metrics, by a search, with a statistic and a period.
pub type Find<'a> = dyn Fn(&str, &str, Duration) -> Result<Vec<Named>, String> + 'a;

/// What an expression is computed in.
pub struct Scope<'a> {
    /// What names mean.
    pub known: &'a BTreeMap<String, Value>,
    /// The ids of queries that are metrics, in their order.
    pub metrics: &'a [String],
    /// From when on until before when there are figures.
    pub range: (Timestamp, Timestamp),
    /// How far they are from each other.
    pub period: Duration,
    /// What SEARCH finds: by its expression, statistic and period.
    pub search: &'a Find<'a>,
    /// What may still be computed.
    pub budget: &'a Budget,
    /// Set by functions whose result at one time depends on other times, so that the range cannot be split.
    pub needs_whole_range: &'a Cell<bool>,
}

/// Why an expression has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Mistake(pub String);

impl From<Exceeded> for Mistake {
    fn from(exceeded: Exceeded) -> Self {
        Self(exceeded.to_string())
    }
}

// === impl Named ===

impl Named {
    /// Its size in the unit of a [`Budget`].
    pub(super) fn cost(&self) -> usize {
        SERIES_COST + self.label.len() + self.series.len()
    }
}

// === impl Value ===

impl Value {
    /// The series in it.
    pub(super) fn series(&self) -> &[Named] {
        match self {
            Self::Series(series) => std::slice::from_ref(series),
            Self::List(list) => list,
            Self::Number(_) | Self::Text(_) => &[],
        }
    }

    fn cost(&self) -> usize {
        1 + self.series().iter().map(Named::cost).sum::<usize>()
    }
}

// === impl Expression ===

impl Expression {
    /// What it comes to.
    pub fn value(&self, scope: &Scope<'_>) -> Result<Value, Mistake> {
        scope.budget.require(1)?;
        let value = self.compute(scope)?;
        scope.budget.charge(value.cost())?;
        Ok(value)
    }

    fn compute(&self, scope: &Scope<'_>) -> Result<Value, Mistake> {
        match self {
            Self::Number(number) => Ok(Value::Number(*number)),
            Self::Text(text) => Ok(Value::Text(text.clone())),
            Self::Name(name) => scope
                .known
                .get(name)
                .cloned()
                .ok_or_else(|| Mistake(format!("There is no query with the id {name}."))),
            Self::List(items) => {
                let items = items.iter().map(|item| item.value(scope).map(series_of));
                Ok(Value::List(items.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect()))
            }
            Self::Minus(inner) => {
                combine(&Value::Number(0.0), &inner.value(scope)?, &|_, value| Some(-value))
            }
            Self::Chain(first, rest) => {
                let mut result = first.value(scope)?;
                for (operator, operand) in rest {
                    let operand = operand.value(scope)?;
                    // Each side is visited once for every series of the other.
                    let visits =
                        |one: &Value, other: &Value| one.cost().saturating_mul(other.series().len().max(1));
                    scope.budget.charge(visits(&result, &operand).max(visits(&operand, &result)))?;
                    result = combine(&result, &operand, &|one, other| operator.apply(one, other))?;
                }
                Ok(result)
            }
            Self::Call(function, arguments) => functions::call(function, arguments, scope),
        }
    }
}

fn series_of(value: Value) -> Vec<Named> {
    match value {
        Value::Series(series) => vec![series],
        Value::List(list) => list,
        Value::Number(_) | Value::Text(_) => Vec::new(),
    }
}

/// Brings two values together, figure by figure.
fn combine(one: &Value, other: &Value, operate: &dyn Fn(f64, f64) -> Option<f64>) -> Result<Value, Mistake> {
    let each = |series: &Named, compute: &dyn Fn(f64) -> Option<f64>| Named {
        label: series.label.clone(),
        series: series.series.iter().filter_map(|(at, value)| Some((*at, compute(*value)?))).collect(),
    };
    let both = |one: &Named, other: &Named| {
        let times = one.series.keys().chain(other.series.keys());
        let at = |series: &Named, at| series.series.get(at).copied().unwrap_or(0.0);
        let series = times.filter_map(|time| Some((*time, operate(at(one, time), at(other, time))?)));
        Named { label: one.label.clone(), series: series.collect() }
    };
    Ok(match (one, other) {
        (Value::Number(one), Value::Number(other)) => Value::Number(operate(*one, *other).unwrap_or(0.0)),
        (Value::Number(one), Value::Series(other)) => {
            Value::Series(each(other, &|value| operate(*one, value)))
        }
        (Value::Series(one), Value::Number(other)) => {
            Value::Series(each(one, &|value| operate(value, *other)))
        }
        (Value::Series(one), Value::Series(other)) => Value::Series(both(one, other)),
        (Value::List(list), Value::Number(other)) => {
            Value::List(list.iter().map(|one| each(one, &|value| operate(value, *other))).collect())
        }
        (Value::Number(one), Value::List(list)) => {
            Value::List(list.iter().map(|other| each(other, &|value| operate(*one, value))).collect())
        }
        (Value::List(list), Value::Series(other)) => {
            Value::List(list.iter().map(|one| both(one, other)).collect())
        }
        (Value::Series(one), Value::List(list)) => {
            Value::List(list.iter().map(|other| both(one, other)).collect())
        }
        (Value::List(_), Value::List(_)) => {
            return Err(Mistake("An operator cannot be applied to two arrays of time series.".to_owned()));
        }
        (Value::Text(_), _) | (_, Value::Text(_)) => {
            return Err(Mistake("A string cannot be used as an operand.".to_owned()));
        }
    })
}

#[cfg(test)]
mod tests;
