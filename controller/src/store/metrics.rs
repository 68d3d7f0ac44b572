//! The metric store: one data point per metric and minute, retained for fifteen days. Every controller has its own
//! copy, outside the Raft log.
//!
//! The most recent hours are in memory, and in a journal that is replayed after a restart. Older data is in immutable
//! files of two hours each (`block`). Data points that a controller had not written when it crashed are fetched from
//! the other controllers (`copy`).
//!
//! Memory, the journal and copies always hold all samples of a minute, so storing them again counts no sample twice.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use berth_proto::peer::v1 as peer;
use berth_types::cloudwatch::histogram::Histogram;
use berth_types::cloudwatch::metric::{METRIC_RETENTION, Metric, Point, RESOLUTION, Source, Stats};
use berth_types::core::time::Timestamp;
use parking_lot::{Mutex, RwLock};

mod block;
mod chunk;
mod copy;
pub mod exposition;
mod journal;
pub(crate) mod key;
mod maintenance;
mod quota;
pub mod remote_write;

pub use copy::backfill;
pub use maintenance::maintain;

use crate::limits::{METRICS, METRICS_PER_NAMESPACE};
use block::Block;
use chunk::MINUTES;
use journal::{Journal, Record};
use key::Key;
use quota::Quotas;

/// The metric store's subdirectory of the data directory.
const DIR: &str = "metrics";

/// This controller's store of all metrics. Cheap to clone.
#[derive(Clone)]
pub struct MetricStore(Arc<Inner>);

struct Inner {
    /// The store's directory. `None` for a simulated controller, which persists nothing.
    dir: Option<PathBuf>,
    head: Mutex<Head>,
    /// The journal has its own lock, so that disk writes do not block other users of the store. Lock order: take this
    /// lock alone or before `head`.
    journal: Mutex<Option<Journal>>,
    /// The first minute after the newest block file. Hold the read lock while reading from both the block files and
    /// memory (`head`), so that no data point moves from memory to a file meanwhile. Lock order: after `journal` and
    /// before `head`.
    blocks_end: RwLock<u32>,
}

/// The in-memory part of the metric store.
#[derive(Default)]
struct Head {
    /// Whether the initial copying of metrics from the other controllers is still under way.
    is_copying: bool,
    /// The data points that are not in a block file yet, keyed by metric and minute.
    recent: BTreeMap<Key, BTreeMap<u32, Stats>>,
    /// Every metric within the retention period, with the minute of its latest data point.
    known: BTreeMap<Key, u32>,
    /// The quota usage of the metrics in `known`.
    quotas: Quotas,
    /// The number of the oldest corrupt block of metric data. Missing data from that block onwards is fetched from the
    /// other controllers.
    damaged: Option<u32>,
    /// The records that have not been appended to the journal yet.
    unwritten: Vec<Record>,
    /// The minute of the last attempt to evict metrics from a full quota: for custom metrics at index 0, and for
    /// built-in metrics at index 1.
    last_eviction_minute: [u32; 2],
}

/// Data points that were read from block files, keyed by metric and minute.
type OnDisk = BTreeMap<Key, BTreeMap<u32, Stats>>;

/// How new samples combine with the samples already stored for the same minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The new samples are added to the minute's statistics.
    Add,
    /// The new samples replace the statistics that are already stored for that minute.
    Replace,
}

/// A view of the metric store that is limited to one region.
pub struct RegionMetrics {
    store: MetricStore,
    region: String,
}

pub(crate) fn minute(at: Timestamp) -> u32 {
    u32::try_from(at.unix_ms().div_euclid(60_000)).unwrap_or(0)
}

fn time(minute: u32) -> Timestamp {
    Timestamp::from_unix_ms(i64::from(minute) * 60_000)
}

fn key_of(point: &peer::MetricPoint) -> Key {
    let metric = Metric {
        namespace: point.namespace.clone(),
        name: point.name.clone(),
        dimensions: point.dimensions.clone().into_iter().collect(),
    };
    Key { region: point.region.clone(), metric, unit: point.unit.clone() }
}

// === impl MetricStore ===

impl MetricStore {
    /// Opens the metric store in `data_dir`. If the stored data cannot be read, logs a warning and continues without
    /// it.
    pub fn open(data_dir: Option<&Path>) -> Self {
        let folder = data_dir.map(|data_dir| data_dir.join(DIR));
        let mut head = Head::default();
        let journal = folder.as_ref().and_then(|folder| match maintenance::load(folder, &mut head) {
            Ok(journal) => Some(journal),
            Err(error) => {
                tracing::warn!(%error, folder = %folder.display(), "cannot read stored metrics");
                None
            }
        });
        head.quotas = Quotas::of(head.known.keys());
        let newest = folder.as_ref().and_then(|folder| maintenance::blocks(folder).ok()?.pop_last());
        let blocks_end = RwLock::new(newest.map_or(0, |(number, _)| (number + 1) * MINUTES));
        Self(Arc::new(Inner {
            dir: folder,
            head: Mutex::new(head),
            journal: Mutex::new(journal),
            blocks_end,
        }))
    }

