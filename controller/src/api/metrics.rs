//! Prometheus metrics of API calls: counts by method and status code, and durations.

use std::time::Duration;

use berth_proto::schema::METHODS;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use tonic::Code;

/// The metrics of API calls. Clones update the same metrics.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    calls: Family<Call, Counter>,
    seconds: Family<Method, Histogram, fn() -> Histogram>,
    in_flight: Gauge,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Call {
    method: &'static str,
    code: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Method {
    method: &'static str,
}

/// Counts a call as in flight until it is dropped.
pub(crate) struct InFlight(Gauge);

/// Histogram buckets from 1 ms to 16 s: a write takes a few fsyncs, and no call may take longer than a proposal's
/// deadline.
const BUCKETS: [f64; 8] = [0.001, 0.004, 0.016, 0.064, 0.256, 1.024, 4.096, 16.384];

/// The `method` label for paths that are not in the schema, so that callers cannot create arbitrary label values.
const OTHER: &str = "other";

// === impl Metrics ===

impl Metrics {
    /// Creates the API metrics and registers them in `registry`.
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            calls: Family::default(),
            seconds: Family::new_with_constructor(|| Histogram::new(BUCKETS)),
            in_flight: Gauge::default(),
        };
        let registry = registry.sub_registry_with_prefix("api");
        registry.register("calls", "Completed API requests", metrics.calls.clone());
        registry.register_with_unit(
            "call_duration",
            "Time from receiving a request to the start of its response",
            Unit::Seconds,
            metrics.seconds.clone(),
        );
        registry.register("calls_in_flight", "API requests in progress", metrics.in_flight.clone());
        metrics
    }

    /// Counts a call as in flight until the returned guard is dropped.
    pub(crate) fn begin(&self) -> InFlight {
        self.in_flight.inc();
        InFlight(self.in_flight.clone())
    }

    /// Records the status code and the duration of a completed call.
    pub(crate) fn record_response(&self, path: &str, code: Code, took: Duration) {
        let method = METHODS
            .binary_search_by_key(&path, |method| method.path)
            .map_or(OTHER, |index| METHODS[index].path);
        let call = Call { method, code: format!("{code:?}") };
        self.calls.get_or_create(&call).inc();
        self.seconds.get_or_create(&Method { method }).observe(took.as_secs_f64());
    }
}

// === impl InFlight ===

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;

    use super::*;

    #[test]
    fn unknown_methods_are_counted_under_one_label() {
        let mut registry = Registry::default();
        let metrics = Metrics::register(&mut registry);
        let flying = metrics.begin();
        metrics.record_response("/berth.ecs.v1.Tasks/RunTask", Code::Ok, Duration::from_millis(3));
        metrics.record_response("/berth.ecs.v1.Tasks/Steal", Code::Unimplemented, Duration::ZERO);
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        for line in [
            r#"api_calls_total{method="/berth.ecs.v1.Tasks/RunTask",code="Ok"} 1"#,
            r#"api_calls_total{method="other",code="Unimplemented"} 1"#,
            r#"api_call_duration_seconds_count{method="/berth.ecs.v1.Tasks/RunTask"} 1"#,
            "api_calls_in_flight 1",
        ] {
            assert!(text.contains(line), "{line} is not in\n{text}");
        }
        drop(flying);
        assert_eq!(metrics.in_flight.get(), 0);
    }
}
