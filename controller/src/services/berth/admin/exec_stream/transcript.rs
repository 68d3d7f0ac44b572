//! Stores the output of an exec session in a log group, if the cluster's configuration requires it.
//!
//! Storing never blocks a session: output that does not fit into the buffer is dropped, and the transcript reports how
//! many bytes. The log stream is named after the session, and is created even if there is no output.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::shutdown::OnError;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::{ConduitOutput, LogSource, OpenConduit};
use berth_proto::peer::v1 as peer;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::logs::Position;
use berth_validation::ecs::execute_command::{self as validate, ExecTarget};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::api::handlers::Shared;
use crate::limits::{TRANSCRIPT_BATCH_BYTES, TRANSCRIPT_BYTES, TRANSCRIPT_CHUNKS, TRANSCRIPT_LINE_BYTES};

/// How long output is batched before it is stored.
const BATCH_WINDOW: Duration = Duration::from_secs(1);
/// The number of attempts to store a batch, with up to a second between them.
const ATTEMPTS: usize = 8;
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

const NANOS_PER_MILLI: u64 = 1_000_000;

/// A chunk of output: whether it is from standard error, and its bytes.
type Chunk = (bool, Vec<u8>);

/// The session's handle for adding output to its transcript.
pub(super) struct Transcript {
    chunks: mpsc::Sender<Chunk>,
    lost_bytes: Arc<AtomicUsize>,
    /// The number of bytes that the transcript can still accept.
    remaining_bytes: usize,
}

/// The background task that writes a session's output to the log archive.
struct TranscriptWriter {
    shared: Arc<Shared>,
    group_id: u64,
    stream: String,
    chunks: mpsc::Receiver<Chunk>,
    lost_bytes: Arc<AtomicUsize>,
    lines: Lines,
    /// The sequence number of the last stored log event, which orders events that have the same timestamp.
    order: u64,
    origin: u64,
}

/// Splits output into lines. Standard output and standard error are buffered separately.
#[derive(Default)]
struct Lines {
    rest: [Vec<u8>; 2],
}

/// Returns the id of the log group for this session's transcript, or `None` if no transcript is stored.
pub(super) fn group(
    shared: &Shared,
    exec_target: &ExecTarget,
    open: &OpenConduit,
    view: &State,
) -> Result<Option<u64>, ApiError> {
    let target = open.target.as_ref().and_then(|target| target.target.as_ref());
    let wanted = validate::session_log(exec_target, view)
        .filter(|_| matches!(target, Some(Target::Command(_) | Target::ExtendedCommand(_))));
    let Some(wanted) = wanted else { return Ok(None) };
    let elsewhere = wanted.region.and_then(|name| shared.parts.regions.choose(&name));
    let elsewhere = elsewhere.map(|region| shared.parts.consensus.view().in_region(region.0.as_ref()));
    let id = elsewhere.as_deref().unwrap_or(view).log_group(&wanted.group).map(|group| group.id);
    match id {
        None if wanted.is_required => Err(validate::missing_log_group(&wanted.group)),
        id => Ok(id),
    }
}

// === impl Transcript ===

impl Transcript {
    pub(super) fn begin(shared: &Arc<Shared>, group_id: u64, session: &str) -> Self {
        let (sender, chunks) = mpsc::channel(TRANSCRIPT_CHUNKS);
        let lost_bytes = Arc::new(AtomicUsize::new(0));
        let keeper = TranscriptWriter {
            shared: Arc::clone(shared),
            group_id,
            stream: session.to_owned(),
            chunks,
            lost_bytes: Arc::clone(&lost_bytes),
            lines: Lines::default(),
            order: 0,
            origin: shared.parts.entropy.u64(),
        };
        shared.parts.shutdown.spawn("transcript", OnError::Log, async move {
            keeper.run().await;
            Ok::<(), std::convert::Infallible>(())
        });
        Self { chunks: sender, lost_bytes, remaining_bytes: TRANSCRIPT_BYTES }
    }

    /// Adds output to the transcript, or counts it as dropped if it does not fit.
    pub(super) fn append(&mut self, output: &ConduitOutput) {
        let bytes = &output.bytes;
        if bytes.is_empty() {
            return;
        }
        let chunk = (output.source() == LogSource::Stderr, bytes.clone());
        let is_kept = bytes.len() <= self.remaining_bytes && self.chunks.try_send(chunk).is_ok();
        if is_kept {
            self.remaining_bytes -= bytes.len();
        } else {
            self.lost_bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        }
    }
}

