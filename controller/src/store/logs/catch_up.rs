//! Copies the writes that a voter has missed while it was down, cut off or slow. Reads do not need them, but a recovery
//! from this controller alone does.
//!
//! Each controller counts its writes that failed on each voter, and every voter polls these counts. If one has changed,
//! or its controller has restarted or gone silent, the voter copies what the others have ingested since it last saw
//! that count. So no events are sent while all is well.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use berth_proto::peer::v1 as pb;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::backfill::{ArchivePeers, Voters};
use super::writer::Change;
use super::{Disk, completeness};

/// The interval between polls, and the interval while the disk is not complete or too few controllers respond.
const PERIOD: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(500);
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// After a round, pause for this multiple of its duration, so that a controller that misses writes because it is
/// overloaded does not copy all the time.
const PAUSE_FACTOR: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// How much earlier a copy starts. It covers writes that were in flight, and the minute by which clocks may differ.
const OVERLAP_MS: i64 = 120_000;
/// How far the stored time of the last check may lag. Storing it costs a sync.
const STORE_EVERY_MS: u64 = 60_000;

/// What a disk shares about missed writes: its own, and those that it knows of.
#[derive(Default)]
pub(super) struct Status {
    is_current: AtomicBool,
    started_at_ms: OnceLock<i64>,
    /// The number of this controller's writes that failed, by the id of the voter that missed them.
    failed: Mutex<BTreeMap<u64, u64>>,
}

/// A write to all voters. Its failures are counted when it is dropped, because a voter that learned of one earlier could
/// look for the events before the others have them.
pub(super) struct PendingWrite {
    disk: Option<Disk>,
    failed: Mutex<Vec<u64>>,
}

/// What this controller last heard from each voter, itself included.
#[derive(Default)]
pub(super) struct CatchUp(BTreeMap<u64, Heard>);

#[derive(Clone, Copy)]
struct Heard {
    failed: Option<pb::FailedLogWrites>,
    at_ms: i64,
    /// Whether the voter has stopped responding since, and what it wrote until then has been copied.
    is_silent: bool,
}

// === impl Status ===

impl Status {
    pub(super) fn start(&self, now_ms: i64) {
        self.started_at_ms.get_or_init(|| now_ms);
    }

    pub(super) fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Relaxed)
    }

    pub(super) fn failed_writes(&self, voter: u64) -> pb::FailedLogWrites {
        let count = self.failed.lock().get(&voter).copied().unwrap_or_default();
        pb::FailedLogWrites { started_at_ms: self.started_at_ms.get().copied().unwrap_or_default(), count }
    }
}

// === impl PendingWrite ===

impl PendingWrite {
    pub(super) fn new(disk: Option<Disk>) -> Self {
        Self { disk, failed: Mutex::default() }
    }

    pub(super) fn failed_on(&self, voter: u64) {
        self.failed.lock().push(voter);
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        let Some(disk) = &self.disk else { return };
        for voter in self.failed.get_mut() {
            *disk.catch_up().failed.lock().entry(*voter).or_default() += 1;
        }
    }
}

// === impl CatchUp ===

impl CatchUp {
    /// Keeps `disk` current, until the future is dropped.
    pub(super) async fn run(mut self, disk: &Disk, others: &impl ArchivePeers) {
        loop {
            let began = Instant::now();
            let is_current = self.round(disk, others).await;
            disk.catch_up().is_current.store(is_current, Ordering::Relaxed);
            sleep((began.elapsed() * PAUSE_FACTOR).clamp(if is_current { PERIOD } else { RETRY }, MAX_PAUSE))
                .await;
        }
    }

