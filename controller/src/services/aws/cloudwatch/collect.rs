//! Collects the metrics of ECS and load balancers. The leader aggregates the samples of each minute, and sends the
//! result to all controllers.

use std::time::Duration;

use berth_process::compute;
use berth_proto::peer::v1 as peer;
use berth_proto::traffic::v1 as traffic;
use berth_raft::Consensus;
use berth_state::state::{Installation, View};
use berth_types::core::time::Timestamp;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::warn;

use self::load_balancers::ProxyCounters;
use self::points::Points;
use self::usage::Minute;
use crate::background::{Job, Outcome, Settings, WholeRegion, Worker};
use crate::limits::METRIC_BATCH_BYTES;
use crate::relay::samples::Samples;
use crate::store::metrics::{MetricStore, minute};

mod clusters;
mod groups;
mod hosts;
mod insights;
mod load_balancers;
mod points;
mod rules;
mod service_connect;
mod usage;

/// The sampling interval. Agents report task usage at the same interval.
const PERIOD: Duration = Duration::from_secs(5);
/// The timeout for another controller to store a batch of metrics.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// The samples and counters that the leader has collected since the last minute ended.
#[derive(Default)]
pub(crate) struct Accumulator {
    current: Minute,
    counters: ProxyCounters,
    invocations: rules::Invocations,
}

/// The job that samples usage and traffic, and stores the metrics of each finished minute on all controllers.
pub(super) struct Collector {
    job: Job,
    accumulator: Mutex<Accumulator>,
}

impl Worker for Collector {
    type Key = WholeRegion;

    fn new(job: &Job) -> Self {
        Self { job: job.clone(), accumulator: Mutex::default() }
    }

    fn settings(&self) -> Settings {
        Settings::new("metrics", PERIOD)
    }

    fn keys(&self, _: &View, _: Timestamp) -> Vec<WholeRegion> {
        vec![WholeRegion]
    }

    async fn round(&self, _: WholeRegion, now: Timestamp) -> Outcome {
        let (job, now, mut seen) =
            (self.job.clone(), minute(now), std::mem::take(&mut *self.accumulator.lock()));
        let (seen, points) = compute::run(move || {
            let (view, reports) = (job.feed.view(), job.proxy_reports.totals(now != seen.current.number));
            let points = seen.finish_minute(now, &view, &reports);
            seen.sample(&view, &job.samples, &reports);
            (seen, points)
        })
        .await;
        *self.accumulator.lock() = seen;
        let Some(points) = points else { return Outcome::quiescent("took a sample") };
        let request = peer::StoreMetricsRequest { points, is_whole: true };
        let left_out = self.job.handlers.shared().parts.metrics.put(request).await;
        if left_out > 0 {
            warn!(left_out, "metric limit reached; dropping new metrics");
        }
        Outcome::quiescent("stored a minute")
    }
}

/// Stores metrics on every controller. A controller that does not respond fetches them later. Returns the number of
/// data points dropped locally.
pub async fn replicate(
    store: &MetricStore,
    consensus: &Consensus,
    request: peer::StoreMetricsRequest,
) -> usize {
    let batches = batches(request);
    let mut left_out = 0;
    for batch in &batches {
        left_out += store.store(batch);
        if batches.len() > 1 {
            tokio::task::yield_now().await;
        }
    }
    let others = consensus.members().into_iter().filter(|member| member.id != consensus.id());
    let sent = others.map(|other| {
        let (mut client, batches) = (consensus.peer_at(&other.address), &batches);
        async move {
            for batch in batches {
                if !matches!(timeout(STORE_TIMEOUT, client.store_metrics(batch.clone())).await, Ok(Ok(_))) {
                    return;
                }
            }
        }
    });
    join_all(sent).await;
    left_out
}

/// Splits a request into batches, because a minute of metrics of a large fleet does not fit into one peer message.
fn batches(request: peer::StoreMetricsRequest) -> Vec<peer::StoreMetricsRequest> {
    let (mut batches, mut points, mut bytes) = (Vec::new(), Vec::new(), 0);
    for point in request.points {
        if bytes >= METRIC_BATCH_BYTES {
            batches.push(std::mem::take(&mut points));
            bytes = 0;
        }
        bytes += prost::Message::encoded_len(&point);
        points.push(point);
    }
    let batch = |points| peer::StoreMetricsRequest { points, is_whole: request.is_whole };
    batches.into_iter().chain([points]).map(batch).collect()
}

// === impl Accumulator ===

impl Accumulator {
    /// Returns the data points of the previous minute if `now` starts a new one, otherwise `None`.
    pub(crate) fn finish_minute(
        &mut self,
        now: u32,
        view: &Installation,
        reports: &[traffic::Report],
    ) -> Option<Vec<peer::MetricPoint>> {
        if now == self.current.number {
            return None;
        }
        let next = self.current.next(now);
        let ended = std::mem::replace(&mut self.current, next);
        if ended.number == 0 {
            return None;
        }
        let mut points = Points { minute: ended.number, ..Points::default() };
        for region in view.every_region() {
            points.region.clone_from(&region.scope().region);
            points.add_clusters(region, &ended);
            points.insights(region, &ended);
            points.add_groups(region, &view.asg().drivers, &ended);
            self.counters.add_metrics(&mut points, region, reports);
        }
        self.counters.retain(reports);
        self.invocations.add_metrics(&mut points, view);
        Some(points.all)
    }

    pub(crate) fn sample(&mut self, view: &Installation, samples: &Samples, reports: &[traffic::Report]) {
        self.counters.record_baseline(reports);
        self.invocations.record_baseline(view);
        view.every_region().for_each(|region| self.current.sample(region, samples));
    }
}

#[cfg(test)]
mod tests {
    use berth_raft::limits::PEER_MESSAGE_BYTES;
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_large_minute_is_sent_in_messages_that_other_controllers_accept() {
        let point = |minute| peer::MetricPoint { name: "m".repeat(1_000), minute, ..Default::default() };
        let request = peer::StoreMetricsRequest { points: (0..9_000).map(point).collect(), is_whole: true };
        assert!(request.encoded_len() > PEER_MESSAGE_BYTES);
        let batches = batches(request.clone());
        assert!(batches.iter().all(|batch| batch.is_whole && batch.encoded_len() < PEER_MESSAGE_BYTES));
        assert!(batches.into_iter().flat_map(|batch| batch.points).eq(request.points));
    }
}
