//! Buffers log events that were read but not sent yet. Each container's buffer has a size limit, and all buffers share
//! a total limit.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use berth_proto::agent::v1 as wire;
use berth_types::logs::limits::{LOG_EVENT_OVERHEAD, LOG_EVENTS_PER_PUT};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::options::Mode;
use crate::limits::{LOG_BATCH_BYTES, LOG_BATCH_DELAY};
use crate::runtime::Backlog;

/// The memory limit that all log buffers of a pipeline share.
#[derive(Debug)]
pub(super) struct Budget {
    used_bytes: AtomicUsize,
    max_bytes: usize,
    /// What each buffer may hold in any case, so that noisy containers cannot make a quiet one lose its lines.
    reserve_bytes: usize,
}

/// The unsent log events of one container.
pub(super) struct Buffer {
    state: Mutex<State>,
    added: Notify,
    taken: Notify,
    mode: Mode,
    max_bytes: usize,
    budget: Arc<Budget>,
    /// The unread log data in the runtime's files.
    backlog: Backlog,
}

#[derive(Debug, Default)]
struct State {
    events: VecDeque<wire::ContainerLogEvent>,
    bytes: usize,
    /// The number of events dropped since the last drop notice.
    dropped: u64,
    /// Whether the runtime discarded log data before it could be read.
    has_gap: bool,
    is_closed: bool,
    /// Until this time, a full buffer drops its oldest log events, instead of blocking the reader that adds new ones.
    non_blocking_until: Option<Instant>,
}

/// How often a log reader that waits for buffer space checks whether it can keep waiting. A container's output during
/// this interval must fit into the free space of the runtime's log files.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A log reader waits for buffer space only while at least 1/N of the runtime's log capacity is free, where N is this
/// number.
const FREE_ONE_IN: u64 = 4;

const NANOS_PER_MILLI: u64 = 1_000_000;

// === impl Budget ===

impl Budget {
    pub(super) const fn new(max_bytes: usize) -> Self {
        Self { used_bytes: AtomicUsize::new(0), max_bytes, reserve_bytes: 0 }
    }

    pub(super) fn with_reserve(self, reserve_bytes: usize) -> Self {
        Self { reserve_bytes, ..self }
    }

    /// Returns whether a buffer that holds `held_bytes` may take `bytes` more.
    fn has_capacity(&self, held_bytes: usize, bytes: usize) -> bool {
        held_bytes + bytes <= self.reserve_bytes
            || self.used_bytes.load(Ordering::Relaxed) + bytes <= self.max_bytes
    }

