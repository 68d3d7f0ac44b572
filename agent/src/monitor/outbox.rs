//! Keeps detections until a controller has recorded them, across restarts of the agent.
//!
//! A batch is stored before it is sent, and never changes afterwards, so the controllers recognise it when it is sent
//! again. Each run of the agent numbers its batches in a stream of its own.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use berth_process::entropy::Entropy;
use berth_proto::agent::v1::{Detection, Detections, DetectionsAck};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::tally::Tally;
use crate::limits;

/// The file in the agent's data directory.
const FILE: &str = "monitoring";

pub(super) struct Outbox {
    file: Option<PathBuf>,
    entropy: Entropy,
    state: Mutex<State>,
    /// Wakes [`Self::run`].
    changed: Notify,
    /// Wakes the session.
    pub(super) sendable: Notify,
}

#[derive(Default)]
struct State {
    is_enabled: bool,
    waiting: Tally,
    batch: Option<Detections>,
    is_batch_stored: bool,
    batched_at: Option<Instant>,
    stream: Option<u64>,
    sequence: u64,
    lost_events: u64,
    /// When a controller was first told the current number of lost events.
    loss_told_at: Option<Instant>,
    is_dirty: bool,
    is_disk_failing: bool,
}

#[derive(prost::Message)]
struct Stored {
    #[prost(bool, tag = "1")]
    is_enabled: bool,
    #[prost(message, optional, tag = "2")]
    batch: Option<Detections>,
    #[prost(message, repeated, tag = "3")]
    waiting: Vec<Detection>,
    #[prost(uint64, tag = "4")]
    lost_events: u64,
}

// === impl Outbox ===

impl Outbox {
    pub(super) fn open(data_dir: Option<&Path>, entropy: Entropy) -> Self {
        let file = data_dir.map(|dir| dir.join(FILE));
        let bytes = file.as_ref().and_then(|file| fs::read(file).ok()).unwrap_or_default();
        let Stored { is_enabled, batch, waiting, lost_events } = Stored::decode(bytes.as_slice())
            .unwrap_or_else(|error| {
                tracing::warn!(%error, "the stored detections are damaged");
                Stored { lost_events: 1, ..Stored::default() }
            });
        let mut state = State { is_enabled, batch, is_batch_stored: true, lost_events, ..State::default() };
        for detection in waiting {
            state.record(detection, true);
        }
        Self { file, entropy, state: Mutex::new(state), changed: Notify::new(), sendable: Notify::new() }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.state.lock().is_enabled
    }

    pub(super) fn set_enabled(&self, is_enabled: bool) {
        if is_enabled != self.is_enabled() {
            self.change(|state| state.is_enabled = is_enabled);
        }
    }

    pub(super) fn record(&self, detection: Detection, is_new: bool) {
        self.change(|state| state.record(detection, is_new));
    }

    pub(super) fn count_lost(&self, events: u64) {
        if events > 0 {
            self.change(|state| state.count_lost(events));
        }
    }

    /// Returns the number to tell a controller. It expires only after that, so that an outage cannot hide a loss.
    pub(super) fn lost_events(&self) -> u64 {
        let mut state = self.state.lock();
        if state.lost_events > 0
            && state.loss_told_at.get_or_insert_with(Instant::now).elapsed() >= limits::LOST_EVENTS_RETENTION
        {
            (state.lost_events, state.is_dirty) = (0, true);
        }
        state.lost_events
    }

    /// Returns the batch that awaits its acknowledgement.
    pub(super) fn batch(&self) -> Option<Detections> {
        let state = self.state.lock();
        state.batch.clone().filter(|_| state.is_batch_stored)
    }

    pub(super) fn acknowledge(&self, ack: DetectionsAck) {
        self.change(|state| {
            drop(state.batch.take_if(|batch| (batch.stream, batch.sequence) == (ack.stream, ack.sequence)))
        });
    }

    /// Forms and stores batches until shutdown.
    pub(super) async fn run(self: Arc<Self>, token: CancellationToken) -> Result<(), Infallible> {
        while !token.is_cancelled() {
            self.advance().await;
            let pause = async {
                tokio::time::sleep(limits::NEW_DETECTIONS_PERIOD).await;
                let _ =
                    tokio::time::timeout(limits::REPEATED_DETECTIONS_PERIOD, self.changed.notified()).await;
            };
            token.run_until_cancelled(pause).await;
        }
        self.advance().await;
        Ok(())
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.is_dirty = true;
        self.changed.notify_one();
    }

