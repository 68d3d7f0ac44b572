//! Metric data queries. Each query reads a metric or computes an expression from other queries.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_proto::cloudwatch::v1 as pb;

use super::budget::Budget;
use super::histogram::Histogram;
use super::math::{EvaluationError, Expression, LabelledSeries, Scope, Series, Value};
use super::metric::{METRIC_RETENTION, Metric, Point, RESOLUTION, Source, Statistic, floor, fold};
use super::search::{MAX_SEARCH_RESULTS, Search};
use crate::cloudwatch::limits::{METRIC_QUERIES, POINTS_PER_EVALUATION};
use crate::core::time::Timestamp;
use crate::core::wire::Wire;

/// The default period of expressions, if no query is a plain metric. Source: CloudWatch API, `MetricDataQuery.Period`.
const PERIOD: Duration = Duration::from_secs(300);
/// The valid periods below one minute, in seconds. Source: CloudWatch API, `MetricStat.Period`.
const SHORT_PERIODS_S: [i32; 5] = [1, 5, 10, 20, 30];
/// Reading this time span of a stored metric counts as one data point against a query's budget. Reads are cheap in the
/// budget because they take time but do not keep the data in memory.
const READ_PER_POINT: Duration = Duration::from_secs(16 * 60);
/// The cost of a search in the evaluation's budget: for each metric tested, this many bytes of the search expression
/// count as one data point.
const SEARCH_BYTES_PER_POINT: usize = 128;

/// A parsed `MetricDataQuery`.
#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    /// The id by which expressions refer to this query.
    pub id: String,
    /// The label of the result; empty to generate one.
    pub label: String,
    /// Whether the result is returned to the caller (`ReturnData`).
    pub is_returned: bool,
    kind: QueryKind,
}

#[derive(Clone, Debug, PartialEq)]
enum QueryKind {
    Metric { metric: Metric, statistic: Statistic, unit: String, period: Duration },
    Expression { expression: Expression, text: String, period: Option<Duration> },
}

/// The time range of a query.
#[derive(Clone, Copy, Debug)]
pub struct Range {
    /// The start of the time range, inclusive.
    pub from: Timestamp,
    /// The end, exclusive.
    pub until: Timestamp,
    /// The alignment of periods: one period starts at this time.
    pub anchor: Timestamp,
}

/// Parses queries. Returns an error if any query is invalid.
pub fn parse(queries: &[pb::MetricDataQuery]) -> Result<Vec<Query>, String> {
    if queries.len() > METRIC_QUERIES {
        return Err(format!("There are {} queries, and the limit is {METRIC_QUERIES}.", queries.len()));
    }
    let mut parsed: Vec<Query> = Vec::new();
    for query in queries {
        let id = query.id();
        let is_id = id.starts_with(|first: char| first.is_ascii_lowercase())
            && id.chars().all(|char| char.is_ascii_alphanumeric() || char == '_');
        if !is_id {
            return Err(format!(
                "The Id of a query must begin with a lowercase letter and contain only letters, digits and \
                 _: {id:?}."
            ));
        }
        if parsed.iter().any(|other| other.id == id) {
            return Err(format!("Two queries have the Id {id}."));
        }
        let kind = match (&query.metric_stat, query.expression()) {
            (Some(stat), "") => metric(stat)?,
            (None, text) if !text.is_empty() => QueryKind::Expression {
                expression: Expression::parse(text).map_err(|error| format!("{error} (query {id})"))?,
                text: text.to_owned(),
                period: query.period.map(period).transpose()?,
            },
            _ => return Err(format!("The query {id} must have either a MetricStat or an Expression.")),
        };
        let (id, label) = (id.to_owned(), query.label().to_owned());
        parsed.push(Query { id, label, is_returned: query.return_data.unwrap_or(true), kind });
    }
    label_statistics(&mut parsed);
    Ok(parsed)
}

