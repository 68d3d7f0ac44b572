//! The functions of metric math.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{EvaluationError, Expression, LabelledSeries, Scope, Series, Value, series_of};
use crate::core::time::Timestamp;

/// Evaluates the metric math function `name` with these arguments.
pub(super) fn call(
    name: &str,
    arguments: &[Expression],
    scope: &Scope<'_>,
) -> Result<Value, EvaluationError> {
    match (name, arguments) {
        ("SEARCH", [Expression::Text(what), Expression::Text(statistic), rest @ ..]) => {
            let period = match rest {
                [Expression::Number(seconds)] => {
                    Duration::try_from_secs_f64(*seconds).unwrap_or(scope.period)
                }
                _ => scope.period,
            };
            (scope.search)(what, statistic, period).map(Value::List).map_err(EvaluationError)
        }
        ("METRICS", rest) => metrics(rest, scope),
        ("FILL", [series, with]) => fill(&series.value(scope)?, with, scope),
        ("IF", [condition, yes, rest @ ..]) => {
            let no = rest.first().map(|no| no.value(scope)).transpose()?;
            if_else(&condition.value(scope)?, &yes.value(scope)?, no.as_ref())
        }
        ("SLICE", [list, from, rest @ ..]) => {
            let until = rest.first().map(|until| number(until, scope)).transpose()?;
            let list = series_of(list.value(scope)?);
            let from = to_index(number(from, scope)?);
            let taken = list.into_iter().skip(from);
            Ok(Value::List(match until {
                Some(until) => taken.take(to_index(until).saturating_sub(from)).collect(),
                None => taken.collect(),
            }))
        }
        ("SORT", [list, Expression::Name(by), Expression::Name(order), rest @ ..]) => {
            scope.needs_whole_range.set(true);
            let list = series_of(list.value(scope)?);
            let key = |named: &LabelledSeries| {
                aggregate(by, &mut named.series.values().copied()).unwrap_or(f64::NEG_INFINITY)
            };
            let mut keyed: Vec<_> = list.into_iter().map(|named| (key(&named), named)).collect();
            keyed.sort_by(|a, b| a.0.total_cmp(&b.0));
            let mut list: Vec<LabelledSeries> = keyed.into_iter().map(|(_, named)| named).collect();
            if order.eq_ignore_ascii_case("DESC") {
                list.reverse();
            }
            if let Some(most) = rest.first() {
                list.truncate(to_index(number(most, scope)?));
            }
            Ok(Value::List(list))
        }
        (_, [argument]) => call_unary(name, argument.value(scope)?, scope),
        _ => Err(unknown(name)),
    }
}

fn unknown(name: &str) -> EvaluationError {
    EvaluationError(format!("The function {name} is not supported with these arguments."))
}