    fn reserve(&self, bytes: usize) {
        self.used_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn release(&self, bytes: usize) {
        self.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

// === impl Buffer ===

impl Buffer {
    pub(super) fn new(mode: Mode, max_bytes: usize, budget: Arc<Budget>, backlog: Backlog) -> Self {
        let (added, taken) = (Notify::new(), Notify::new());
        Self { state: Mutex::default(), added, taken, mode, max_bytes, budget, backlog }
    }

    /// Adds an event, and returns the number of events dropped to make room. If the buffer is full, the mode decides
    /// whether the caller waits or the oldest events are dropped.
    pub(super) async fn push(&self, event: wire::ContainerLogEvent) -> u64 {
        let bytes = event_size(&event);
        while !self.has_room(bytes) && self.is_worth_waiting().await {
            let _ = tokio::time::timeout(POLL_INTERVAL, self.taken.notified()).await;
        }
        let dropped = self.add(event, bytes);
        self.added.notify_one();
        dropped
    }

    async fn is_worth_waiting(&self) -> bool {
        match self.mode {
            Mode::NonBlocking => false,
            Mode::Blocking => true,
            // Until `non_blocking_until`, the log reader is catching up and does not wait for buffer space. Skip
            // measuring the backlog until then, because that is too slow to repeat for every event.
            Mode::Spooled
                if self.state.lock().non_blocking_until.is_some_and(|until| Instant::now() < until) =>
            {
                false
            }
            Mode::Spooled => {
                // If the size of the backlog is unknown, do not wait for buffer space, because the runtime may discard
                // unread data at any time.
                let is_kept =
                    self.backlog.unread().await.is_some_and(|unread| {
                        unread.bytes <= unread.max_bytes - unread.max_bytes / FREE_ONE_IN
                    });
                self.state.lock().non_blocking_until = (!is_kept).then(|| Instant::now() + POLL_INTERVAL);
                is_kept
            }
        }
    }

    /// Records that an unknown amount of log data was lost before the next event.
    pub(super) fn note_gap(&self) {
        self.state.lock().has_gap = true;
    }

    /// Marks the end of the log: no more events will be added.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.added.notify_one();
    }

    /// Returns the next batch once it is full or the batch delay has passed. Returns `None` when the buffer is closed
    /// and empty.
    pub(super) async fn batch(&self) -> Option<Vec<wire::ContainerLogEvent>> {
        loop {
            let (is_empty, is_closed) = {
                let state = self.state.lock();
                (state.events.is_empty(), state.is_closed)
            };
            match (is_empty, is_closed) {
                (true, true) => return None,
                (true, false) => self.added.notified().await,
                (false, _) => break,
            }
        }
        // Wait briefly for more events to fill the batch.
        let _ = tokio::time::timeout(LOG_BATCH_DELAY, self.wait_until_filled()).await;
        let batch = self.take();
        self.taken.notify_one();
        Some(batch)
    }

    async fn wait_until_filled(&self) {
        loop {
            {
                let state = self.state.lock();
                if state.bytes >= LOG_BATCH_BYTES || state.is_closed {
                    return;
                }
            }
            self.added.notified().await;
        }
    }

    fn has_room(&self, bytes: usize) -> bool {
        let state = self.state.lock();
        // An empty buffer always accepts an event. Otherwise the reader could wait for ever.
        state.events.is_empty()
            || state.bytes + bytes <= self.max_bytes && self.budget.has_capacity(state.bytes, bytes)
    }

    fn add(&self, event: wire::ContainerLogEvent, bytes: usize) -> u64 {
        let mut state = self.state.lock();
        let before = state.dropped;
        while state.bytes + bytes > self.max_bytes || !self.budget.has_capacity(state.bytes, bytes) {
            let Some(oldest) = state.events.pop_front() else { break };
            let freed = event_size(&oldest);
            state.bytes -= freed;
            self.budget.release(freed);
            state.dropped += 1;
        }
        state.bytes += bytes;
        self.budget.reserve(bytes);
        state.events.push_back(event);
        state.dropped - before
    }

    fn take(&self) -> Vec<wire::ContainerLogEvent> {
        let mut state = self.state.lock();
        let (dropped, has_gap) = (std::mem::take(&mut state.dropped), std::mem::take(&mut state.has_gap));
        let is_told = has_gap || dropped > 0;
        let notice = state.events.front().filter(|_| is_told).map(|next| drop_notice(next, dropped, has_gap));
        let mut batch = Vec::from_iter(notice);
        let mut bytes = 0;
        while batch.len() < LOG_EVENTS_PER_PUT {
            let Some(event) = state.events.front() else { break };
            let weight = event_size(event);
            if bytes > 0 && bytes + weight > LOG_BATCH_BYTES {
                break;
            }
            bytes += weight;
            batch.extend(state.events.pop_front());
        }
        state.bytes -= bytes;
        self.budget.release(bytes);
        batch
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.budget.release(self.state.lock().bytes);
    }
}

/// Builds the log event that tells users that events were dropped before `next`.
fn drop_notice(next: &wire::ContainerLogEvent, dropped: u64, has_gap: bool) -> wire::ContainerLogEvent {
    let many = match (dropped, has_gap) {
        (dropped, false) => dropped.to_string(),
        (0, true) => "An unknown number of".to_owned(),
        (dropped, true) => format!("{dropped} and an unknown number of other"),
    };
    let order = next.order.saturating_sub(1);
    wire::ContainerLogEvent {
        timestamp_ms: i64::try_from(order / NANOS_PER_MILLI).unwrap_or(i64::MAX),
        order,
        origin: next.origin,
        message: format!(
            "[berth] {many} log events were dropped: the container wrote them faster than they could be sent"
        ),
    }
}

pub(super) fn event_size(event: &wire::ContainerLogEvent) -> usize {
    event.message.len() + LOG_EVENT_OVERHEAD
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;
    use crate::runtime::UnreadBytes;

    fn event(order: u64) -> wire::ContainerLogEvent {
        let message = "x".repeat(1_000 - LOG_EVENT_OVERHEAD);
        wire::ContainerLogEvent { order, message, ..Default::default() }
    }

    fn buffer(mode: Mode, budget: &Arc<Budget>) -> Buffer {
        Buffer::new(mode, 5_000, budget.clone(), Backlog::default())
    }

    fn orders(batch: &[wire::ContainerLogEvent]) -> Vec<u64> {
        batch.iter().map(|event| event.order).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn drops_the_oldest_events_and_logs_their_number() {
        let budget = Arc::new(Budget::new(1 << 20));
        let buffer = buffer(Mode::NonBlocking, &budget);
        let mut dropped = 0;
        for order in 1..=8 {
            dropped += buffer.push(event(order * 10)).await;
        }
        let batch = buffer.batch().await.expect("the buffer has events");
        assert_eq!((dropped, orders(&batch)), (3, vec![39, 40, 50, 60, 70, 80]));
        assert!(batch[0].message.contains("3 log events were dropped"));
        buffer.push(event(90)).await;
        assert_eq!(orders(&buffer.batch().await.expect("the buffer has an event")), [90], "it is told once");
        assert_eq!(budget.used_bytes.load(Ordering::Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_blocking_buffer_loses_nothing_and_makes_its_reader_wait() {
        let buffer = Arc::new(buffer(Mode::Blocking, &Arc::new(Budget::new(1 << 20))));
        let writing = async {
            for order in 1..=12 {
                buffer.push(event(order)).await;
            }
            buffer.close();
        };
        let reading = async {
            let mut seen = Vec::new();
            while let Some(batch) = buffer.batch().await {
                assert!(batch.len() <= 5);
                seen.extend(orders(&batch));
            }
            seen
        };
        let ((), seen) = tokio::join!(writing, reading);
        assert_eq!(seen, (1..=12).collect::<Vec<_>>());
    }

    #[tokio::test(start_paused = true)]
    async fn a_spooled_buffer_blocks_while_the_runtime_retains_the_backlog() {
        let backlog = Backlog::default();
        let budget = Arc::new(Budget::new(1 << 20));
        let buffer = Buffer::new(Mode::Spooled, 2_000, budget, backlog.clone());
        for order in 1..=2 {
            assert_eq!(buffer.push(event(order)).await, 0);
        }
        let bytes = Arc::new(AtomicU64::new(75));
        let unread = bytes.clone();
        backlog
            .set_probe(move || Some(UnreadBytes { bytes: unread.load(Ordering::Relaxed), max_bytes: 100 }));
        let waits = tokio::time::timeout(Duration::from_secs(60), buffer.push(event(3))).await;
        assert!(waits.is_err(), "nothing is about to go");
        bytes.store(76, Ordering::Relaxed);
        assert_eq!(buffer.push(event(3)).await, 1, "the oldest goes before the runtime drops what it has");
    }

    #[tokio::test(start_paused = true)]
    async fn buffers_share_one_total_limit() {
        let budget = Arc::new(Budget::new(7_000));
        let (one, other) = (buffer(Mode::NonBlocking, &budget), buffer(Mode::NonBlocking, &budget));
        let mut dropped = 0;
        for order in 1..=5 {
            one.push(event(order)).await;
        }
        for order in 1..=5 {
            dropped += other.push(event(order)).await;
        }
        assert!(budget.used_bytes.load(Ordering::Relaxed) <= 7_000);
        assert_eq!(dropped, 3);
        drop((one, other));
        assert_eq!(budget.used_bytes.load(Ordering::Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_container_loses_nothing_when_a_noisy_one_has_used_up_the_total() {
        let budget = Arc::new(Budget::new(5_000).with_reserve(3_000));
        let (noisy, quiet) = (buffer(Mode::NonBlocking, &budget), buffer(Mode::NonBlocking, &budget));
        for order in 1..=9 {
            noisy.push(event(order)).await;
        }
        for order in 1..=3 {
            assert_eq!(quiet.push(event(order)).await, 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_buffer_returns_its_last_batch_without_delay() {
        let buffer = buffer(Mode::NonBlocking, &Arc::new(Budget::new(1 << 20)));
        buffer.push(event(1)).await;
        buffer.close();
        let before = tokio::time::Instant::now();
        assert_eq!(orders(&buffer.batch().await.expect("the buffer returns its last batch")), [1]);
        assert!(before.elapsed().is_zero());
        assert_eq!(buffer.batch().await, None);
    }
}