/// If a request uses several statistics, adds the statistic to the default label of each metric, as in `orders Sum`.
fn label_statistics(queries: &mut [Query]) {
    let mut statistics = queries.iter().filter_map(|query| match &query.kind {
        QueryKind::Metric { statistic, .. } => Some(*statistic),
        QueryKind::Expression { .. } => None,
    });
    let first = statistics.next();
    if statistics.all(|other| Some(other) == first) {
        return;
    }
    for query in queries.iter_mut().filter(|query| query.label.is_empty()) {
        if let QueryKind::Metric { metric, statistic, .. } = &query.kind {
            query.label = format!("{} {statistic}", metric.name);
        }
    }
}

fn metric(stat: &pb::MetricStat) -> Result<QueryKind, String> {
    let given = stat.metric.clone().unwrap_or_default();
    if given.namespace().is_empty() || given.metric_name().is_empty() {
        return Err("A MetricStat requires a Metric with a Namespace and a MetricName.".to_owned());
    }
    Ok(QueryKind::Metric {
        metric: Metric::of(given.namespace(), given.metric_name(), &given.dimensions),
        statistic: stat
            .stat()
            .parse()
            .map_err(|error: super::metric::ParseStatisticError| error.to_string())?,
        unit: stat.unit().to_owned(),
        period: period(stat.period())?,
    })
}

/// Validates a period in seconds. Metrics are stored by the minute, so a shorter period is treated as one minute.
pub fn period(seconds: i32) -> Result<Duration, String> {
    if SHORT_PERIODS_S.contains(&seconds) {
        return Ok(RESOLUTION);
    }
    let wrong = || format!("Period must be 1, 5, 10, 20, 30 or a multiple of 60 seconds, not {seconds}.");
    let seconds = u64::try_from(seconds).ok().filter(|seconds| *seconds > 0).ok_or_else(wrong)?;
    if seconds % RESOLUTION.as_secs() != 0 { Err(wrong()) } else { Ok(Duration::from_secs(seconds)) }
}

/// The results of evaluating a list of queries.
pub struct QueryResults<'a> {
    /// The result of each query, in request order. An error in one query does not fail unrelated queries.
    pub all: Vec<(&'a Query, Result<Vec<LabelledSeries>, EvaluationError>)>,
    /// The ids of the queries whose search matched too many metrics and was truncated.
    pub truncated: BTreeSet<&'a str>,
    /// Whether evaluating only a part of the time range would give different values.
    pub needs_whole_range: bool,
}

/// The state that the queries of one evaluation share.
struct Evaluation<'a> {
    source: &'a dyn Source,
    range: Range,
    end: Timestamp,
    budget: &'a Budget,
    /// The ids of the queries that are plain metrics.
    metrics: Vec<String>,
    /// The period of expressions that do not specify one.
    period: Duration,
    needs_whole_range: Cell<bool>,
    /// Whether a metric search matched too many metrics, so that its result was truncated.
    is_truncated: Cell<bool>,
}

/// Evaluates the stored queries of an alarm or a scaling policy, and returns the series of the query that has
/// `ReturnData` set.
pub fn evaluate_stored(
    queries: &[Wire<pb::MetricDataQuery>],
    source: &dyn Source,
    range: Range,
) -> Result<Series, String> {
    let queries = parse(&queries.iter().map(Wire::to_owned_message).collect::<Vec<_>>())?;
    let responses = evaluate(&queries, source, range, range.until, &Budget::new(POINTS_PER_EVALUATION));
    let returned = responses.all.into_iter().find(|(query, _)| query.is_returned);
    let (query, result) = returned.ok_or("No query has ReturnData set to true.")?;
    let list = result.map_err(|error| format!("{error} (query {})", query.id))?;
    Ok(list.into_iter().next().unwrap_or_default().series)
}

