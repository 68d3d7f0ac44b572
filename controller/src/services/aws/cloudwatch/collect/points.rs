//! A builder for the metric data points of one minute.

use berth_proto::peer::v1 as peer;
use berth_types::cloudwatch::metric::{Metric, Stats};

/// The metric data points of one minute. New points are added to the region in `region`.
#[derive(Default)]
pub(super) struct Points {
    pub(super) region: String,
    pub(super) minute: u32,
    pub(super) all: Vec<peer::MetricPoint>,
}

/// The namespace and dimensions of a metric.
pub(super) type MetricScope<'a> = (&'a str, &'a [(&'static str, String)]);

pub(super) fn metric((namespace, dimensions): MetricScope<'_>, name: &str) -> Metric {
    let dimensions = dimensions.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
    Metric { namespace: namespace.to_owned(), name: name.to_owned(), dimensions: dimensions.collect() }
}

// === impl Points ===

impl Points {
    pub(super) fn add(&mut self, metric: Metric, unit: &str, stats: Stats) {
        self.all.push(peer::MetricPoint {
            region: self.region.clone(),
            namespace: metric.namespace,
            name: metric.name,
            dimensions: metric.dimensions,
            unit: unit.to_owned(),
            minute: self.minute,
            count: stats.count,
            sum: stats.sum,
            min: stats.min,
            max: stats.max,
        });
    }

    pub(super) fn one(&mut self, metric_scope: MetricScope<'_>, name: &str, unit: &str, value: f64) {
        self.add(metric(metric_scope, name), unit, Stats::of(value, 1.0));
    }

    pub(super) fn count(&mut self, metric_scope: MetricScope<'_>, name: &str, value: f64) {
        self.one(metric_scope, name, "Count", value);
    }
}
