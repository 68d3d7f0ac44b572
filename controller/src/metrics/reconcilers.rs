//! The leader's Prometheus gauges of how many resources are quarantined or failing in each reconciler.

use berth_process::reconcile::Status;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::wiring::leader::ActiveReconcilers;

#[derive(Debug)]
struct Failures(ActiveReconcilers);

pub(crate) fn register(registry: &mut Registry, active_reconcilers: ActiveReconcilers) {
    registry.register_collector(Box::new(Failures(active_reconcilers)));
}

// === impl Failures ===

impl Collector for Failures {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        // On a follower, the metrics are declared but have no samples.
        let statuses = self.0.statuses().unwrap_or_default();
        let mut gauge = |name, help, count: fn(&Status) -> usize| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            statuses.iter().try_for_each(|status| {
                let gauge = ConstGauge::new(super::count(count(status)));
                gauge.encode(family.encode_family(&[("reconciler", status.name)])?)
            })
        };
        gauge("berth_reconciler_quarantined_keys", "Keys whose last round panicked or hung", |it| {
            it.quarantined_count
        })?;
        gauge("berth_reconciler_failing_keys", "Keys whose last round returned an error", |it| {
            it.failing_count
        })
    }
}
