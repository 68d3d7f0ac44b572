//! Periodic maintenance of the metric store: writes the journal, moves older data points into block files, and deletes
//! expired data.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_process::clock::Clock;
use berth_raft::disk_space::DiskSpace;
use berth_types::cloudwatch::metric::Stats;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::block::{self, Block};
use super::chunk::{MINUTES, Minutes};
use super::journal::{Journal, Record};
use super::key::Key;
use super::{Head, METRIC_RETENTION, MetricStore, Mode, minute};

/// The interval at which new data points are written to disk. A crash loses this much data locally, but the other
/// controllers still have it.
const PERIOD: Duration = Duration::from_secs(10);
/// A block file is written this many minutes after the end of the period that it covers. A data point that arrives even
/// later causes the file to be rewritten.
const MAX_LATE_MINUTES: u32 = 60;
/// The minimum interval between log messages about failed disk writes.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

const JOURNAL: &str = "journal";

/// Loads the blocks and the journal of a directory into `head`, and returns the open journal. Corrupt blocks are moved
/// aside.
pub(super) fn load(dir: &Path, head: &mut Head) -> io::Result<Journal> {
    std::fs::create_dir_all(dir)?;
    for (number, path) in blocks(dir)? {
        let all = Block::open(&path).and_then(|block| block.all().collect::<io::Result<Vec<_>>>());
        let Ok(all) = all else {
            tracing::warn!(
                path = %path.display(),
                "a two-hour block of metrics is damaged; fetching it from the other controllers"
            );
            std::fs::rename(&path, path.with_extension("damaged"))?;
            head.damaged = head.damaged.or(Some(number));
            continue;
        };
        for (key, minutes) in all {
            let last = minutes.last().map_or(0, |(minute, _)| number * MINUTES + minute);
            let known = head.known.entry(key).or_default();
            *known = (*known).max(last);
        }
    }
    Journal::open(&dir.join(JOURNAL), |(key, minute, stats)| {
        head.put(&key, minute, stats, Mode::Replace);
    })
}

/// Returns the block files in a directory, keyed by block number, oldest first.
pub(super) fn blocks(dir: &Path) -> io::Result<BTreeMap<u32, PathBuf>> {
    let files = std::fs::read_dir(dir)?.flatten().map(|file| file.path());
    let numbered = files.filter_map(|path| Some((path.file_name()?.to_str()?.parse().ok()?, path)));
    Ok(numbered.collect())
}

/// Runs the metric store's periodic maintenance until the future is dropped.
pub async fn maintain(store: MetricStore, clock: Clock) {
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut reported: Option<Instant> = None;
    loop {
        ticks.tick().await;
        let now = minute(berth_types::core::time::Timestamp::from_unix_ms(clock.unix_ms()));
        let round = store.clone();
        let done = berth_process::compute::run_now(move || round.maintain_once(now)).await;
        if let Err(error) = done
            && reported.is_none_or(|reported| reported.elapsed() >= ERROR_LOG_INTERVAL)
        {
            tracing::warn!(%error, "cannot write metrics to disk; recent data points are only in memory");
            reported = Some(Instant::now());
        }
    }
}

/// The data points to be written to block files, keyed by block number, metric and minute.
type PendingBlocks = BTreeMap<u32, BTreeMap<Key, BTreeMap<u32, Stats>>>;

// === impl MetricStore ===