fn number(expression: &Expression, scope: &Scope<'_>) -> Result<f64, EvaluationError> {
    match expression.value(scope)? {
        Value::Number(number) => Ok(number),
        Value::Text(_) | Value::Series(_) | Value::List(_) => {
            Err(EvaluationError("A number was expected.".to_owned()))
        }
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is clamped")]
fn to_index(number: f64) -> usize {
    number.clamp(0.0, 1e6) as usize
}

/// Implements `METRICS`: returns all metrics of the request, or the metrics whose ids contain the given string.
fn metrics(arguments: &[Expression], scope: &Scope<'_>) -> Result<Value, EvaluationError> {
    let part = match arguments {
        [] => "",
        [Expression::Text(part)] => part,
        _ => return Err(unknown("METRICS")),
    };
    scope.budget.charge(scope.metrics.len())?;
    let ids = scope.metrics.iter().filter(|id| id.contains(part));
    Ok(Value::List(ids.filter_map(|id| scope.results.get(id).cloned()).flat_map(series_of).collect()))
}

/// Returns whether a function's result at a timestamp depends only on its argument at that timestamp.
fn is_pointwise(name: &str, argument: &Value) -> bool {
    match name {
        "ABS" | "CEIL" | "FLOOR" | "LOG" | "LOG10" | "PERIOD" | "METRIC_COUNT" | "TIME_SERIES" => true,
        "SUM" | "AVG" | "MIN" | "MAX" | "STDDEV" | "FIRST" | "LAST" => matches!(argument, Value::List(_)),
        _ => false,
    }
}

/// Evaluates a function that takes a single argument.
fn call_unary(name: &str, value: Value, scope: &Scope<'_>) -> Result<Value, EvaluationError> {
    if !is_pointwise(name, &value) {
        scope.needs_whole_range.set(true);
    }
    let each = |compute: &dyn Fn(&Series) -> Series| {
        let map =
            |named: LabelledSeries| LabelledSeries { series: compute(&named.series), label: named.label };
        Ok(match value.clone() {
            Value::Series(series) => Value::Series(map(series)),
            Value::List(list) => Value::List(list.into_iter().map(map).collect()),
            other @ (Value::Number(_) | Value::Text(_)) => other,
        })
    };
    let figure = |compute: fn(f64) -> f64| match &value {
        Value::Number(number) => Ok(Value::Number(compute(*number))),
        Value::Text(_) | Value::Series(_) | Value::List(_) => {
            each(&|series| series.iter().map(|(at, value)| (*at, compute(*value))).collect())
        }
    };
    match name {
        "SUM" | "AVG" | "MIN" | "MAX" | "STDDEV" => match &value {
            Value::List(list) => Ok(Value::Series(LabelledSeries {
                label: name.to_owned(),
                series: aggregate_series(name, list),
            })),
            Value::Series(one) => {
                Ok(Value::Number(aggregate(name, &mut one.series.values().copied()).unwrap_or(0.0)))
            }
            Value::Number(_) | Value::Text(_) => Err(unknown(name)),
        },
        "METRIC_COUNT" => {
            Ok(Value::Number(f64::from(u32::try_from(series_of(value).len()).unwrap_or(u32::MAX))))
        }
        "REMOVE_EMPTY" => {
            Ok(Value::List(series_of(value).into_iter().filter(|named| !named.series.is_empty()).collect()))
        }
        "ABS" => figure(f64::abs),
        "CEIL" => figure(f64::ceil),
        "FLOOR" => figure(f64::floor),
        "LOG" => figure(f64::ln),
        "LOG10" => figure(f64::log10),
        "PERIOD" => Ok(Value::Number(scope.period.as_secs_f64())),
        "FIRST" | "LAST" => match &value {
            Value::Series(one) => {
                let mut figures = one.series.values();
                let found = if name == "FIRST" { figures.next() } else { figures.next_back() };
                Ok(Value::Number(found.copied().unwrap_or(0.0)))
            }
            Value::List(list) => {
                let found = if name == "FIRST" { list.first() } else { list.last() };
                Ok(Value::Series(found.cloned().unwrap_or_default()))
            }
            Value::Number(_) | Value::Text(_) => Err(unknown(name)),
        },
        "RATE" => each(&|series| differences(series, |change, time| Some(change / time.as_secs_f64()))),
        "DIFF" => each(&|series| differences(series, |change, _| Some(change))),
        "DIFF_TIME" => each(&|series| differences(series, |_, time| Some(time.as_secs_f64()))),
        "RUNNING_SUM" => each(&|series| {
            let mut sum = 0.0;
            let mut next = |value: f64| {
                sum += value;
                sum
            };
            series.iter().map(|(at, value)| (*at, next(*value))).collect()
        }),
        "DATAPOINT_COUNT" => match &value {
            Value::Series(one) => {
                Ok(Value::Number(f64::from(u32::try_from(one.series.len()).unwrap_or(u32::MAX))))
            }
            Value::List(_) | Value::Number(_) | Value::Text(_) => Err(unknown(name)),
        },
        "TIME_SERIES" => match &value {
            Value::Number(number) => {
                require_full(1, scope)?;
                let series = times(scope).map(|at| (at, *number)).collect();
                Ok(Value::Series(LabelledSeries { label: String::new(), series }))
            }
            Value::Series(_) | Value::List(_) | Value::Text(_) => Err(unknown(name)),
        },
        _ => Err(unknown(name)),
    }
}

/// Checks that the evaluation's budget has enough data points left for `count` series that each have a data point in
/// every period.
fn require_full(count: usize, scope: &Scope<'_>) -> Result<(), EvaluationError> {
    let (from, until) = scope.range;
    let points = until.since(from).as_secs() / scope.period.as_secs().max(1);
    Ok(scope.budget.require(usize::try_from(points).unwrap_or(usize::MAX).saturating_mul(count))?)
}

/// Returns the start of every period in the time range.
fn times(scope: &Scope<'_>) -> impl Iterator<Item = Timestamp> {
    let (from, until) = scope.range;
    let period = scope.period.max(Duration::from_secs(1));
    std::iter::successors(Some(from), move |at| Some(at.plus(period))).take_while(move |at| *at < until)
}

/// Builds a series from each pair of consecutive data points, by calling `compute` with their differences in value and
/// in time.
fn differences(series: &Series, compute: impl Fn(f64, Duration) -> Option<f64>) -> Series {
    let pairs = series.iter().zip(series.iter().skip(1));
    pairs
        .filter_map(|((before, old), (at, new))| Some((*at, compute(new - old, at.since(*before))?)))
        .collect()
}

/// Aggregates several series into one, timestamp by timestamp. Missing data points are skipped.
fn aggregate_series(name: &str, list: &[LabelledSeries]) -> Series {
    let mut by_time: BTreeMap<Timestamp, Vec<f64>> = BTreeMap::new();
    for (at, value) in list.iter().flat_map(|named| &named.series) {
        by_time.entry(*at).or_default().push(*value);
    }
    by_time
        .into_iter()
        .filter_map(|(at, values)| Some((at, aggregate(name, &mut values.into_iter())?)))
        .collect()
}

/// Reduces values to one with the aggregate function `name`. Returns `None` if there are no values.
fn aggregate(name: &str, figures: &mut dyn Iterator<Item = f64>) -> Option<f64> {
    let figures: Vec<f64> = figures.collect();
    let count = f64::from(u32::try_from(figures.len()).ok().filter(|count| *count > 0)?);
    let sum: f64 = figures.iter().sum();
    Some(match name.to_ascii_uppercase().as_str() {
        "SUM" => sum,
        "MIN" => figures.iter().copied().fold(f64::INFINITY, f64::min),
        "MAX" => figures.iter().copied().fold(f64::NEG_INFINITY, f64::max),
        "STDDEV" => (figures.iter().map(|one| (one - sum / count).powi(2)).sum::<f64>() / count).sqrt(),
        _ => sum / count,
    })
}

/// Implements `FILL`: fills the gaps in time series.
fn fill(value: &Value, with: &Expression, scope: &Scope<'_>) -> Result<Value, EvaluationError> {
    let word = if let Expression::Name(word) = with { word.as_str() } else { "" };
    // The fill value is evaluated once. An error from that evaluation is returned only if there is a gap to fill.
    let constant = (!matches!(word, "REPEAT" | "LINEAR")).then(|| number(with, scope));
    if constant.is_none() {
        scope.needs_whole_range.set(true);
    }
    require_full(value.series().len(), scope)?;
    let fill_one = |named: &LabelledSeries| -> Result<LabelledSeries, EvaluationError> {
        let filled = |at: Timestamp| -> Result<Option<f64>, EvaluationError> {
            if let Some(known) = named.series.get(&at) {
                return Ok(Some(*known));
            }
            if let Some(constant) = &constant {
                return constant.clone().map(Some);
            }
            let before = named.series.range(..at).next_back();
            let after = named.series.range(at..).next();
            Ok(if word == "REPEAT" {
                before.map(|(_, value)| *value)
            } else {
                before.zip(after).map(|((from, old), (to, new))| {
                    let part = at.since(*from).as_secs_f64() / to.since(*from).as_secs_f64();
                    old + (new - old) * part
                })
            })
        };
        let mut series = Vec::new();
        for at in times(scope) {
            match filled(at)? {
                Some(value) => series.push((at, value)),
                None => scope.budget.charge(1)?,
            }
        }
        Ok(LabelledSeries { label: named.label.clone(), series: series.into_iter().collect() })
    };
    Ok(match value {
        Value::Series(series) => Value::Series(fill_one(series)?),
        Value::List(list) => Value::List(list.iter().map(fill_one).collect::<Result<_, _>>()?),
        Value::Number(_) | Value::Text(_) => return Err(unknown("FILL")),
    })
}

/// Implements `IF`: chooses `yes` or `no` at each timestamp. Without `no`, there is no data point where the condition
/// is false.
fn if_else(condition: &Value, yes: &Value, no: Option<&Value>) -> Result<Value, EvaluationError> {
    if let Value::Number(condition) = condition {
        let empty = Value::Series(LabelledSeries::default());
        return Ok(if *condition == 0.0 { no.unwrap_or(&empty).clone() } else { yes.clone() });
    }
    let Value::Series(condition) = condition else { return Err(unknown("IF")) };
    let at = |value: &Value, time: &Timestamp| match value {
        Value::Number(number) => Some(*number),
        Value::Series(series) => series.series.get(time).copied(),
        Value::List(_) | Value::Text(_) => None,
    };
    let of_time = |(time, holds): (&Timestamp, &f64)| {
        let chosen = if *holds == 0.0 { no } else { Some(yes) };
        Some((*time, at(chosen?, time)?))
    };
    let series = condition.series.iter().filter_map(of_time).collect();
    Ok(Value::Series(LabelledSeries { label: condition.label.clone(), series }))
}
