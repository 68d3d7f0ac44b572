//! Applies metric filters to log events on their way into the archive.
//!
//! All log writes go through [`FilteredArchive`], on whichever controller they reach. Samples are counted once their events
//! are stored. They are summed in memory and published every second, so a slow controller never delays logs. A crash
//! loses up to one second of samples, and a batch that is sent twice is counted twice.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::peer::v1 as peer;
use berth_raft::feed::Feed;
use berth_raft::unavailable::Unavailable;
use berth_types::cloudwatch::metric::{Metric, Stats};
use berth_types::core::id::Generation;
use berth_types::core::time::Timestamp;
use berth_types::logs::LogGroup;
use berth_types::logs::limits::LOG_GROUPS;
use berth_types::logs::metric_filter::Filter;
use berth_validation::cloudwatch::samples::is_in_range;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tonic::async_trait;

use crate::api::MetricSource;
use crate::limits::FILTERED_POINTS;
use crate::store::logs::{LogArchive, ReplicatedArchive};
use crate::store::metrics::minute;

const PUBLISH_EVERY: Duration = Duration::from_secs(1);
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The log archive, with metric filters in front of it. Cheap to clone.
#[derive(Clone)]
pub(crate) struct FilteredArchive(Arc<Inner>);

struct Inner {
    archive: ReplicatedArchive,
    feed: Feed,
    clock: Clock,
    /// The names of log groups, by id.
    names: Mutex<BTreeMap<u64, String>>,
    /// The compiled metric filters of each log group, by group id.
    compiled: Mutex<BTreeMap<u64, Compiled>>,
    pending: Mutex<Points>,
}

/// The compiled metric filters of a log group, with the group's generation when they were compiled.
type Compiled = (Generation, Arc<[Filter]>);

/// Sums of samples, by region, metric, unit and minute.
#[derive(Default)]
struct Points {
    sums: BTreeMap<(String, Metric, String, u32), Stats>,
    /// The number of samples that were dropped because `sums` was full.
    dropped: usize,
}

// === impl FilteredArchive ===

impl FilteredArchive {
    pub(crate) fn new(archive: ReplicatedArchive, feed: Feed, clock: Clock) -> Self {
        let (names, compiled, pending) = Default::default();
        Self(Arc::new(Inner { archive, feed, clock, names, compiled, pending }))
    }

    /// Starts the background task that publishes metric samples until shutdown.
    pub(crate) fn start(&self, metrics: Arc<dyn MetricSource>, shutdown: &Shutdown) {
        let (token, publishing) = (shutdown.token().clone(), self.clone().publish(metrics));
        shutdown.spawn("metric filters", OnError::Shutdown, async move {
            token.run_until_cancelled_owned(publishing).await;
            Ok::<(), std::convert::Infallible>(())
        });
    }