impl MetricStore {
    /// Runs the maintenance once, at the minute `now`: journals new data points, moves older ones into blocks, and
    /// deletes expired data.
    pub fn maintain_once(&self, now: u32) -> io::Result<()> {
        let oldest = now.saturating_sub(u32::try_from(METRIC_RETENTION.as_secs() / 60).unwrap_or(u32::MAX));
        let Some(dir) = &self.0.dir else {
            self.0.head.lock().drop_before(oldest);
            return Ok(());
        };
        // When the disk is full, metrics are the first data to be sacrificed, so delete the oldest block file.
        if DiskSpace::of(dir)?.is_below_reserve() {
            if let Some((_, path)) = blocks(dir)?.pop_first() {
                std::fs::remove_file(path)?;
            }
            return Err(io::Error::other("not enough disk space"));
        }
        let mut journal = self.0.journal.lock();
        let unwritten = std::mem::take(&mut self.0.head.lock().unwritten);
        let written = match journal.as_mut().filter(|_| !unwritten.is_empty()) {
            Some(journal) => journal.append(&unwritten),
            None => Ok(()),
        };
        if let Err(error) = written {
            // Put the records that failed to be written before any that arrived in the meantime, because on replay the
            // last record for a minute wins.
            let mut head = self.0.head.lock();
            let newer = std::mem::replace(&mut head.unwritten, unwritten);
            head.unwritten.extend(newer);
            return Err(error);
        }
        let open = now.saturating_sub(MAX_LATE_MINUTES) / MINUTES;
        let closing = self.0.head.lock().pending_blocks(open);
        if !closing.is_empty() {
            write_blocks(dir, closing)?;
            let left = {
                let mut blocks_end = self.0.blocks_end.write();
                *blocks_end = (*blocks_end).max(open * MINUTES);
                self.0.head.lock().truncate_before(open)
            };
            *journal = Some(Journal::replace(&dir.join(JOURNAL), &left)?);
        }
        self.0.head.lock().expire(oldest);
        for (number, path) in blocks(dir)? {
            if (number + 1) * MINUTES < oldest {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// Writes data points to their block files, merged with the files' existing contents.
fn write_blocks(dir: &Path, pending_blocks: PendingBlocks) -> io::Result<()> {
    for (number, mut metrics) in pending_blocks {
        let path = dir.join(number.to_string());
        if let Ok(before) = Block::open(&path) {
            for (key, minutes) in before.all().flatten() {
                let now = metrics.entry(key).or_default();
                for (minute, stats) in minutes {
                    now.entry(minute).or_insert(stats);
                }
            }
        }
        let metrics =
            metrics.into_iter().map(|(key, minutes)| (key, minutes.into_iter().collect::<Minutes>()));
        block::write(&path, &metrics.collect::<Vec<_>>())?;
    }
    Ok(())
}

// === impl Head ===

impl Head {
    /// Returns the in-memory data points that belong to two-hour blocks earlier than block number `open`.
    fn pending_blocks(&self, open: u32) -> PendingBlocks {
        let mut closing = PendingBlocks::new();
        for (key, minutes) in &self.recent {
            for (minute, stats) in minutes.range(..open * MINUTES) {
                let block = closing.entry(minute / MINUTES).or_default();
                block.entry(key.clone()).or_default().insert(minute % MINUTES, *stats);
            }
        }
        closing
    }

    /// Drops the in-memory data points that are older than the block with number `open`, except those that arrived
    /// while the block files were being written, because the files may lack them. Returns the remaining data points as
    /// journal records.
    fn truncate_before(&mut self, open: u32) -> Vec<Record> {
        self.recent.values_mut().for_each(|minutes| *minutes = minutes.split_off(&(open * MINUTES)));
        for (key, minute, stats) in self.unwritten.iter().filter(|(_, minute, _)| *minute < open * MINUTES) {
            self.recent.entry(key.clone()).or_default().insert(*minute, *stats);
        }
        self.recent.retain(|_, minutes| !minutes.is_empty());
        let left = self.recent.iter().flat_map(|(key, minutes)| {
            minutes.iter().map(move |(minute, stats)| (key.clone(), *minute, *stats))
        });
        left.collect()
    }

    /// Drops the data older than the minute `oldest`, for a store that has no directory and lives only in memory.
    fn drop_before(&mut self, oldest: u32) {
        self.unwritten.clear();
        self.expire(oldest);
        self.recent.values_mut().for_each(|minutes| minutes.retain(|minute, _| *minute >= oldest));
        self.recent.retain(|_, minutes| !minutes.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use berth_proto::peer::v1::{MetricPoint, StoreMetricsRequest};

    use super::*;

    #[test]
    fn a_sample_that_arrives_while_its_block_is_written_goes_into_the_next_write() {
        let store = MetricStore::open(None);
        let point = MetricPoint { minute: 5, count: 1.0, ..MetricPoint::default() };
        let request = StoreMetricsRequest { points: vec![point], is_whole: false };
        let counts = || -> Vec<f64> {
            let metrics = store.0.head.lock().pending_blocks(1).into_values().flat_map(BTreeMap::into_values);
            metrics.flat_map(BTreeMap::into_values).map(|stats| stats.count).collect()
        };
        store.store(&request);
        store.0.head.lock().unwritten.clear();
        assert_eq!(counts(), [1.0]);
        store.store(&request);
        store.0.head.lock().truncate_before(1);
        assert_eq!(counts(), [2.0]);
    }
}
