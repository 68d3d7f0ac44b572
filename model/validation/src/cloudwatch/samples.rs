//! Custom metrics: validates PutMetricData, and implements ListMetrics.

use std::time::Duration;

use berth_proto::cloudwatch::v1 as pb;
use berth_types::cloudwatch::metric::{Metric, Point, RESOLUTION, Source, Stats, floor};
use berth_types::core::error::ApiError;
use berth_types::core::page::{Order, Page};
use berth_types::core::time::Timestamp;

use super::{bounds, check_names, check_unit, invalid, invalid_combination, missing};

/// The maximum number of `MetricData` items in a request, and of `Values` in an item.
const DATA_PER_REQUEST: usize = 1_000;
const VALUES: usize = 150;
/// The page size of ListMetrics. Source: CloudWatch API, `ListMetrics`.
const METRICS_PER_PAGE: usize = 500;
/// How far in the past and in the future a sample's timestamp may be.
const MAX_PAST: Duration = Duration::from_secs(14 * 24 * 3_600);
const MAX_FUTURE: Duration = Duration::from_secs(2 * 3_600);
/// The largest allowed magnitude of a value, 2³⁶⁰.
const MAX_MAGNITUDE: f64 = 2.348_542_582_773_833_4e108;
/// The prefixes of the namespaces that are reserved for Berth's built-in metrics.
const RESERVED_PREFIXES: [&str; 2] = ["AWS/", "ECS/"];

/// The validated samples of one `MetricDatum`.
#[derive(Clone, Debug, PartialEq)]
pub struct Datum {
    pub metric: Metric,
    /// The unit of the values; the string `"None"` if the request has no unit.
    pub unit: String,
    /// The start of the minute that contains the samples, and the samples' aggregated statistics.
    pub point: Point,
}

/// Returns whether a namespace is reserved for Berth's built-in metrics.
pub fn is_built_in(namespace: &str) -> bool {
    RESERVED_PREFIXES.iter().any(|own| namespace.starts_with(own))
}

/// Returns whether samples with timestamp `at` are accepted: at most two weeks old, and at most two hours in the
/// future.
pub fn is_in_range(at: Timestamp, now: Timestamp) -> bool {
    now.since(at) <= MAX_PAST && at.since(now) <= MAX_FUTURE
}

/// Validates PutMetricData. One invalid item fails the whole call, unless the request sets `keep_valid`: then the first
/// error is returned together with the valid items.
pub fn put(
    request: &pb::PutMetricDataRequest,
    now: Timestamp,
) -> Result<(Vec<Datum>, Option<ApiError>), ApiError> {
    let namespace = request.namespace();
    if namespace.is_empty() {
        return Err(missing("Namespace"));
    }
    if is_built_in(namespace) {
        return Err(invalid(format!(
            "The namespace {namespace} is reserved and cannot be used for custom metrics."
        )));
    }
    if !request.entity_metric_data.is_empty() {
        return Err(invalid("EntityMetricData is not supported: send MetricData."));
    }
    if request.metric_data.is_empty() {
        return Err(missing("MetricData"));
    }
    if request.metric_data.len() > DATA_PER_REQUEST {
        return Err(invalid(format!(
            "MetricData can have at most {DATA_PER_REQUEST} elements, not {}.",
            request.metric_data.len()
        )));
    }
    let (mut valid, mut first_error) = (Vec::new(), None);
    for datum in &request.metric_data {
        match read(namespace, datum, now) {
            Ok(datum) => valid.push(datum),
            Err(error) if request.keep_valid() => first_error = first_error.or(Some(error)),
            Err(error) => return Err(error),
        }
    }
    Ok((valid, first_error))
}

fn read(namespace: &str, datum: &pb::MetricDatum, now: Timestamp) -> Result<Datum, ApiError> {
    check_names(namespace, datum.metric_name(), &datum.dimensions)?;
    check_unit(datum.unit())?;
    let at = datum.timestamp.as_ref().map_or(now, Timestamp::from_message);
    if !is_in_range(at, now) {
        return Err(invalid(format!(
            "The Timestamp of {} is more than two weeks old, or more than two hours ahead.",
            datum.metric_name()
        )));
    }
    if datum.storage_resolution.is_some_and(|seconds| seconds != 1 && seconds != 60) {
        return Err(invalid("StorageResolution must be 1 or 60."));
    }
    let unit = if datum.unit().is_empty() { "None" } else { datum.unit() };
    Ok(Datum {
        metric: Metric::of(namespace, datum.metric_name(), &datum.dimensions),
        unit: unit.to_owned(),
        point: Point { at: floor(at, RESOLUTION, Timestamp::default()), stats: stats(datum)? },
    })
}

