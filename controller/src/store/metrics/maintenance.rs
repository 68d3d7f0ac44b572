//! What is done with metrics once a while: written down, put into blocks, forgotten.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_model::cloudwatch::metric::Stats;
use berth_process::clock::Clock;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::block::{self, Block};
use super::chunk::{MINUTES, Minutes};
use super::journal::{Journal, Record};
use super::key::Key;
use super::{Head, KEPT, MetricStore, Mode, minute};
use crate::budget::Space;

/// How often new minutes are written to the disk. As much is lost with a controller, and the others have it.
const PERIOD: Duration = Duration::from_secs(10);
/// A minute may come so late, and its block is made after that.
const LATE: u32 = 60;
/// How often a disk that takes nothing is told of.
const TOLD_EVERY: Duration = Duration::from_secs(60);

const JOURNAL: &str = "journal";

/// Reads what is in a folder.
pub(super) fn load(folder: &Path, head: &mut Head) -> io::Result<Journal> {
    std::fs::create_dir_all(folder)?;
    for (number, path) in blocks(folder)? {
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
    Journal::open(&folder.join(JOURNAL), |(key, minute, stats)| {
        head.put(&key, minute, stats, Mode::Replace);
    })
}

/// The blocks of a folder, the oldest first.
pub(super) fn blocks(folder: &Path) -> io::Result<BTreeMap<u32, PathBuf>> {
    let files = std::fs::read_dir(folder)?.flatten().map(|file| file.path());
    let numbered = files.filter_map(|path| Some((path.file_name()?.to_str()?.parse().ok()?, path)));
    Ok(numbered.collect())
}

/// Goes on until it is dropped.
pub async fn keep(store: MetricStore, clock: Clock) {
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut told: Option<Instant> = None;
    loop {
        ticks.tick().await;
        let now = minute(berth_model::core::time::Timestamp::from_unix_ms(clock.unix_ms()));
        let round = store.clone();
        let done = crate::compute::run_now(move || round.tidy(now)).await;
        if let Err(error) = done
            && told.is_none_or(|told| told.elapsed() >= TOLD_EVERY)
        {
            tracing::warn!(%error, "cannot write metrics to disk; recent data points are only in memory");
            told = Some(Instant::now());
        }
    }
}

/// Minutes of metrics, by the block that they are in.
type Closing = BTreeMap<u32, BTreeMap<Key, BTreeMap<u32, Stats>>>;

// === impl MetricStore ===

impl MetricStore {
    /// One round, at this minute: what is new is written to the disk, and what is old is put into blocks or forgotten.
    pub fn tidy(&self, now: u32) -> io::Result<()> {
        let oldest = now.saturating_sub(u32::try_from(KEPT.as_secs() / 60).unwrap_or(u32::MAX));
        let Some(folder) = &self.0.folder else {
            self.0.head.lock().forget(oldest);
            return Ok(());
        };
        // Metrics give way first.
        if Space::of(folder)?.is_used_up() {
            if let Some((_, path)) = blocks(folder)?.pop_first() {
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
            self.0.head.lock().unwritten.extend(unwritten);
            return Err(error);
        }
        let open = now.saturating_sub(LATE) / MINUTES;
        let closing = self.0.head.lock().closing(open);
        if !closing.is_empty() {
            close(folder, closing)?;
            let left = self.0.head.lock().after(open);
            *journal = Some(Journal::replace(&folder.join(JOURNAL), &left)?);
        }
        self.0.head.lock().expire(oldest);
        for (number, path) in blocks(folder)? {
            if (number + 1) * MINUTES < oldest {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// Puts minutes into files, with what was there already.
fn close(folder: &Path, closing: Closing) -> io::Result<()> {
    for (number, mut metrics) in closing {
        let path = folder.join(number.to_string());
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
    /// What is in blocks before this one.
    fn closing(&self, open: u32) -> Closing {
        let mut closing = Closing::new();
        for (key, minutes) in &self.recent {
            for (minute, stats) in minutes.range(..open * MINUTES) {
                let block = closing.entry(minute / MINUTES).or_default();
                block.entry(key.clone()).or_default().insert(minute % MINUTES, *stats);
            }
        }
        closing
    }

    /// Forgets what is in blocks before this one, and gives what is left.
    fn after(&mut self, open: u32) -> Vec<Record> {
        self.recent.values_mut().for_each(|minutes| *minutes = minutes.split_off(&(open * MINUTES)));
        self.recent.retain(|_, minutes| !minutes.is_empty());
        let left = self.recent.iter().flat_map(|(key, minutes)| {
            minutes.iter().map(move |(minute, stats)| (key.clone(), *minute, *stats))
        });
        left.collect()
    }

    /// Without a disk: memory is all there is.
    fn forget(&mut self, oldest: u32) {
        self.unwritten.clear();
        self.expire(oldest);
        self.recent.values_mut().for_each(|minutes| minutes.retain(|minute, _| *minute >= oldest));
        self.recent.retain(|_, minutes| !minutes.is_empty());
    }
}
