//! Metrics, their data points and their statistics.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use berth_proto::cloudwatch::v1 as pb;
use serde::{Deserialize, Serialize};

use super::histogram::Histogram;
use crate::core::time::Timestamp;

/// The resolution at which metrics are stored.
pub const RESOLUTION: Duration = Duration::from_secs(60);

/// The identity of a metric: its namespace, name and exact set of dimensions. A different set of dimensions is a
/// different metric.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Metric {
    /// The namespace, such as `AWS/ECS`.
    pub namespace: String,
    /// The metric name, such as `CPUUtilization`.
    pub name: String,
    /// The dimension values, by dimension name.
    pub dimensions: BTreeMap<String, String>,
}

/// The aggregated statistics of the samples in one period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Stats {
    /// The number of samples.
    pub count: f64,
    /// The sum of the sample values.
    pub sum: f64,
    /// The lowest value.
    pub min: f64,
    /// The highest value.
    pub max: f64,
}

/// A data point: the aggregated samples of one period.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Point {
    /// The start of the period.
    pub at: Timestamp,
    pub stats: Stats,
}

/// The retention period of metrics. Source: CloudWatch user guide, "Metrics retention", for one-minute data points.
pub const METRIC_RETENTION: Duration = Duration::from_secs(15 * 24 * 3_600);

/// A statistic, which reduces the samples of a period to one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Statistic {
    SampleCount,
    Average,
    Sum,
    Minimum,
    Maximum,
    /// A percentile, in hundredths of a per cent: p99.9 is 9990.
    Percentile(u16),
}

/// The error for a string that is not a supported statistic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a supported statistic: use SampleCount, Average, Sum, Minimum, Maximum or a percentile \
     such as p99.9. Trimmed means are not supported."
)]
pub struct ParseStatisticError(String);

/// Read access to stored metric data.
pub trait Source {
    /// Returns a metric's data points from `from` (inclusive) to `until` (exclusive), oldest first, one for each minute
    /// that has samples. An empty `unit` selects all units.
    fn points(&self, metric: &Metric, unit: &str, from: Timestamp, until: Timestamp) -> Vec<Point>;

    /// Returns the units in which a metric has samples. An empty string means all units combined.
    fn units(&self, _metric: &Metric) -> Vec<String> {
        vec![String::new()]
    }

    /// Returns the histogram of each minute, for metrics that store histograms.
    fn histograms(
        &self,
        _metric: &Metric,
        _from: Timestamp,
        _until: Timestamp,
    ) -> Vec<(Timestamp, Histogram)> {
        Vec::new()
    }

    /// Returns the metrics in `namespace`, or all metrics if it is `None`.
    fn metrics(&self, namespace: Option<&str>) -> Vec<Metric>;
}

// === impl Metric ===

impl Metric {
    pub fn new<const N: usize>(namespace: &str, name: &str, dimensions: [(&str, &str); N]) -> Self {
        let dimensions = dimensions.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        Self { namespace: namespace.to_owned(), name: name.to_owned(), dimensions: dimensions.collect() }
    }

    /// Creates a metric from the fields of a protobuf message.
    pub fn of(namespace: &str, name: &str, dimensions: &[pb::Dimension]) -> Self {
        let dimensions = dimensions.iter().map(|one| (one.name().to_owned(), one.value().to_owned()));
        Self { namespace: namespace.to_owned(), name: name.to_owned(), dimensions: dimensions.collect() }
    }

    /// Returns the dimensions as protobuf messages.
    pub fn dimensions(&self) -> Vec<pb::Dimension> {
        let dimension = |(name, value): (&String, &String)| pb::Dimension {
            name: Some(name.clone()),
            value: Some(value.clone()),
        };
        self.dimensions.iter().map(dimension).collect()
    }

    /// Converts the metric to its protobuf message.
    pub fn to_message(&self) -> pb::Metric {
        pb::Metric {
            namespace: Some(self.namespace.clone()),
            metric_name: Some(self.name.clone()),
            dimensions: self.dimensions(),
        }
    }
}

// === impl Stats ===

impl Stats {
    /// Returns the statistics of `count` samples that all have this value.
    pub fn of(value: f64, count: f64) -> Self {
        Self { count, sum: value * count, min: value, max: value }
    }

    /// Merges the statistics of two sets of samples.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        if self.count == 0.0 {
            return other;
        }
        if other.count == 0.0 {
            return self;
        }
        Self {
            count: self.count + other.count,
            sum: self.sum + other.sum,
            min: self.min.min(other.min),
            max: self.max.max(other.max),
        }
    }

    /// Returns the value of a statistic.
    pub fn get(&self, statistic: Statistic) -> f64 {
        match statistic {
            Statistic::SampleCount => self.count,
            Statistic::Average => self.sum / self.count,
            Statistic::Sum => self.sum,
            Statistic::Minimum => self.min,
            Statistic::Maximum => self.max,
            // `Stats` has no histogram, so a percentile is approximated by the maximum. That is exact only if all
            // samples are equal.
            Statistic::Percentile(_) => self.max,
        }
    }
}