fn stats(datum: &pb::MetricDatum) -> Result<Stats, ApiError> {
    let name = datum.metric_name();
    let stats = match (datum.value, &datum.statistic_values, datum.values.as_slice()) {
        (Some(value), None, []) => Stats::of(value, 1.0),
        // CloudWatch accepts `Values` together with the `StatisticValues` that summarise them.
        (None, Some(set), _) => {
            Stats { count: set.sample_count(), sum: set.sum(), min: set.minimum(), max: set.maximum() }
        }
        (None, None, values @ [_, ..]) => {
            if values.len() > VALUES || (!datum.counts.is_empty() && datum.counts.len() != values.len()) {
                return Err(invalid(format!(
                    "{name} can have at most {VALUES} Values; Counts, if specified, must have the same length."
                )));
            }
            let count = |at: usize| datum.counts.get(at).copied().unwrap_or(1.0);
            let each = values.iter().enumerate().map(|(at, value)| Stats::of(*value, count(at)));
            each.reduce(Stats::merge).unwrap_or_default()
        }
        (None, None, []) => return Err(missing("Value, StatisticValues or Values")),
        _ => {
            return Err(invalid_combination(format!(
                "{name} cannot have Value together with StatisticValues or Values."
            )));
        }
    };
    let is_allowed = |value: f64| value.is_finite() && value.abs() <= MAX_MAGNITUDE;
    if ![stats.count, stats.sum, stats.min, stats.max].into_iter().all(is_allowed) || stats.count <= 0.0 {
        return Err(invalid(format!(
            "A value of {name} is not a number, is out of range, or has no positive sample count."
        )));
    }
    Ok(stats)
}

/// Implements ListMetrics.
pub fn list(request: &pb::ListMetricsRequest, source: &dyn Source) -> Result<Page<pb::Metric>, ApiError> {
    if request.recently_active.as_deref().is_some_and(|recently| recently != "PT3H") {
        return Err(invalid("RecentlyActive must be PT3H."));
    }
    let has_all = |metric: &Metric| {
        request.dimensions.iter().all(|filter| {
            let value = metric.dimensions.get(filter.name());
            value.is_some_and(|value| filter.value.as_ref().is_none_or(|wanted| wanted == value))
        })
    };
    let namespace = request.namespace.as_deref().filter(|namespace| !namespace.is_empty());
    let name = request.metric_name.as_deref().filter(|name| !name.is_empty());
    let found = source.metrics(namespace).into_iter();
    let found = found.filter(|metric| name.is_none_or(|name| name == metric.name) && has_all(metric));
    let key = |metric: &Metric| {
        let dimensions = metric.dimensions.iter().map(|(name, value)| format!("\u{1}{name}\u{1}{value}"));
        format!("{}\u{1}{}{}", metric.namespace, metric.name, dimensions.collect::<String>())
    };
    let page =
        bounds(request.next_token.as_deref(), None, METRICS_PER_PAGE)?.paginate(found, Order::Ascending, key);
    let items = page.items.iter().map(Metric::to_message).collect();
    Ok(Page { items, next_token: page.next_token })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_datum_needs_valid_values_in_exactly_one_form() {
        let now = Timestamp::from_unix_ms(1_700_000_059_000);
        let put = |datum: pb::MetricDatum| {
            let datum = pb::MetricDatum { metric_name: Some("orders".into()), ..datum };
            let namespace = Some("Shop".to_owned());
            let request = pb::PutMetricDataRequest {
                namespace,
                metric_data: vec![datum],
                ..pb::PutMetricDataRequest::default()
            };
            super::put(&request, now).map(|(valid, _)| valid[0].point.stats)
        };
        let empty = pb::MetricDatum::default;
        assert_eq!(put(pb::MetricDatum { value: Some(3.0), ..empty() }), Ok(Stats::of(3.0, 1.0)));
        let several = pb::MetricDatum { values: vec![1.0, 4.0], counts: vec![2.0, 1.0], ..empty() };
        assert_eq!(put(several), Ok(Stats { count: 3.0, sum: 6.0, min: 1.0, max: 4.0 }));
        let old = prost_types::Timestamp { seconds: 1_600_000_000, nanos: 0 };
        for wrong in [
            empty(),
            pb::MetricDatum { value: Some(f64::NAN), ..empty() },
            pb::MetricDatum { value: Some(1.0), values: vec![1.0], ..empty() },
            pb::MetricDatum { values: vec![1.0], counts: vec![1.0, 2.0], ..empty() },
            pb::MetricDatum { value: Some(1.0), unit: Some("Apples".into()), ..empty() },
            pb::MetricDatum { value: Some(1.0), timestamp: Some(old), ..empty() },
        ] {
            assert!(put(wrong.clone()).is_err(), "{wrong:?}");
        }
    }
}