/// Evaluates each query once, for the periods of `range` that begin before `end`.
pub fn evaluate<'a>(
    queries: &'a [Query],
    source: &dyn Source,
    range: Range,
    end: Timestamp,
    budget: &Budget,
) -> QueryResults<'a> {
    let metrics = queries.iter().filter_map(|query| match &query.kind {
        QueryKind::Metric { period, .. } => Some((query.id.clone(), *period)),
        QueryKind::Expression { .. } => None,
    });
    let (metrics, periods): (Vec<String>, Vec<Duration>) = metrics.unzip();
    let period = periods.into_iter().max().unwrap_or(PERIOD);
    let (needs_whole_range, is_truncated) = (Cell::new(false), Cell::new(false));
    let evaluation =
        Evaluation { source, range, end, budget, metrics, period, needs_whole_range, is_truncated };
    let (mut known, mut truncated) = (BTreeMap::new(), BTreeSet::new());
    let mut errors: BTreeMap<&str, EvaluationError> = BTreeMap::new();
    for query in ordered(queries) {
        match evaluation.value(query, &known) {
            Ok(value) => drop(known.insert(query.id.clone(), value)),
            Err(error) => {
                let cause = query.references().into_iter().find_map(|id| errors.get(id)).cloned();
                errors.insert(&query.id, cause.unwrap_or(error));
            }
        }
        if evaluation.is_truncated.take() {
            truncated.insert(query.id.as_str());
        }
    }
    let result = |query: &'a Query| match (known.remove(&query.id), errors.remove(query.id.as_str())) {
        (Some(Value::Series(named)), _) => (query, Ok(vec![named])),
        (Some(Value::List(list)), _) => (query, Ok(list)),
        (Some(Value::Number(_) | Value::Text(_)), _) => (
            query,
            Err(EvaluationError(
                "The result is a scalar, not a time series: convert it with TIME_SERIES.".into(),
            )),
        ),
        (None, Some(error)) => (query, Err(error)),
        (None, None) => (query, Err(EvaluationError("The expression has a circular reference.".into()))),
    };
    QueryResults {
        all: queries.iter().map(result).collect(),
        truncated,
        needs_whole_range: evaluation.needs_whole_range.get(),
    }
}

/// Returns the queries in evaluation order: metrics first, then each expression after the expressions it refers to.
/// Expressions that depend on a cycle are omitted.
fn ordered(queries: &[Query]) -> Vec<&Query> {
    let (mut order, expressions): (Vec<&Query>, Vec<&Query>) =
        queries.iter().partition(|query| matches!(query.kind, QueryKind::Metric { .. }));
    let graph: Vec<_> = expressions.iter().map(|query| (query.id.as_str(), query.references())).collect();
    order.extend(super::toposort::sort(&graph).into_iter().map(|index| expressions[index]));
    order
}

/// Applies a query's label to its result. Each series in an array keeps its own label, prefixed with the query's label.
/// A generated query label is not used as a prefix.
fn labelled(value: Value, label: &str, is_made_up: bool) -> Value {
    match value {
        Value::Series(named) => Value::Series(LabelledSeries { label: label.to_owned(), ..named }),
        Value::List(list) if !is_made_up => Value::List(
            list.into_iter()
                .map(|named| LabelledSeries { label: format!("{label} {}", named.label), ..named })
                .collect(),
        ),
        other @ (Value::Number(_) | Value::Text(_) | Value::List(_)) => other,
    }
}

/// Returns a metric's time series for a statistic and a period.
pub fn series(
    metric: &Metric,
    (statistic, unit): (Statistic, &str),
    period: Duration,
    source: &dyn Source,
    range: Range,
) -> Series {
    let from = floor(range.from, period, range.anchor);
    let points = fold(&source.points(metric, unit, from, range.until), period, range.anchor);
    let Some(percent) = statistic.percent() else {
        return points.iter().map(|point| (point.at, point.stats.get(statistic))).collect();
    };
    let mut spreads: BTreeMap<Timestamp, Histogram> = BTreeMap::new();
    for (at, spread) in source.histograms(metric, from, range.until) {
        spreads.entry(floor(at, period, range.anchor)).or_default().add(&spread);
    }
    let figure = |point: &Point| match spreads.get(&point.at) {
        Some(spread) => spread.percentile(percent),
        // Without a histogram, a percentile is only known if all samples are equal.
        None => (point.stats.min == point.stats.max).then_some(point.stats.max),
    };
    points.iter().filter_map(|point| Some((point.at, figure(point)?))).collect()
}

