//! Exposes the stored CloudWatch metrics on `/metrics` for Prometheus to scrape, with the last complete minute of each
//! metric.

use std::fmt::Write as _;

use berth_process::clock::Clock;
use berth_types::cloudwatch::metric::{Statistic, Stats};
use berth_types::core::time::Timestamp;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use super::key::Key;
use super::{MetricStore, minute};
use crate::store::prometheus::NAMESPACE;

/// The name of the Prometheus metric family that holds all CloudWatch metrics.
pub(super) const FAMILY: &str = "berth_metric";
/// A metric with no data point for this many minutes is left out of `/metrics`.
const STALE_AFTER_MINUTES: u32 = 3;
pub(super) const STATISTICS: [Statistic; 5] =
    [Statistic::Average, Statistic::Sum, Statistic::Minimum, Statistic::Maximum, Statistic::SampleCount];
/// The names of the fixed labels, which do not come from a metric's dimensions.
const FIXED_LABELS: [&str; 5] = ["region", "namespace", "metric", "unit", "statistic"];

#[derive(Debug)]
struct StoreCollector {
    store: MetricStore,
    clock: Clock,
}

/// Registers a collector that exposes all stored metrics as one Prometheus metric family.
pub fn register(registry: &mut Registry, store: MetricStore, clock: Clock) {
    registry.register_collector(Box::new(StoreCollector { store, clock }));
}

// === impl StoreCollector ===

impl Collector for StoreCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let now = minute(Timestamp::from_unix_ms(self.clock.unix_ms()));
        let latest = self.store.latest(now.saturating_sub(STALE_AFTER_MINUTES), now);
        if latest.is_empty() {
            return Ok(());
        }
        let help = "The last complete minute of each CloudWatch metric";
        let mut family = encoder.encode_descriptor(FAMILY, help, None, MetricType::Gauge)?;
        for (key, stats) in latest {
            let mut labels = labels(&key);
            for statistic in STATISTICS {
                labels.push(("statistic".to_owned(), statistic.to_string()));
                let gauge = ConstGauge::new(stats.get(statistic));
                gauge.encode(family.encode_family(&labels)?)?;
                labels.pop();
            }
        }
        Ok(())
    }
}

impl MetricStore {
    /// Returns the newest in-memory data point of each metric within the minutes `from..until`. Skips metrics received
    /// from Prometheus, because sending them back would create a loop.
    pub(super) fn latest(&self, from: u32, until: u32) -> Vec<(Key, Stats)> {
        let head = self.0.head.lock();
        let known =
            head.recent.iter().filter(|(key, _)| key.bucket().is_none() && key.metric.namespace != NAMESPACE);
        let newest = known.filter_map(|(key, minutes)| {
            let (_, stats) = minutes.range(from..until).next_back()?;
            Some((key.clone(), *stats))
        });
        newest.collect()
    }
}

/// Returns the Prometheus labels that identify a metric, except for the `statistic` label.
pub(super) fn labels(key: &Key) -> Vec<(String, String)> {
    let metric = &key.metric;
    let own = [&key.region, &metric.namespace, &metric.name, &key.unit];
    let own = FIXED_LABELS.iter().zip(own).map(|(label, value)| ((*label).to_owned(), value.clone()));
    own.chain(metric.dimensions.iter().map(|(name, value)| (label(name), value.clone()))).collect()
}

/// Converts a dimension name to a Prometheus label name. Invalid or reserved names are escaped the way Prometheus does
/// it, so that two dimensions never collide. Source: Prometheus documentation, "Escaping schemes", `values`.
fn label(dimension: &str) -> String {
    let is_taken = |at: usize, letter: char| {
        letter.is_ascii_alphabetic() || letter == '_' || (at > 0 && letter.is_ascii_digit())
    };
    let is_plain = dimension.char_indices().all(|(at, letter)| is_taken(at, letter));
    if is_plain
        && !FIXED_LABELS.contains(&dimension)
        && !dimension.starts_with("U__")
        && !dimension.starts_with("__")
    {
        return dimension.to_owned();
    }
    let mut label = "U__".to_owned();
    for (at, letter) in dimension.char_indices() {
        match letter {
            '_' => label.push_str("__"),
            letter if is_taken(at, letter) => label.push(letter),
            letter => drop(write!(label, "_{:x}_", u32::from(letter))),
        }
    }
    label
}

#[cfg(test)]
mod tests {
    use berth_proto::peer::v1 as peer;

    use super::*;

    #[test]
    fn dimension_names_map_to_distinct_labels() {
        let rows = [
            ("ClusterName", "ClusterName"),
            ("Target Group", "U__Target_20_Group"),
            ("Target_Group", "Target_Group"),
            ("metric", "U__metric"),
            ("1st", "U___31_st"),
            ("größe", "U__gr_f6__df_e"),
        ];
        for (dimension, expected) in rows {
            assert_eq!(label(dimension), expected);
        }
    }

    #[test]
    fn the_last_complete_minute_is_exposed_with_escaped_labels() {
        let store = MetricStore::open(None);
        let point = |minute, sum| peer::MetricPoint {
            region: "r".into(),
            namespace: "shop".into(),
            name: "Orders \"x\"".into(),
            dimensions: [("Path".to_owned(), "/a\n".to_owned())].into(),
            minute,
            count: 2.0,
            sum,
            min: 1.0,
            max: sum,
            ..peer::MetricPoint::default()
        };
        let now = minute(Timestamp::from_unix_ms(Clock::system().unix_ms()));
        let points = vec![point(now - 2, 4.0), point(now - 1, 6.0), point(now, 8.0)];
        store.store(&peer::StoreMetricsRequest { points, is_whole: true });
        let mut registry = Registry::default();
        register(&mut registry, store, Clock::system());
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let line = "berth_metric{region=\"r\",namespace=\"shop\",metric=\"Orders \\\"x\\\"\",unit=\"\",Path=\"/a\\n\",\
                    statistic=\"Average\"} 3.0\n";
        assert!(text.contains(line), "{text}");
        assert_eq!(text.lines().filter(|line| line.starts_with("berth_metric{")).count(), 5, "{text}");
    }
}