    /// Forms a batch if one is due, and stores what has changed. A full disk does not hold the batch back.
    async fn advance(&self) {
        let Some(stored) = self.state.lock().advance(&self.entropy) else { return };
        let file = self.file.clone();
        let writing = tokio::task::spawn_blocking(move || file.map_or(Ok(()), |file| store(&file, &stored)));
        let failure = writing.await.map_err(io::Error::other).flatten().err();
        let mut state = self.state.lock();
        if let Some(error) = failure.as_ref().filter(|_| !state.is_disk_failing) {
            tracing::warn!(%error, "cannot store detections; those that are not sent yet would be lost in a restart");
        }
        state.is_disk_failing = failure.is_some();
        state.is_dirty |= failure.is_some();
        state.is_batch_stored = true;
        self.sendable.notify_one();
    }
}

// === impl State ===

impl State {
    fn record(&mut self, detection: Detection, is_new: bool) {
        let count = detection.count;
        if !self.waiting.add(detection, is_new) {
            self.count_lost(count);
        }
    }

    fn count_lost(&mut self, events: u64) {
        (self.lost_events, self.loss_told_at) = (self.lost_events.saturating_add(events), None);
    }

    fn advance(&mut self, entropy: &Entropy) -> Option<Stored> {
        let is_due = self.waiting.has_new()
            || self.batched_at.is_none_or(|at| at.elapsed() >= limits::REPEATED_DETECTIONS_PERIOD);
        if self.batch.is_none() && is_due && self.waiting.iter().next().is_some() {
            self.sequence += 1;
            let stream = *self.stream.get_or_insert_with(|| entropy.u64());
            self.batch =
                Some(Detections { stream, sequence: self.sequence, detections: self.waiting.take_batch() });
            (self.batched_at, self.is_batch_stored, self.is_dirty) = (Some(Instant::now()), false, true);
        }
        std::mem::take(&mut self.is_dirty).then(|| Stored {
            is_enabled: self.is_enabled,
            batch: self.batch.clone(),
            waiting: self.waiting.iter().cloned().collect(),
            lost_events: self.lost_events,
        })
    }
}

fn store(path: &Path, stored: &Stored) -> io::Result<()> {
    let replace = || {
        let beside = path.with_extension("new");
        let mut file = File::create(&beside)?;
        file.write_all(&stored.encode_to_vec())?;
        file.sync_all()?;
        fs::rename(beside, path)?;
        path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
    };
    // After a restart, an outdated file would have its detections counted again.
    replace().inspect_err(|_| drop(fs::remove_file(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detection(count: u64) -> Detection {
        Detection { count, ..Default::default() }
    }

    fn ack(batch: &Detections) -> DetectionsAck {
        DetectionsAck { stream: batch.stream, sequence: batch.sequence }
    }

    #[tokio::test]
    async fn a_restart_resends_the_same_batch_and_then_the_rest() {
        let dir = tempfile::tempdir().unwrap();
        let outbox = Outbox::open(Some(dir.path()), Entropy::seeded(1));
        outbox.set_enabled(true);
        for count in [1, 2, 3] {
            outbox.record(detection(count), true);
            outbox.advance().await;
        }
        let first = outbox.batch().unwrap();
        let outbox = Outbox::open(Some(dir.path()), Entropy::seeded(2));
        assert!(outbox.is_enabled());
        assert_eq!(outbox.batch().as_ref(), Some(&first));
        outbox.acknowledge(ack(&first));
        outbox.advance().await;
        outbox.acknowledge(ack(&first));
        assert_eq!(first.detections, [detection(1)]);
        assert_eq!(
            outbox.batch().unwrap().detections,
            [detection(5)],
            "a late acknowledgement drops nothing"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn repeats_wait_and_a_failing_disk_holds_nothing_back() {
        let dir = tempfile::tempdir().unwrap();
        let outbox = Outbox::open(Some(&dir.path().join("missing")), Entropy::seeded(1));
        outbox.record(detection(1), true);
        outbox.advance().await;
        outbox.acknowledge(ack(&outbox.batch().unwrap()));
        outbox.record(detection(1), false);
        outbox.advance().await;
        assert_eq!(outbox.batch(), None);
        tokio::time::advance(limits::REPEATED_DETECTIONS_PERIOD).await;
        outbox.advance().await;
        assert_eq!(outbox.batch().unwrap().sequence, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_loss_expires_only_after_a_controller_was_told() {
        let outbox = Outbox::open(None, Entropy::seeded(1));
        outbox.count_lost(3);
        for expected in [3, 0] {
            tokio::time::advance(limits::LOST_EVENTS_RETENTION).await;
            assert_eq!(outbox.lost_events(), expected);
        }
    }
}
