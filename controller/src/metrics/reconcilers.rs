//! The leader's gauge of quarantined keys, by reconciler.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::leader::Current;
use crate::reconcile::Reconcilers;

#[derive(Debug)]
struct Quarantined(Current);

pub(crate) fn register(registry: &mut Registry, current: Current) {
    registry.register_collector(Box::new(Quarantined(current)));
}

// === impl Quarantined ===

impl Collector for Quarantined {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let Some(statuses) = self.0.borrow().as_ref().map(Reconcilers::statuses) else { return Ok(()) };
        let (name, help) =
            ("berth_reconciler_quarantined_keys", "Keys whose planner panicked in its last round");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for status in statuses {
            let status = status.borrow();
            let gauge = ConstGauge::new(super::count(status.quarantined_count));
            gauge.encode(family.encode_family(&[("reconciler", status.name)])?)?;
        }
        Ok(())
    }
}
