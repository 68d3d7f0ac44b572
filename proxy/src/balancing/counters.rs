//! Request and response counters. They are cumulative since the proxy started, so a rate is the difference between two
//! readings.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use berth_proto::latency::{self, BUCKETS};
use berth_proto::traffic::v1 as wire;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;

/// The request counters of a target group.
#[derive(Debug)]
pub(crate) struct GroupCounters {
    requests: AtomicU64,
    /// Target responses by status class. Index 0 is 1xx.
    responses: [AtomicU64; 5],
    unreachable: AtomicU64,
    latencies: [AtomicU64; BUCKETS],
    latency_us: AtomicU64,
}

/// The responses of one target since they were last reported, by which the controllers judge its version.
#[derive(Debug, Default)]
pub(crate) struct TargetCounters {
    /// Two separate counts, so that a report between two increments cannot split a response.
    good: AtomicU64,
    errors: AtomicU64,
}

/// The number of error responses that the proxy generated for a load balancer, by HTTP status.
#[derive(Debug, Default)]
pub(crate) struct ErrorCounters(Mutex<BTreeMap<u32, u64>>);

/// The metrics of a listener.
#[derive(Debug, Default)]
pub(crate) struct ListenerCounters {
    pub(crate) accepted: Counter,
    pub(crate) rejected: Counter,
    pub(crate) tls_errors: Counter,
    /// Responses by status class, starting with 1xx. Statuses above 599 count as 5xx.
    pub(crate) responses: [Counter; 5],
    /// The proxy's own error responses, by reason.
    pub(crate) errors: Mutex<BTreeMap<&'static str, u64>>,
}

// === impl ListenerCounters ===

impl ListenerCounters {
    pub(crate) fn count_response(&self, status: u16) {
        self.responses[usize::from(status / 100).clamp(1, 5) - 1].inc();
    }

    pub(crate) fn count_error(&self, reason: &'static str) {
        *self.errors.lock().entry(reason).or_default() += 1;
    }
}

// === impl GroupCounters ===

impl Default for GroupCounters {
    fn default() -> Self {
        Self {
            requests: AtomicU64::new(0),
            responses: [const { AtomicU64::new(0) }; 5],
            unreachable: AtomicU64::new(0),
            latencies: [const { AtomicU64::new(0) }; BUCKETS],
            latency_us: AtomicU64::new(0),
        }
    }
}

impl GroupCounters {
    /// Counts a request that is routed to the group.
    pub(crate) fn count_request(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Returns whether the counters still equal those in `report`.
    pub(crate) fn is_unchanged_since(&self, report: &wire::TargetGroupReport) -> bool {
        let count = |counted: &AtomicU64| counted.load(Ordering::Relaxed);
        let totals = [&self.requests, &self.unreachable, &self.latency_us].map(count);
        totals == [report.requests, report.unreachable, report.latency_us]
            && self.responses.iter().map(count).eq(report.answers.iter().copied())
    }

    /// Counts a target's response. `after` is the time from sending the request until the response headers arrived.
    pub(crate) fn count_response(&self, status: u16, after: Duration) {
        if let Some(responses) =
            usize::from(status / 100).checked_sub(1).and_then(|at| self.responses.get(at))
        {
            responses.fetch_add(1, Ordering::Relaxed);
        }
        let micros = u64::try_from(after.as_micros()).unwrap_or(u64::MAX);
        self.latencies[latency::bucket(micros)].fetch_add(1, Ordering::Relaxed);
        self.latency_us.fetch_add(micros, Ordering::Relaxed);
    }

    /// Counts a failed connection to a target.
    pub(crate) fn unreachable(&self) {
        self.unreachable.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn report(&self, arn: &str) -> wire::TargetGroupReport {
        let count = |counted: &AtomicU64| counted.load(Ordering::Relaxed);
        let mut latencies: Vec<u64> = self.latencies.iter().map(count).collect();
        let used = latencies.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1);
        latencies.truncate(used);
        wire::TargetGroupReport {
            arn: arn.to_owned(),
            requests: count(&self.requests),
            answers: self.responses.iter().map(count).collect(),
            unreachable: count(&self.unreachable),
            latencies,
            latency_us: count(&self.latency_us),
            targets: Vec::new(),
        }
    }
}

// === impl TargetCounters ===

impl TargetCounters {
    /// Status 503 is no error here, because an application uses it on purpose, as for maintenance.
    pub(crate) fn count(&self, status: Option<u16>) {
        let counter = if matches!(status, None | Some(500 | 502 | 504)) { &self.errors } else { &self.good };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the counts and starts again at zero, unless there are none.
    pub(crate) fn take(&self, address: std::net::SocketAddr) -> Option<wire::TargetResponses> {
        let errors = self.errors.swap(0, Ordering::Relaxed);
        let responses = self.good.swap(0, Ordering::Relaxed) + errors;
        (responses > 0).then(|| wire::TargetResponses { address: address.to_string(), responses, errors })
    }
}

// === impl ErrorCounters ===

impl ErrorCounters {
    pub(crate) fn count(&self, status: u16) {
        *self.0.lock().entry(status.into()).or_default() += 1;
    }

    pub(crate) fn report(&self, arn: &str) -> wire::LoadBalancerReport {
        let faults = self.0.lock().iter().map(|(status, count)| (*status, *count)).collect();
        wire::LoadBalancerReport { arn: arn.to_owned(), faults }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_server_errors_and_missing_responses_count_against_a_target() {
        let (counters, address) = (TargetCounters::default(), "10.0.0.1:80".parse().unwrap());
        for status in [Some(200), Some(404), Some(503), Some(500), Some(502), Some(504), None] {
            counters.count(status);
        }
        assert_eq!(counters.take(address).map(|counted| (counted.errors, counted.responses)), Some((4, 7)));
        assert_eq!(counters.take(address), None);
    }

    #[test]
    fn responses_are_counted_by_status_class_and_latency() {
        let tally = GroupCounters::default();
        for (status, micros) in [(200, 1_000), (204, 3), (503, 5_000), (999, 0)] {
            tally.count_request();
            tally.count_response(status, Duration::from_micros(micros));
        }
        let report = tally.report("g");
        assert_eq!((report.requests, report.answers.as_slice()), (4, &[0, 2, 0, 0, 1][..]));
        assert_eq!((report.latency_us, report.latencies.iter().sum::<u64>()), (6_003, 4));
        assert_eq!(report.latencies.len(), latency::bucket(5_000) + 1);
    }
}