// === impl TranscriptWriter ===

impl TranscriptWriter {
    /// Stores the session's output until the session ends.
    async fn run(mut self) {
        self.store(Vec::new()).await;
        let mut is_over = false;
        while !is_over {
            let mut texts = Vec::new();
            is_over = self.collect_batch(&mut texts).await;
            let lost = self.lost_bytes.swap(0, Ordering::Relaxed);
            if lost > 0 {
                texts.push(format!("[berth] {lost} bytes of output were dropped"));
            }
            if !texts.is_empty() {
                self.store(texts).await;
            }
        }
    }

    /// Waits for output, then collects lines into `texts` for up to `BATCH_WINDOW`. Returns whether the session has ended.
    async fn collect_batch(&mut self, texts: &mut Vec<String>) -> bool {
        let (mut bytes, mut until) = (0, None);
        while bytes < TRANSCRIPT_BATCH_BYTES {
            let chunk = match until {
                None => self.chunks.recv().await,
                Some(until) => match timeout_at(until, self.chunks.recv()).await {
                    Ok(chunk) => chunk,
                    Err(_) => return false,
                },
            };
            let Some((is_error, chunk)) = chunk else {
                self.lines.end(texts);
                return true;
            };
            until = until.or_else(|| Some(Instant::now() + BATCH_WINDOW));
            bytes += chunk.len();
            self.lines.push(is_error, &chunk, texts);
        }
        false
    }

    async fn store(&mut self, texts: Vec<String>) {
        let at_ms = self.shared.now().unix_ms();
        let now = at_ms.unsigned_abs().saturating_mul(NANOS_PER_MILLI);
        let events = texts.into_iter().map(|message| {
            self.order = now.max(self.order + 1);
            let at = Position { timestamp_ms: at_ms, order: self.order, origin: self.origin };
            peer::LogEvent { key: Some(at.to_message()), ingested_at_ms: at_ms, message }
        });
        let request = peer::StoreLogsRequest {
            events: events.collect(),
            group_id: self.group_id,
            stream: self.stream.clone(),
            at_ms,
            ..Default::default()
        };
        let mut backoff = Backoff::new(MIN_RETRY_DELAY, MAX_RETRY_DELAY, self.shared.parts.entropy.clone());
        for _ in 0..ATTEMPTS {
            match self.shared.archive(request.clone()).await {
                Ok(()) => return,
                Err(status) => {
                    tracing::debug!(
                        session = self.stream,
                        error = %status,
                        "cannot store a session transcript"
                    );
                }
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
        tracing::warn!(session = self.stream, "part of a session transcript was dropped");
    }
}

// === impl Lines ===

impl Lines {
    fn push(&mut self, is_error: bool, bytes: &[u8], texts: &mut Vec<String>) {
        let rest = &mut self.rest[usize::from(is_error)];
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            rest.extend_from_slice(part);
            if part.ends_with(b"\n") || rest.len() > TRANSCRIPT_LINE_BYTES {
                finish(rest, texts);
            }
        }
    }

    /// Flushes any unterminated output as a final line.
    fn end(&mut self, texts: &mut Vec<String>) {
        self.rest.iter_mut().for_each(|rest| finish(rest, texts));
    }
}

/// Moves the buffered line to `texts`. Empty lines are dropped.
fn finish(rest: &mut Vec<u8>, texts: &mut Vec<String>) {
    let line = String::from_utf8_lossy(rest);
    let line = line.trim_end_matches(['\r', '\n']);
    if !line.is_empty() {
        texts.push(line.to_owned());
    }
    rest.clear();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_reassembled_from_chunks() {
        let (mut lines, mut texts) = (Lines::default(), Vec::new());
        for (is_error, chunk) in [(false, "a"), (true, "e\n"), (false, "b\r\nc\n\n"), (false, "d")] {
            lines.push(is_error, chunk.as_bytes(), &mut texts);
        }
        assert_eq!(texts, ["e", "ab", "c"]);
        lines.end(&mut texts);
        assert_eq!(texts, ["e", "ab", "c", "d"]);
        lines.push(false, &vec![b'x'; TRANSCRIPT_LINE_BYTES + 1], &mut texts);
        assert_eq!(texts.len(), 5, "one without an end has one");
    }
}
