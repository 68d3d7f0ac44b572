//! Metrics, minute by minute, for fifteen days: every controller has its own copy, beside the log.
//!
//! The last hours are in memory, and in a journal that is read again after a restart; what is older is in files of two hours that never change
//! (`block`). A minute that was not written yet when a controller dies is known by the others, who are asked for what is missing (`copy`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use berth_model::cloudwatch::histogram::Spread;
use berth_model::cloudwatch::metric::{KEPT, Metric, Point, RESOLUTION, Source, Stats};
use berth_model::core::time::Timestamp;
use berth_proto::peer::v1 as peer;
use parking_lot::Mutex;

mod block;
mod chunk;
mod copy;
pub mod exposition;
pub mod forward;
mod journal;
pub(crate) mod key;
mod maintenance;
mod quota;

pub use copy::fill;
pub use maintenance::keep;

use block::Block;
use chunk::MINUTES;
use journal::{Journal, Record};
use key::Key;
use quota::Quotas;

use crate::limits::{METRICS, METRICS_PER_NAMESPACE};

/// The folder below the data directory.
const DIR: &str = "metrics";

/// All metrics that this controller knows. Cheap to clone.
#[derive(Clone)]
pub struct MetricStore(Arc<Inner>);

struct Inner {
    /// None for a simulated controller, which forgets.
    folder: Option<PathBuf>,
    head: Mutex<Head>,
    /// Taken alone, or before `head`: who writes to the disk holds up nobody else.
    journal: Mutex<Option<Journal>>,
}

/// What is in memory.
#[derive(Default)]
struct Head {
    /// Whether the first copy from the other controllers is still under way.
    is_copying: bool,
    /// Minutes that are in no block yet.
    recent: BTreeMap<Key, BTreeMap<u32, Stats>>,
    /// Every metric of the last days, and its last minute.
    known: BTreeMap<Key, u32>,
    /// What `known` uses of each quota.
    quotas: Quotas,
    /// The oldest block that was damaged: what is lacking since then is asked for again.
    damaged: Option<u32>,
    /// What is not in the journal yet.
    unwritten: Vec<Record>,
    /// The minute in which it was last tried to make room, for custom and for built-in metrics.
    looked_for_room: [u32; 2],
}

/// How samples go together with those of the same minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// They are more of them.
    Add,
    /// They are all of them.
    Replace,
}

/// The metrics of a region.
pub struct OfRegion {
    store: MetricStore,
    region: String,
}

pub(crate) fn minute(at: Timestamp) -> u32 {
    u32::try_from(at.unix_ms().div_euclid(60_000)).unwrap_or(0)
}

fn time(minute: u32) -> Timestamp {
    Timestamp::from_unix_ms(i64::from(minute) * 60_000)
}

// === impl MetricStore ===

impl MetricStore {
    /// What is in a data directory. What cannot be read is told, and begun anew.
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
        Self(Arc::new(Inner { folder, head: Mutex::new(head), journal: Mutex::new(journal) }))
    }

    /// The metrics of a region, by its name.
    pub fn of(&self, region: &str) -> OfRegion {
        if self.0.head.lock().is_copying {
            crate::warning::add("Older data points may be missing: this controller is still copying them.");
        }
        OfRegion { store: self.clone(), region: region.to_owned() }
    }

    /// Keeps minutes. Those of metrics beyond the limit are left out; how many are is the answer.
    pub fn store(&self, request: &peer::StoreMetricsRequest) -> usize {
        let mode = if request.is_whole { Mode::Replace } else { Mode::Add };
        let mut head = self.0.head.lock();
        request.points.iter().filter(|point| !head.note(point, mode)).count()
    }

    /// The minutes of a metric from one until before another.
    fn minutes(&self, key: &Key, from: u32, until: u32) -> BTreeMap<u32, Stats> {
        let mut found = BTreeMap::new();
        if from >= until {
            return found;
        }
        if let Some(folder) = &self.0.folder {
            let blocks = maintenance::blocks(folder).unwrap_or_default();
            for (number, path) in blocks.range(from / MINUTES..=until / MINUTES) {
                let read = Block::open(path).and_then(|block| block.read(key));
                let read = read.unwrap_or_default();
                found.extend(read.into_iter().map(|(minute, stats)| (number * MINUTES + minute, stats)));
            }
        }
        // What is in memory is newer than what is in a file.
        let head = self.0.head.lock();
        let recent = head.recent.get(key).into_iter().flat_map(|minutes| minutes.range(from..));
        found.extend(recent.map(|(minute, stats)| (*minute, *stats)));
        found.retain(|minute, _| (from..until).contains(minute));
        found
    }
}

impl std::fmt::Debug for MetricStore {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("MetricStore").field("folder", &self.0.folder).finish_non_exhaustive()
    }
}

