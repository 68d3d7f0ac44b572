//! Metric math: time series that are computed from other time series. Source: CloudWatch user guide, "Using math
//! expressions with CloudWatch metrics".
//!
//! A data point that is missing from one of two series counts as 0 in that series. Division by 0 produces no data
//! point.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use super::budget::{Budget, BudgetExceeded};
use crate::core::time::Timestamp;

mod functions;
mod parse;

pub use parse::{Expression, ParseExpressionError};

/// The cost of an empty series, in data points, against the limit on an evaluation's work.
const SERIES_COST: usize = 32;

/// A time series: values by timestamp.
pub type Series = BTreeMap<Timestamp, f64>;

/// The result of a metric math expression.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A scalar.
    Number(f64),
    /// A string, which is only valid as a function argument.
    Text(String),
    /// A single time series.
    Series(LabelledSeries),
    /// An array of time series.
    List(Vec<LabelledSeries>),
}

/// A time series with its label.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LabelledSeries {
    /// The label that is shown to users.
    pub label: String,
    /// The data points.
    pub series: Series,
}

/// A callback that finds metrics, given a search expression, a statistic and a period.
pub type SearchFn<'a> = dyn Fn(&str, &str, Duration) -> Result<Vec<LabelledSeries>, String> + 'a;

/// The context in which an expression is evaluated.
pub struct Scope<'a> {
    /// The results of the queries that have been evaluated, by query id.
    pub results: &'a BTreeMap<String, Value>,
    /// The ids of the queries that are plain metrics, in request order.
    pub metrics: &'a [String],
    /// The start (inclusive) and end (exclusive) of the time range.
    pub range: (Timestamp, Timestamp),
    /// The interval between data points.
    pub period: Duration,
    /// The implementation of `SEARCH`, which takes a search expression, a statistic and a period.
    pub search: &'a SearchFn<'a>,
    /// Limits the number of data points that the evaluation computes.
    pub budget: &'a Budget,
    /// Set by a function whose result at one timestamp depends on other timestamps. The time range must then be
    /// evaluated as a whole, and not in separate windows.
    pub needs_whole_range: &'a Cell<bool>,
}

/// An error in the evaluation of an expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EvaluationError(pub String);

impl From<BudgetExceeded> for EvaluationError {
    fn from(budget_exceeded: BudgetExceeded) -> Self {
        Self(budget_exceeded.to_string())
    }
}

// === impl LabelledSeries ===

impl LabelledSeries {
    /// Returns the size of the series in data points, as charged to a [`Budget`].
    pub(super) fn cost(&self) -> usize {
        SERIES_COST + self.label.len() + self.series.len()
    }
}

// === impl Value ===

impl Value {
    /// Returns the time series in this value. A scalar or a string has none.
    pub(super) fn series(&self) -> &[LabelledSeries] {
        match self {
            Self::Series(series) => std::slice::from_ref(series),
            Self::List(list) => list,
            Self::Number(_) | Self::Text(_) => &[],
        }
    }

    fn cost(&self) -> usize {
        1 + self.series().iter().map(LabelledSeries::cost).sum::<usize>()
    }
}

// === impl Expression ===

impl Expression {
    /// Evaluates the expression, and deducts the size of the result from the budget of data points.
    pub fn value(&self, scope: &Scope<'_>) -> Result<Value, EvaluationError> {
        scope.budget.require(1)?;
        let value = self.compute(scope)?;
        scope.budget.charge(value.cost())?;
        Ok(value)
    }

    fn compute(&self, scope: &Scope<'_>) -> Result<Value, EvaluationError> {
        match self {
            Self::Number(number) => Ok(Value::Number(*number)),
            Self::Text(text) => Ok(Value::Text(text.clone())),
            Self::Name(name) => scope
                .results
                .get(name)
                .cloned()
                .ok_or_else(|| EvaluationError(format!("There is no query with the id {name}."))),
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
                    // Charge the work to the evaluation's budget of data points. A binary operator reads each operand
                    // once per time series in the other operand.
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

fn series_of(value: Value) -> Vec<LabelledSeries> {
    match value {
        Value::Series(series) => vec![series],
        Value::List(list) => list,
        Value::Number(_) | Value::Text(_) => Vec::new(),
    }
}

/// Applies a binary operation to two values, data point by data point.
fn combine(
    one: &Value,
    other: &Value,
    operate: &dyn Fn(f64, f64) -> Option<f64>,
) -> Result<Value, EvaluationError> {
    let each = |series: &LabelledSeries, compute: &dyn Fn(f64) -> Option<f64>| LabelledSeries {
        label: series.label.clone(),
        series: series.series.iter().filter_map(|(at, value)| Some((*at, compute(*value)?))).collect(),
    };
    let both = |one: &LabelledSeries, other: &LabelledSeries| {
        let times = one.series.keys().chain(other.series.keys());
        let at = |series: &LabelledSeries, at| series.series.get(at).copied().unwrap_or(0.0);
        let series = times.filter_map(|time| Some((*time, operate(at(one, time), at(other, time))?)));
        LabelledSeries { label: one.label.clone(), series: series.collect() }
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
            return Err(EvaluationError(
                "An operator cannot be applied to two arrays of time series.".to_owned(),
            ));
        }
        (Value::Text(_), _) | (_, Value::Text(_)) => {
            return Err(EvaluationError("A string cannot be used as an operand.".to_owned()));
        }
    })
}

#[cfg(test)]
mod tests;
