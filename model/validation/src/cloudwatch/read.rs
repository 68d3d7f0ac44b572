//! Reads metric data for GetMetricData and GetMetricStatistics.

use std::time::Duration;

use berth_proto::cloudwatch::v1 as pb;
use berth_types::cloudwatch::limits::{METRIC_QUERIES, POINTS_PER_REQUEST};
use berth_types::cloudwatch::metric::{METRIC_RETENTION, Metric, Point, Source, Statistic, floor, fold};
use berth_types::cloudwatch::page::{Cursor, Paginator, Part, Scan};
use berth_types::cloudwatch::query::{self, Range};
use berth_types::cloudwatch::search::MAX_SEARCH_RESULTS;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::time::Timestamp;

use super::{check_names, invalid, invalid_combination, missing};

/// The default and maximum number of data points in a page of GetMetricData.
const POINTS_PER_PAGE: usize = 100_800;
/// The maximum number of data points that GetMetricStatistics may request.
const DATAPOINTS: u128 = 1_440;

fn range(
    from: Option<&prost_types::Timestamp>,
    until: Option<&prost_types::Timestamp>,
) -> Result<Range, ApiError> {
    let from = Timestamp::from_message(from.ok_or_else(|| missing("StartTime"))?);
    let until = Timestamp::from_message(until.ok_or_else(|| missing("EndTime"))?);
    if until <= from {
        return Err(invalid("The parameter StartTime must be less than the parameter EndTime."));
    }
    Ok(Range { from, until, anchor: Timestamp::default() })
}

/// Implements GetMetricData.
pub fn metric_data(
    request: &pb::GetMetricDataRequest,
    source: &dyn Source,
    now: Timestamp,
) -> Result<pb::GetMetricDataResponse, ApiError> {
    let mut range = range(request.start_time.as_ref(), request.end_time.as_ref())?;
    // Clamp the range: no data exists outside it, but functions such as `FILL` would still generate a data point for
    // every minute.
    range.from = range.from.max(now.minus(METRIC_RETENTION));
    range.until = range.until.min(now.plus(METRIC_RETENTION));
    if request.metric_data_queries.is_empty() || request.metric_data_queries.len() > METRIC_QUERIES {
        return Err(invalid(format!("MetricDataQueries must have 1 to {METRIC_QUERIES} elements.")));
    }
    let queries = query::parse(&request.metric_data_queries).map_err(invalid)?;
    let scan = match request.scan_by() {
        "" | "TimestampDescending" => Scan::Descending,
        "TimestampAscending" => Scan::Ascending,
        other => {
            return Err(invalid(format!(
                "ScanBy must be TimestampDescending or TimestampAscending, not {other:?}."
            )));
        }
    };
    let size = request
        .max_datapoints
        .and_then(|most| usize::try_from(most).ok())
        .unwrap_or(POINTS_PER_PAGE)
        .clamp(1, POINTS_PER_PAGE);
    let cursor = match request.next_token() {
        "" => None,
        token => Some(Cursor::parse(token).ok_or_else(|| {
            ApiError::new(
                Exception::InvalidNextToken,
                "Invalid NextToken. Use the token from the previous page.",
            )
        })?),
    };
    let pages = Paginator { queries: &queries, source, range, scan, size, budget: POINTS_PER_REQUEST };
    let page = pages.page(cursor).map_err(invalid)?;
    let mut messages = Vec::new();
    for id in page.truncated {
        let text = format!(
            "The search of {id} found more than {MAX_SEARCH_RESULTS} metrics: only the first {MAX_SEARCH_RESULTS} are used."
        );
        messages.push(message("MaxMetricsExceeded", text));
    }
    Ok(pb::GetMetricDataResponse {
        metric_data_results: page.parts.into_iter().map(result).collect(),
        next_token: page.next.map(|cursor| cursor.to_string()),
        messages,
    })
}

fn message(code: &str, text: String) -> pb::MessageData {
    pb::MessageData { code: Some(code.to_owned()), value: Some(text) }
}

fn result(part: Part<'_>) -> pb::MetricDataResult {
    let more = || message("MaxDatapointsExceeded", "Use NextToken to get the remaining data points.".into());
    pb::MetricDataResult {
        id: Some(part.id.to_owned()),
        label: Some(part.label),
        timestamps: part.points.iter().map(|(at, _)| at.to_message()).collect(),
        values: part.points.iter().map(|(_, value)| *value).collect(),
        status_code: Some(if part.is_complete { "Complete" } else { "PartialData" }.to_owned()),
        messages: (!part.is_complete).then(more).into_iter().collect(),
    }
}