    async fn publish(self, metrics: Arc<dyn MetricSource>) {
        let mut warned_at = None::<Instant>;
        loop {
            sleep(PUBLISH_EVERY).await;
            let Points { sums, dropped } = std::mem::take(&mut *self.0.pending.lock());
            if sums.is_empty() {
                continue;
            }
            let points = sums.into_iter().map(|((region, metric, unit, minute), stats)| {
                let (Metric { namespace, name, dimensions }, Stats { count, sum, min, max }) =
                    (metric, stats);
                peer::MetricPoint { region, namespace, name, dimensions, unit, minute, count, sum, min, max }
            });
            let dropped = dropped
                + metrics.put(peer::StoreMetricsRequest { points: points.collect(), is_whole: false }).await;
            if dropped > 0 && warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                tracing::warn!(
                    dropped,
                    "metric filters produce too many metrics; use dimensions with fewer values"
                );
                warned_at = Some(Instant::now());
            }
        }
    }

    /// Returns the region and the log group with this id, or `None` if the group has no metric filters.
    fn filtered_group(&self, id: u64) -> Option<(String, Arc<LogGroup>)> {
        let view = self.0.feed.view();
        let name = self.0.names.lock().get(&id).cloned();
        let (region, group) = view.every_region().find_map(|region| {
            let group = match &name {
                Some(name) => region.log_group(name).filter(|group| group.id == id),
                None => region.log_groups().find(|group| group.id == id),
            };
            Some((region, group?))
        })?;
        if name.is_none() {
            cache_insert(&mut self.0.names.lock(), id, group.name.clone());
        }
        (!group.metric_filters.is_empty()).then(|| (region.scope().region.clone(), Arc::clone(group)))
    }

    fn filters(&self, group: &LogGroup) -> Arc<[Filter]> {
        let known = self.0.compiled.lock().get(&group.id).cloned();
        if let Some((_, filters)) = known.filter(|(generation, _)| *generation == group.generation) {
            return filters;
        }
        let filters: Arc<[Filter]> =
            group.metric_filters.values().filter_map(|filter| Filter::new(filter).ok()).collect();
        cache_insert(&mut self.0.compiled.lock(), group.id, (group.generation, Arc::clone(&filters)));
        filters
    }

    fn sample(&self, region: &str, group: &LogGroup, events: &[peer::LogEvent]) -> Points {
        let (filters, now) = (self.filters(group), Timestamp::from_unix_ms(self.0.clock.unix_ms()));
        let mut points = Points::default();
        for event in events {
            let at = Timestamp::from_unix_ms(event.key.unwrap_or_default().timestamp_ms);
            for filter in filters.iter().filter(|_| is_in_range(at, now)) {
                let Some((dimensions, value)) = filter.sample(&event.message) else { continue };
                let metric = Metric { dimensions, ..filter.metric().clone() };
                points.add(
                    (region.to_owned(), metric, filter.unit().to_owned(), minute(at)),
                    Stats::of(value, 1.0),
                );
            }
        }
        points
    }
}

#[async_trait]
impl LogArchive for FilteredArchive {
    async fn store(&self, request: peer::StoreLogsRequest) -> Result<(), Unavailable> {
        let group = if request.events.is_empty() { None } else { self.filtered_group(request.group_id) };
        let Some((region, group)) = group else { return self.0.archive.store(request).await };
        let this = self.clone();
        let measured =
            tokio::task::spawn_blocking(move || (this.sample(&region, &group, &request.events), request));
        let (points, request) = measured.await.map_err(|error| Unavailable(error.to_string()))?;
        self.0.archive.store(request).await?;
        let mut pending = self.0.pending.lock();
        pending.dropped += points.dropped;
        points.sums.into_iter().for_each(|(key, stats)| pending.add(key, stats));
        Ok(())
    }

    async fn read(
        &self,
        request: peer::ReadLogEventsRequest,
    ) -> Result<peer::ReadLogEventsResponse, Unavailable> {
        self.0.archive.read(request).await
    }

    async fn group_sizes(&self, group_ids: &[u64]) -> Result<Vec<u64>, Unavailable> {
        self.0.archive.group_sizes(group_ids).await
    }

    async fn streams(&self, group_id: u64, prefix: &str) -> Result<Vec<peer::LogStreamRecord>, Unavailable> {
        self.0.archive.streams(group_id, prefix).await
    }
}

// === impl Points ===

impl Points {
    fn add(&mut self, key: (String, Metric, String, u32), stats: Stats) {
        if self.sums.len() >= FILTERED_POINTS && !self.sums.contains_key(&key) {
            self.dropped += 1;
            return;
        }
        let sum = self.sums.entry(key).or_default();
        *sum = sum.merge(stats);
    }
}

/// Inserts into a cache. A full cache is cleared first, which also evicts deleted log groups.
fn cache_insert<T>(cache: &mut BTreeMap<u64, T>, id: u64, value: T) {
    if cache.len() > LOG_GROUPS {
        cache.clear();
    }
    cache.insert(id, value);
}