    /// Returns the metrics of the named region. Adds a warning for the client if this controller is still copying data
    /// points.
    pub fn for_region(&self, region: &str) -> RegionMetrics {
        if self.0.head.lock().is_copying {
            crate::store::warning::add(
                "Older data points may be missing: this controller is still copying them.",
            );
        }
        RegionMetrics { store: self.clone(), region: region.to_owned() }
    }

    /// Stores data points. Returns how many were dropped because their metric would exceed a quota.
    pub fn store(&self, request: &peer::StoreMetricsRequest) -> usize {
        let mode = if request.is_whole { Mode::Replace } else { Mode::Add };
        let blocks_end = self.0.blocks_end.read();
        let late = request.points.iter().filter(|point| mode == Mode::Add && point.minute < *blocks_end);
        let on_disk = self.read_from_blocks(late);
        let mut head = self.0.head.lock();
        request.points.iter().filter(|point| !head.record_point(point, mode, &on_disk)).count()
    }

    /// Returns the data stored in the on-disk block files for the same metrics and minutes as `points`. Reads each
    /// chunk of a file only once.
    fn read_from_blocks<'a>(&self, points: impl Iterator<Item = &'a peer::MetricPoint>) -> OnDisk {
        let mut found = OnDisk::new();
        let Some(dir) = &self.0.dir else { return found };
        let mut wanted: BTreeMap<(u32, Key), Vec<u32>> = BTreeMap::new();
        for point in points {
            wanted.entry((point.minute / MINUTES, key_of(point))).or_default().push(point.minute % MINUTES);
        }
        for ((number, key), minutes) in wanted {
            let read = Block::open(&dir.join(number.to_string())).and_then(|block| block.read(&key));
            let read = read.unwrap_or_default().into_iter().filter(|(minute, _)| minutes.contains(minute));
            found
                .entry(key)
                .or_default()
                .extend(read.map(|(minute, stats)| (number * MINUTES + minute, stats)));
        }
        found
    }

    /// Returns a metric's data points for the minutes `from..until`.
    fn minutes(&self, key: &Key, from: u32, until: u32) -> BTreeMap<u32, Stats> {
        let mut found = BTreeMap::new();
        if from >= until {
            return found;
        }
        let _blocks_end = self.0.blocks_end.read();
        if let Some(dir) = &self.0.dir {
            let blocks = maintenance::blocks(dir).unwrap_or_default();
            for (number, path) in blocks.range(from / MINUTES..=until / MINUTES) {
                let read = Block::open(path).and_then(|block| block.read(key));
                let read = read.unwrap_or_default();
                found.extend(read.into_iter().map(|(minute, stats)| (number * MINUTES + minute, stats)));
            }
        }
        // In-memory data points are newer, so they override the data points read from block files.
        let head = self.0.head.lock();
        let recent = head.recent.get(key).into_iter().flat_map(|minutes| minutes.range(from..));
        found.extend(recent.map(|(minute, stats)| (*minute, *stats)));
        found.retain(|minute, _| (from..until).contains(minute));
        found
    }
}

impl std::fmt::Debug for MetricStore {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("MetricStore").field("folder", &self.0.dir).finish_non_exhaustive()
    }
}

// === impl Head ===

impl Head {
    fn record_point(&mut self, point: &peer::MetricPoint, mode: Mode, on_disk: &OnDisk) -> bool {
        let key = key_of(point);
        let mut stats = Stats { count: point.count, sum: point.sum, min: point.min, max: point.max };
        if !self.known.contains_key(&key) && !self.has_room(&key, point.minute) {
            return false;
        }
        // A minute's statistics in memory replace those stored on disk for that minute, so they must include the
        // samples that are already on disk.
        if let Some(earlier) = on_disk.get(&key).and_then(|minutes| minutes.get(&point.minute))
            && self.in_memory(&key, point.minute).is_none()
        {
            stats = earlier.merge(stats);
        }
        let now = self.put(&key, point.minute, stats, mode);
        self.unwritten.push((key, point.minute, now));
        true
    }

    fn in_memory(&self, key: &Key, minute: u32) -> Option<Stats> {
        self.recent.get(key)?.get(&minute).copied()
    }

    /// Returns whether the quota has room for a new metric. If the quota is full, first evicts per-task metrics,
    /// because tasks are short-lived. The metrics that have gone longest without a sample are evicted first.
    fn has_room(&mut self, key: &Key, minute: u32) -> bool {
        let excess = self.quotas.excess(key);
        if excess == 0 {
            return true;
        }
        // Eviction scans all metrics, so attempt it at most once a minute.
        let looked = &mut self.last_eviction_minute[usize::from(key.is_built_in())];
        if *looked >= minute {
            return false;
        }
        *looked = minute;
        let ended = self.known.iter().filter(|(other, _)| {
            other.is_per_task()
                && other.is_built_in() == key.is_built_in()
                && !self.recent.contains_key(other)
        });
        let mut ended: Vec<(u32, Key)> = ended.map(|(key, last)| (*last, key.clone())).collect();
        ended.sort_unstable_by_key(|(last, _)| *last);
        let quota = if key.is_built_in() { METRICS } else { METRICS_PER_NAMESPACE };
        for (_, key) in ended.iter().take(excess + quota / 10) {
            self.known.remove(key);
        }
        self.quotas = Quotas::of(self.known.keys());
        self.quotas.excess(key) == 0
    }