    /// Copies what `disk` may have missed. Returns whether it now has every acknowledged event.
    pub(super) async fn round(&mut self, disk: &Disk, others: &impl ArchivePeers) -> bool {
        let (voters, now_ms) = (others.voters(), others.now_ms());
        if !voters.includes_self || !disk.mark().is_whole {
            self.0.clear();
            return false;
        }
        let responses = poll(others, &voters).await;
        if !is_quorum(disk, &voters, responses.values()) {
            return false;
        }
        let counts: Option<BTreeMap<_, _>> =
            responses.iter().map(|(id, it)| Some((*id, it.failed_writes?))).collect();
        // An older release would send its whole archive. The copy waits for the end of the upgrade, and
        // must not hold it up.
        let Some(mut counts) = counts else { return true };
        counts.insert(others.own_id(), disk.catch_up().failed_writes(others.own_id()));
        let checked_ms = disk.checked_ms().unwrap_or_default();
        let unheard = Heard { failed: None, at_ms: checked_ms, is_silent: !self.0.is_empty() };
        let heard = |id: &u64| self.0.get(id).copied().unwrap_or(unheard);
        let gaps = self.0.keys().chain(counts.keys()).filter_map(|id| heard(id).gap(counts.get(id).copied()));
        if let Some(since_ms) = gaps.min() {
            disk.catch_up().is_current.store(false, Ordering::Relaxed);
            let (since_ms, mut copied) = (since_ms.min(now_ms).saturating_sub(OVERLAP_MS), Vec::new());
            for (id, response) in &responses {
                copied.extend(copy(disk, others, &voters.others[id], since_ms).await.map(|()| response));
            }
            if !is_quorum(disk, &voters, copied) {
                return false;
            }
        }
        let updated = |id: &u64| match counts.get(id) {
            Some(failed) => (*id, Heard { failed: Some(*failed), at_ms: now_ms, is_silent: false }),
            None => (*id, Heard { is_silent: true, ..heard(id) }),
        };
        self.0 = voters.others.keys().chain(counts.keys()).map(updated).collect();
        let oldest_ms = self.0.values().map(|heard| heard.at_ms).min().unwrap_or(now_ms);
        if oldest_ms.abs_diff(checked_ms) >= STORE_EVERY_MS {
            // The writer logs an error. An old time only makes the next start copy more.
            let _ = disk.submit(Change::Checked(oldest_ms)).await;
        }
        true
    }
}

// === impl Heard ===

impl Heard {
    /// Returns the time since which writes of this voter may have been missed, given what it reports now.
    fn gap(self, reported: Option<pb::FailedLogWrites>) -> Option<i64> {
        match reported {
            Some(_) if reported == self.failed => None,
            _ if !self.is_silent => Some(self.at_ms),
            Some(failed) if failed.count > 0 => Some(self.at_ms.max(failed.started_at_ms)),
            _ => None,
        }
    }
}

/// Requests the empty page past the end of each other voter's archive, and returns the responses that arrive in time.
async fn poll(others: &impl ArchivePeers, voters: &Voters) -> BTreeMap<u64, pb::CopyLogsResponse> {
    let mut calls = Vec::new();
    for address in voters.others.values() {
        let from = Some(pb::CopyLogsCursor { slice: u64::MAX, ..Default::default() });
        let request = pb::CopyLogsRequest { from, caller_id: others.own_id(), ..Default::default() };
        calls.push(timeout(POLL_TIMEOUT, others.page(address, request)));
    }
    let responses = join_all(calls).await;
    voters.others.keys().zip(responses).filter_map(|(id, it)| Some((*id, it.ok()?.ok()?))).collect()
}

/// Returns whether `disk` and the responding voters together have every acknowledged event.
fn is_quorum<'a>(
    disk: &Disk,
    voters: &Voters,
    responses: impl IntoIterator<Item = &'a pb::CopyLogsResponse>,
) -> bool {
    let marks: Vec<_> =
        responses.into_iter().map(|it| it.mark.unwrap_or_default()).chain([disk.mark()]).collect();
    let count = voters.others.len() + 1;
    completeness::is_read_quorum(&marks, count, count - marks.len())
}

/// Copies what one voter has ingested since `since_ms`. Returns `None` if that fails.
async fn copy(disk: &Disk, others: &impl ArchivePeers, address: &str, since_ms: i64) -> Option<()> {
    let mut request = pb::CopyLogsRequest { ingested_since_ms: Some(since_ms), ..Default::default() };
    loop {
        let page = others.page(address, request.clone()).await;
        let page =
            page.inspect_err(|error| tracing::debug!(%error, address, "cannot copy missed logs")).ok()?;
        if !page.streams.is_empty() {
            disk.submit(Change::Merge(page.streams)).await.ok()?;
        }
        if page.next.is_none() {
            return Some(());
        }
        request.from = page.next;
    }
}