// === impl Query ===

impl Query {
    fn references(&self) -> Vec<&str> {
        match &self.kind {
            QueryKind::Metric { .. } => Vec::new(),
            QueryKind::Expression { expression, .. } => expression.names(),
        }
    }
}

// === impl Evaluation ===

impl Evaluation<'_> {
    fn value(&self, query: &Query, results: &BTreeMap<String, Value>) -> Result<Value, EvaluationError> {
        match &query.kind {
            QueryKind::Metric { metric, statistic, unit, period } => {
                let label = if query.label.is_empty() { metric.name.clone() } else { query.label.clone() };
                let named = LabelledSeries { label, series: self.read(metric, (*statistic, unit), *period)? };
                self.budget.charge(named.cost())?;
                Ok(Value::Series(named))
            }
            QueryKind::Expression { expression, text, period } => {
                let period = period.unwrap_or(self.period);
                let value = expression.value(&Scope {
                    results,
                    metrics: &self.metrics,
                    range: (floor(self.range.from, period, self.range.anchor), self.end),
                    period,
                    search: &|text, statistic, period| {
                        self.search(text, statistic, period).map_err(|error| error.0)
                    },
                    budget: self.budget,
                    needs_whole_range: &self.needs_whole_range,
                })?;
                self.budget.charge(query.label.len().saturating_mul(value.series().len()))?;
                let label = if query.label.is_empty() { text } else { &query.label };
                Ok(labelled(value, label, query.label.is_empty()))
            }
        }
    }

    fn search(
        &self,
        text: &str,
        statistic: &str,
        period: Duration,
    ) -> Result<Vec<LabelledSeries>, EvaluationError> {
        let search = Search::parse(text).map_err(|error| EvaluationError(error.to_string()))?;
        let statistic = statistic.parse::<Statistic>().map_err(|error| EvaluationError(error.to_string()))?;
        let candidates = self.source.metrics(search.namespace());
        self.budget.charge(candidates.len().saturating_mul(1 + text.len() / SEARCH_BYTES_PER_POINT))?;
        let (mut found, mut cost) = (Vec::new(), 0);
        for metric in candidates.iter().filter(|metric| search.matches(metric)) {
            if found.len() == MAX_SEARCH_RESULTS {
                self.is_truncated.set(true);
                break;
            }
            let values = metric.dimensions.values().map(String::as_str);
            let label = std::iter::once(metric.name.as_str()).chain(values).collect::<Vec<_>>().join(" ");
            let named = LabelledSeries { label, series: self.read(metric, (statistic, ""), period)? };
            cost += named.cost();
            self.budget.require(cost)?;
            found.push(named);
        }
        Ok(found)
    }

    /// Reads a metric up to the end of the last period that starts before `self.end`, so that the value of that period
    /// is complete.
    fn read(
        &self,
        metric: &Metric,
        what: (Statistic, &str),
        period: Duration,
    ) -> Result<Series, EvaluationError> {
        let last = floor(self.end.minus(Duration::from_millis(1)), period, self.range.anchor);
        let range = Range { until: last.plus(period).max(self.end).min(self.range.until), ..self.range };
        let read = range.until.since(floor(range.from, period, range.anchor)).min(METRIC_RETENTION);
        self.budget
            .charge(usize::try_from(read.as_secs() / READ_PER_POINT.as_secs()).unwrap_or(usize::MAX))?;
        Ok(series(metric, what, period, self.source, range))
    }
}