/// Implements GetMetricStatistics.
pub fn statistics(
    request: &pb::GetMetricStatisticsRequest,
    source: &dyn Source,
) -> Result<pb::GetMetricStatisticsResponse, ApiError> {
    check_names(request.namespace(), request.metric_name(), &request.dimensions)?;
    let range = range(request.start_time.as_ref(), request.end_time.as_ref())?;
    let period = query::period(request.period.ok_or_else(|| missing("Period"))?).map_err(invalid)?;
    if request.statistics.is_empty() && request.extended_statistics.is_empty() {
        return Err(missing("Statistics"));
    }
    let requested = request.statistics.iter().chain(&request.extended_statistics);
    let requested: Vec<Statistic> = requested
        .map(|name| name.parse())
        .collect::<Result<_, _>>()
        .map_err(|error: berth_types::cloudwatch::metric::ParseStatisticError| invalid(error.to_string()))?;
    let count = range.until.since(range.from).as_millis() / period.max(Duration::from_secs(1)).as_millis();
    if count > DATAPOINTS {
        return Err(invalid_combination(format!(
            "You have requested up to {count} datapoints, which exceeds the limit of {DATAPOINTS}. You may reduce the \
             datapoints requested by increasing Period, or decreasing the time range."
        )));
    }
    let metric = Metric::of(request.namespace(), request.metric_name(), &request.dimensions);
    let from = floor(range.from, period, range.anchor);
    // Samples with different units are never aggregated together.
    let units =
        if request.unit().is_empty() { source.units(&metric) } else { vec![request.unit().to_owned()] };
    let mut percentiles = Vec::new();
    for statistic in requested.iter().filter(|statistic| statistic.percent().is_some()) {
        for unit in &units {
            let series = query::series(&metric, (*statistic, unit), period, source, range);
            percentiles.push((unit.as_str(), statistic.to_string(), series));
        }
    }
    let datapoint = |point: &Point, unit: &str| {
        let figure = |statistic| requested.contains(&statistic).then(|| point.stats.get(statistic));
        let extended = percentiles.iter().filter(|(of, ..)| *of == unit);
        let extended = extended.filter_map(|(_, name, series)| Some((name.clone(), *series.get(&point.at)?)));
        pb::Datapoint {
            extended_statistics: extended.collect(),
            timestamp: Some(point.at.to_message()),
            sample_count: figure(Statistic::SampleCount),
            average: figure(Statistic::Average),
            sum: figure(Statistic::Sum),
            minimum: figure(Statistic::Minimum),
            maximum: figure(Statistic::Maximum),
            unit: Some(if unit.is_empty() { "None" } else { unit }.to_owned()),
        }
    };
    let mut datapoints = Vec::new();
    for unit in &units {
        let points = fold(&source.points(&metric, unit, from, range.until), period, range.anchor);
        datapoints.extend(points.iter().map(|point| datapoint(point, unit)));
    }
    Ok(pb::GetMetricStatisticsResponse { label: Some(metric.name.clone()), datapoints })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A metric source that has the given number of metrics, and no data points.
    struct EmptyMetrics(usize);

    impl Source for EmptyMetrics {
        fn points(&self, _: &Metric, _: &str, _: Timestamp, _: Timestamp) -> Vec<Point> {
            Vec::new()
        }

        fn metrics(&self, _: Option<&str>) -> Vec<Metric> {
            (0..self.0).map(|number| Metric::new("Shop", &format!("orders{number}"), [])).collect()
        }
    }

    #[test]
    fn a_truncated_search_reports_max_metrics_exceeded() {
        let now = Timestamp::from_unix_ms(1_800_000_000_000);
        let request = pb::GetMetricDataRequest {
            metric_data_queries: vec![pb::MetricDataQuery {
                id: Some("s".to_owned()),
                expression: Some("REMOVE_EMPTY(SEARCH('Namespace=\"Shop\"', 'Sum', 60))".to_owned()),
                ..pb::MetricDataQuery::default()
            }],
            start_time: Some(now.minus(Duration::from_secs(600)).to_message()),
            end_time: Some(now.to_message()),
            ..pb::GetMetricDataRequest::default()
        };
        for (metrics, expected) in
            [(MAX_SEARCH_RESULTS, None), (MAX_SEARCH_RESULTS + 1, Some("MaxMetricsExceeded"))]
        {
            let response = metric_data(&request, &EmptyMetrics(metrics), now).unwrap();
            assert_eq!(response.messages.first().map(pb::MessageData::code), expected, "{metrics}");
        }
    }
}