// === impl Head ===

impl Head {
    fn note(&mut self, point: &peer::MetricPoint, mode: Mode) -> bool {
        let metric = Metric {
            namespace: point.namespace.clone(),
            name: point.name.clone(),
            dimensions: point.dimensions.clone().into_iter().collect(),
        };
        let key = Key { region: point.region.clone(), metric, unit: point.unit.clone() };
        let stats = Stats { count: point.count, sum: point.sum, min: point.min, max: point.max };
        if !self.known.contains_key(&key) && !self.has_room(&key, point.minute) {
            return false;
        }
        let now = self.put(&key, point.minute, stats, mode);
        self.unwritten.push((key, point.minute, now));
        true
    }

    /// Whether one more metric can be kept. Tasks come and go: theirs leave room for those that last, and who ended long ago leaves
    /// it to who runs.
    fn has_room(&mut self, key: &Key, minute: u32) -> bool {
        let excess = self.quotas.excess(key);
        if excess == 0 {
            return true;
        }
        // All are looked through for it: once a minute will do.
        let looked = &mut self.looked_for_room[usize::from(key.is_built_in())];
        if *looked >= minute {
            return false;
        }
        *looked = minute;
        let ended = self.known.iter().filter(|(other, _)| {
            other.is_of_task() && other.is_built_in() == key.is_built_in() && !self.recent.contains_key(other)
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

    /// Forgets the metrics that have had no sample since `oldest`.
    fn expire(&mut self, oldest: u32) {
        let before = self.known.len();
        self.known.retain(|_, last| *last >= oldest);
        if self.known.len() < before {
            self.quotas = Quotas::of(self.known.keys());
        }
    }

    /// What is known of the minute then. A key is copied only when it is new: there are far more minutes than metrics.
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
        *known = if mode == Mode::Add { known.and(stats) } else { stats };
        *known
    }
}

/// Until before which minute is asked. One that has begun before is asked for from its middle on.
fn last(until: Timestamp) -> u32 {
    minute(until.plus(RESOLUTION).minus(Duration::from_millis(1)))
}

// === impl OfRegion ===

impl OfRegion {
    /// Under which keys a metric is kept.
    fn keys(&self, metric: &Metric, is_asked: impl Fn(&Key) -> bool) -> Vec<Key> {
        let head = self.store.0.head.lock();
        let first = Key { region: self.region.clone(), metric: metric.clone(), unit: String::new() };
        let of_metric = head.known.range(first..).map(|(key, _)| key);
        let of_metric = of_metric.take_while(|key| key.region == self.region && key.metric == *metric);
        of_metric.filter(|key| is_asked(key)).cloned().collect()
    }
}

impl Source for OfRegion {
    fn points(&self, metric: &Metric, unit: &str, from: Timestamp, until: Timestamp) -> Vec<Point> {
        let is_asked = |key: &Key| key.bucket().is_none() && (unit.is_empty() || key.unit == unit);
        let mut all: BTreeMap<u32, Stats> = BTreeMap::new();
        for key in self.keys(metric, is_asked) {
            for (minute, stats) in self.store.minutes(&key, minute(from), last(until)) {
                let known = all.entry(minute).or_default();
                *known = known.and(stats);
            }
        }
        all.into_iter().map(|(minute, stats)| Point { at: time(minute), stats }).collect()
    }

    fn units(&self, metric: &Metric) -> Vec<String> {
        self.keys(metric, |key| key.bucket().is_none()).into_iter().map(|key| key.unit).collect()
    }

    fn spread(&self, metric: &Metric, from: Timestamp, until: Timestamp) -> Vec<(Timestamp, Spread)> {
        let mut all: BTreeMap<u32, Spread> = BTreeMap::new();
        for key in self.keys(metric, |key| key.bucket().is_some()) {
            let Some(bucket) = key.bucket() else { continue };
            for (minute, stats) in self.store.minutes(&key, minute(from), last(until)) {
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

/// Any bytes, as parts of the files: they are read or refused. Asked by a target of `fuzz/`, and by tests.
#[cfg(any(test, fuzzing))]
pub fn fuzz(bytes: &[u8]) {
    let mut records = 0;
    let whole = journal::read(bytes, |_| records += 1).expect("bytes can be read");
    assert!(whole <= bytes.len() as u64 && records <= whole);
    if let Ok(minutes) = chunk::decode(bytes) {
        let again = chunk::encode(&minutes).and_then(|bytes| chunk::decode(&bytes));
        let again = again.expect("what was read can be written");
        assert!(minutes.iter().map(|(minute, _)| minute).eq(again.iter().map(|(minute, _)| minute)));
    }
}

#[cfg(test)]
mod tests;
