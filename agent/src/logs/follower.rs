//! Follows one container's log: reads it while the container runs, and sends it until all of it is delivered.

use std::sync::Arc;
use std::time::Duration;

use berth_proto::agent::v1 as wire;
use futures::StreamExt as _;
use tokio::time::Instant;

use super::buffer::{Buffer, event_size};
use super::lines::LineAssembler;
use super::options::Options;
use super::pipeline::Pipeline;
use crate::limits::{KEPT_LOG_RATE_BYTES, LOG_LINE_TIMEOUT};
use crate::runtime::{Backlog, Error, Status};

/// How far a restarted log reader rewinds. The runtime writes standard output and standard error from two threads with
/// separate timestamps, so lines can be slightly out of order.
const OVERLAP_NS: i64 = 1_000_000_000;

/// Reads one container's log and sends it to one destination.
pub(super) struct Follower {
    pipeline: Arc<Pipeline>,
    runtime_id: String,
    options: Options,
}

/// How a read of the log stream ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadOutcome {
    /// The runtime has no more log data for the container.
    Complete,
    /// The log stream was interrupted by an error.
    Interrupted,
}

// === impl Follower ===

impl Follower {
    pub(super) fn new(pipeline: Arc<Pipeline>, options: Options) -> Self {
        Self { pipeline, runtime_id: options.writer.runtime_id.clone(), options }
    }

    /// Follows the log until the container has exited and all its output has been sent.
    pub(super) async fn run(self) {
        loop {
            let starts = self.pipeline.starts(&self.runtime_id);
            let (backlog, valve) = (Backlog::default(), self.pipeline.backpressure_of(&self.runtime_id));
            let budget = self.pipeline.budget.clone();
            let buffer = Buffer::new(self.options.mode, self.options.buffer_bytes, budget, backlog.clone());
            let regulated = async {
                match &valve {
                    Some(valve) => valve.watch(&backlog).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                // Not cancel-safe, but never cancelled, because the other branch never completes.
                _ = async { tokio::join!(self.read(&buffer, &backlog), self.send(&buffer)) } => {}
                // Not cancel-safe, but that is harmless: stopping a container waits for any pause or resume call in
                // progress.
                () = regulated => {}
            }
            self.pipeline.progress.mark_done(&self.runtime_id);
            if self.pipeline.unfollow(&self.runtime_id, starts) {
                return;
            }
        }
    }

    /// Reads the log into the buffer until the container has exited and its log is exhausted.
    async fn read(&self, buffer: &Buffer, backlog: &Backlog) {
        let mut backoff = self.pipeline.backoff();
        let mut position_ns = self.pipeline.progress.position_ns(&self.runtime_id);
        loop {
            let before_ns = position_ns;
            let end = self.read_from(&mut position_ns, buffer, backlog).await;
            // If the stream was interrupted, there may be more to read even though the container has exited.
            let is_over = match self.pipeline.runtime.inspect(&self.runtime_id).await {
                Ok(Some(found)) => found.status != Status::Running && end == ReadOutcome::Complete,
                Ok(None) | Err(Error::NotFound(_)) => true,
                Err(_) => false,
            };
            if is_over {
                break;
            }
            if position_ns > before_ns {
                backoff.reset();
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
        buffer.close();
    }

    /// Reads the log from the last known position. Events near that position may be read again.
    async fn read_from(
        &self,
        position_ns: &mut Option<i64>,
        buffer: &Buffer,
        backlog: &Backlog,
    ) -> ReadOutcome {
        let first_line = self.options.first_line.clone();
        let overlap_ns = if first_line.is_some() { 0 } else { OVERLAP_NS };
        let mut lines = LineAssembler::new(&self.runtime_id, first_line, position_ns.is_some());
        let since_ns = position_ns.map(|at| at.saturating_sub(overlap_ns));
        let ended = self.pipeline.exit_token(&self.runtime_id);
        let mut records =
            self.pipeline.runtime.follow_log(&self.runtime_id, since_ns, ended, backlog.clone());
        let mut events = Vec::new();
        let end = loop {
            let timeout = if lines.is_waiting() { LOG_LINE_TIMEOUT } else { Duration::MAX };
            // Cancel-safe: a timeout leaves unread records in the stream.
            match tokio::time::timeout(timeout, records.next()).await {
                Ok(Some(Ok(record))) => {
                    if record.is_after_gap {
                        buffer.note_gap();
                    }
                    lines.push(record, &mut events);
                }
                Ok(Some(Err(Error::NotFound(_))) | None) => break ReadOutcome::Complete,
                // The runtime's default log driver may be one that cannot be read, such as `none`.
                Ok(Some(Err(Error::Rejected(_)))) if self.options.is_kept_by_default => {
                    break ReadOutcome::Complete;
                }
                Ok(Some(Err(error))) => {
                    tracing::debug!(
                        runtime_id = self.runtime_id,
                        error = %error,
                        "a container's log stream was interrupted"
                    );
                    break ReadOutcome::Interrupted;
                }
                Err(_) => lines.flush(&mut events),
            }
            self.buffer_events(&mut events, position_ns, buffer).await;
        };
        if end == ReadOutcome::Complete {
            lines.flush(&mut events);
            self.buffer_events(&mut events, position_ns, buffer).await;
        }
        end
    }

    async fn buffer_events(
        &self,
        events: &mut Vec<wire::ContainerLogEvent>,
        position_ns: &mut Option<i64>,
        buffer: &Buffer,
    ) {
        for event in events.drain(..) {
            *position_ns = (*position_ns).max(i64::try_from(event.order).ok());
            let dropped = buffer.push(event).await;
            if dropped > 0 {
                self.pipeline.sink.lost(&self.options, dropped);
            }
        }
    }

    /// Sends batches until the buffer is closed and empty.
    async fn send(&self, buffer: &Buffer) {
        let given_up = self.pipeline.give_up_token(&self.runtime_id);
        while let Some(events) = buffer.batch().await {
            let last_ns = events.iter().filter_map(|event| i64::try_from(event.order).ok()).max();
            let count = u64::try_from(events.len()).unwrap_or(u64::MAX);
            if given_up.run_until_cancelled(self.deliver(events)).await.is_none() {
                self.pipeline.sink.lost(&self.options, count);
            }
            if let Some(last_ns) = last_ns {
                self.pipeline.progress.mark_sent(&self.runtime_id, last_ns);
            }
        }
    }

    async fn deliver(&self, events: Vec<wire::ContainerLogEvent>) {
        let bytes: usize = events.iter().map(event_size).sum();
        let share_ms = u64::try_from(bytes * 1_000 / KEPT_LOG_RATE_BYTES).unwrap_or_default();
        let next_batch_at = Instant::now() + Duration::from_millis(share_ms);
        // Limit concurrent sends, because each batch is held in memory twice while it is being sent. Acquiring cannot
        // fail, because the semaphore is never closed.
        let turn = self.pipeline.senders.acquire().await;
        self.pipeline.sink.deliver(&self.options, events, self.pipeline.backoff()).await;
        drop(turn);
        // The archive shares its disks with Raft, and nobody has asked for this log to be stored at full speed.
        if self.options.is_kept_by_default {
            tokio::time::sleep_until(next_batch_at).await;
        }
    }
}