    /// Removes the metrics that have had no sample since the minute `oldest`.
    fn expire(&mut self, oldest: u32) {
        let before = self.known.len();
        self.known.retain(|_, last| *last >= oldest);
        if self.known.len() < before {
            self.quotas = Quotas::of(self.known.keys());
        }
    }

    /// Records `stats` for a metric and minute, and returns the minute's resulting statistics. Clones the key only for
    /// a new metric, because there are far more data points than metrics.
    fn put(&mut self, key: &Key, minute: u32, stats: Stats, mode: Mode) -> Stats {
        if let Some(last) = self.known.get_mut(key) {
            *last = (*last).max(minute);
        } else {
            self.known.insert(key.clone(), minute);
            self.quotas.add(key);
        }
        let Some(minutes) = self.recent.get_mut(key) else {
            self.recent.insert(key.clone(), BTreeMap::from([(minute, stats)]));
            return stats;
        };
        let known = minutes.entry(minute).or_default();
        *known = if mode == Mode::Add { known.merge(stats) } else { stats };
        *known
    }
}

/// Returns the exclusive end minute of a query that ends at `until`. Rounds up, so a partly covered minute is included.
fn end_minute(until: Timestamp) -> u32 {
    minute(until.plus(RESOLUTION).minus(Duration::from_millis(1)))
}

// === impl RegionMetrics ===

impl RegionMetrics {
    /// Returns the storage keys of a metric that match the predicate `is_wanted`.
    fn keys(&self, metric: &Metric, is_wanted: impl Fn(&Key) -> bool) -> Vec<Key> {
        let head = self.store.0.head.lock();
        let first = Key { region: self.region.clone(), metric: metric.clone(), unit: String::new() };
        let of_metric = head.known.range(first..).map(|(key, _)| key);
        let of_metric = of_metric.take_while(|key| key.region == self.region && key.metric == *metric);
        of_metric.filter(|key| is_wanted(key)).cloned().collect()
    }
}

impl Source for RegionMetrics {
    fn points(&self, metric: &Metric, unit: &str, from: Timestamp, until: Timestamp) -> Vec<Point> {
        let is_wanted = |key: &Key| key.bucket().is_none() && (unit.is_empty() || key.unit == unit);
        let mut all: BTreeMap<u32, Stats> = BTreeMap::new();
        for key in self.keys(metric, is_wanted) {
            for (minute, stats) in self.store.minutes(&key, minute(from), end_minute(until)) {
                let known = all.entry(minute).or_default();
                *known = known.merge(stats);
            }
        }
        all.into_iter().map(|(minute, stats)| Point { at: time(minute), stats }).collect()
    }

    fn units(&self, metric: &Metric) -> Vec<String> {
        self.keys(metric, |key| key.bucket().is_none()).into_iter().map(|key| key.unit).collect()
    }

    fn histograms(&self, metric: &Metric, from: Timestamp, until: Timestamp) -> Vec<(Timestamp, Histogram)> {
        let mut all: BTreeMap<u32, Histogram> = BTreeMap::new();
        for key in self.keys(metric, |key| key.bucket().is_some()) {
            let Some(bucket) = key.bucket() else { continue };
            for (minute, stats) in self.store.minutes(&key, minute(from), end_minute(until)) {
                all.entry(minute).or_default().0.insert(bucket, stats.sum);
            }
        }
        all.into_iter().map(|(minute, spread)| (time(minute), spread)).collect()
    }

    fn metrics(&self, namespace: Option<&str>) -> Vec<Metric> {
        let head = self.store.0.head.lock();
        let here = head.known.keys().filter(|key| key.region == self.region);
        let here = here.filter(|key| namespace.is_none_or(|namespace| key.metric.namespace == namespace));
        let mut metrics: Vec<Metric> = here.map(|key| key.metric.clone()).collect();
        metrics.dedup();
        metrics
    }
}

/// Decodes arbitrary bytes as a journal and as a chunk, to check that they are parsed or rejected without a panic.
/// Called by a target in `tests/fuzz/` and by tests.
#[cfg(any(test, fuzzing))]
pub fn fuzz(bytes: &[u8]) {
    let mut records = 0;
    let whole = journal::read(bytes, |_| records += 1).expect("reading from a slice cannot fail");
    assert!(whole <= bytes.len() as u64 && records <= whole);
    if let Ok(minutes) = chunk::decode(bytes) {
        let again = chunk::encode(&minutes).and_then(|bytes| chunk::decode(&bytes));
        let again = again.expect("a decoded chunk can be encoded again");
        assert!(minutes.iter().map(|(minute, _)| minute).eq(again.iter().map(|(minute, _)| minute)));
    }
}

#[cfg(test)]
mod tests;