// === impl Statistic ===

impl Statistic {
    const PLAIN: [(&str, Self); 5] = [
        ("SampleCount", Self::SampleCount),
        ("Average", Self::Average),
        ("Sum", Self::Sum),
        ("Minimum", Self::Minimum),
        ("Maximum", Self::Maximum),
    ];

    /// Returns the percentage of a percentile, such as 99.9, or `None` for other statistics.
    pub fn percent(self) -> Option<f64> {
        match self {
            Self::Percentile(hundredths) => Some(f64::from(hundredths) / 100.0),
            Self::SampleCount | Self::Average | Self::Sum | Self::Minimum | Self::Maximum => None,
        }
    }
}

/// Formats the statistic as the API spells it.
impl std::fmt::Display for Statistic {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.percent(), Self::PLAIN.iter().find(|(_, known)| known == self)) {
            (Some(percent), _) => write!(formatter, "p{percent}"),
            (None, known) => formatter.write_str(known.map_or("", |(name, _)| name)),
        }
    }
}

impl FromStr for Statistic {
    type Err = ParseStatisticError;

    fn from_str(text: &str) -> Result<Self, ParseStatisticError> {
        let plain = Self::PLAIN.iter().find(|(name, _)| *name == text).map(|(_, known)| *known);
        plain.or_else(|| percentile(text)).ok_or_else(|| ParseStatisticError(text.to_owned()))
    }
}

/// Parses a percentile such as `p99` or `p99.9`, with at most two decimal places.
fn percentile(text: &str) -> Option<Statistic> {
    let (whole, part) = text.strip_prefix('p').map(|text| text.split_once('.').unwrap_or((text, "0")))?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|digit| digit.is_ascii_digit());
    if !is_number(whole) || !is_number(part) || part.len() > 2 || whole.len() > 3 {
        return None;
    }
    let hundredths = whole.parse::<u16>().ok().filter(|whole| *whole <= 100)? * 100
        + format!("{part:0<2}").parse::<u16>().ok()?;
    (hundredths <= 10_000).then_some(Statistic::Percentile(hundredths))
}

/// Returns the start of the period that contains `at`. Periods are aligned so that one starts at `anchor`.
pub fn floor(at: Timestamp, period: Duration, anchor: Timestamp) -> Timestamp {
    let period = i64::try_from(period.as_millis()).unwrap_or(i64::MAX).max(1);
    let since = at.unix_ms().saturating_sub(anchor.unix_ms());
    Timestamp::from_unix_ms(anchor.unix_ms().saturating_add(since.div_euclid(period).saturating_mul(period)))
}

/// Merges data points into longer periods. Input and output are ordered oldest first.
pub fn fold(points: &[Point], period: Duration, anchor: Timestamp) -> Vec<Point> {
    let mut folded: Vec<Point> = Vec::new();
    for point in points {
        let at = floor(point.at, period, anchor);
        match folded.last_mut().filter(|last| last.at == at) {
            Some(last) => last.stats = last.stats.merge(point.stats),
            None => folded.push(Point { at, stats: point.stats }),
        }
    }
    folded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_round_trip_through_their_names() {
        for text in ["Average", "SampleCount", "p99", "p99.9", "p99.99", "p0", "p100", "p50.05"] {
            assert_eq!(text.parse::<Statistic>().unwrap().to_string(), text);
        }
        for text in
            ["average", "p", "p101", "p656", "p999", "p99.999", "p-1", "p1.", "p.5", "pp9", "tm99", "p+9"]
        {
            assert!(text.parse::<Statistic>().is_err(), "{text}");
        }
    }

    #[test]
    fn minutes_add_up_to_longer_periods() {
        let point = |minute: i64, value| Point {
            at: Timestamp::from_unix_ms(minute * 60_000),
            stats: Stats::of(value, 2.0),
        };
        let folded = fold(
            &[point(4, 1.0), point(5, 3.0), point(7, 5.0)],
            Duration::from_secs(300),
            Timestamp::default(),
        );
        assert_eq!(folded.iter().map(|point| point.at.unix_ms()).collect::<Vec<_>>(), [0, 300_000]);
        let last = folded[1].stats;
        assert_eq!((last.count, last.sum, last.min, last.max), (4.0, 16.0, 3.0, 5.0));
        assert_eq!(last.get(Statistic::Average), 4.0);
    }
}
