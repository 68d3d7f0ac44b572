//! The blob store's Prometheus metrics.

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

/// The blob store's metrics. Clones share their values.
#[derive(Clone, Debug, Default)]
pub(super) struct Metrics {
    pub(super) bytes: Gauge,
    pub(super) upload_bytes: Gauge,
    pub(super) bucket_bytes: Gauge,
    pub(super) missing: Missing,
    pub(super) damaged: Counter,
    pub(super) repaired: Counter,
    pub(super) swept: Counter,
}

/// The gauge `berth_blobs_missing`. It is absent until it is set, because scripts take 0 as the signal that another
/// controller may go.
#[derive(Clone, Debug, Default)]
pub(super) struct Missing(Arc<Mutex<Option<i64>>>);

// === impl Metrics ===

impl Metrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let gauges = [
            ("berth_blob_bytes", "Disk space used by blobs on this controller", &self.bytes),
            ("berth_blob_upload_bytes", "Disk space used by uploads in progress", &self.upload_bytes),
            (
                "berth_blob_bucket_bytes",
                "Size of the blobs in the S3-compatible store at the last sweep; only on the leader",
                &self.bucket_bytes,
            ),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
        registry.register_collector(Box::new(self.missing.clone()));
        let counters = [
            ("berth_blobs_damaged", "Blobs that did not match their digest", &self.damaged),
            ("berth_blobs_repaired", "Damaged blobs that were replaced by an intact copy", &self.repaired),
            ("berth_blobs_swept", "Unreferenced blobs that were deleted", &self.swept),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
    }
}

// === impl Missing ===

impl Missing {
    pub(super) fn get(&self) -> u64 {
        self.0.lock().unwrap_or(0).unsigned_abs()
    }

    pub(super) fn set(&self, count: i64) {
        *self.0.lock() = Some(count);
    }
}

impl Collector for Missing {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let Some(gauge) = self.0.lock().map(ConstGauge::new) else { return Ok(()) };
        let help = "Referenced blobs that this controller's disk, or the S3-compatible store, does not have";
        gauge.encode(encoder.encode_descriptor("berth_blobs_missing", help, None, gauge.metric_type())?)
    }
}

/// Converts a size or a count to a gauge value, saturating at `i64::MAX`.
pub(super) fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
