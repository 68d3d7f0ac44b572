//! Reads several logs at once, and yields their lines in order.
//!
//! Logs that are ahead are read on, into memory. All share one connection, so a log that is left unread could stall the one
//! that the merge waits for. A log is opened only when its lines are nearly due, because a service may have thousands.

use std::collections::VecDeque;
use std::task::Poll;
use std::time::Duration;

use berth_proto::agent::v1::LogChunk;
use futures::StreamExt as _;
use tokio::time::{Instant, timeout_at};

use super::LogStream;
use super::lines::Splitter;
use super::merge::{Merge, time_ms};
use crate::failure::Failure;

/// Logs are opened before they are due while fewer than this many are open, and little is waiting.
const OPENED_AHEAD: usize = 8;
/// Beyond this much of waiting lines, only the log that is furthest behind is read.
const WAITING_BYTES: usize = 128 << 20;
/// If that log is silent for this long, the oldest lines are yielded without it.
const STALL: Duration = Duration::from_secs(2);
/// A followed log that is silent for this long has nothing older to send.
const QUIET: Duration = Duration::from_millis(250);
/// Standard output and standard error can be out of order by this much.
const DISORDER_MS: i64 = 1_000;

/// Merges logs, each of which the caller knows by a key `K`.
pub(crate) struct Reader<K> {
    /// Those that are not open yet, in the order of their beginnings.
    due: VecDeque<Log<K>>,
    open: Vec<Log<K>>,
    merge: Merge,
    events: VecDeque<Event<K>>,
    until_ms: i64,
    /// Whether lines are yielded without waiting, to free memory.
    is_stalled: bool,
}

pub(crate) enum Event<K> {
    /// One line, without its newline.
    Line(LogChunk),
    Problem(K, Problem),
    /// A log that was added with [`Reader::add_beginning`] has been read up to here.
    Reached(K, Position),
}

pub(crate) enum Problem {
    /// The host or the archive says why it has no more.
    Ended(String),
    Failed(Failure),
}

/// How far a log has been read, so that a second stream of it can continue without duplicates.
#[derive(Debug, Default)]
pub(crate) struct Position {
    /// The time of the newest chunk, and the number of chunks with that time.
    newest: Option<(i64, usize)>,
    splitter: Splitter,
}

struct Log<K> {
    key: K,
    chunks: LogStream,
    kind: Kind,
    position: Position,
    /// The chunks that an earlier stream has delivered: those before a time, and a number of those at that time.
    repeated: Option<(i64, usize)>,
    /// No further line is older than this.
    reached_ms: i64,
    heard_at: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Whole,
    Beginning,
    Followed,
}

// === impl Position ===

impl Position {
    pub(crate) fn has_lines(&self) -> bool {
        self.newest.is_some()
    }

    /// Counts all chunks of the newest time as read. A stream of the last lines may have begun among them.
    pub(crate) fn after_tail(self) -> Self {
        Self { newest: self.newest.map(|(at, _)| (at, usize::MAX)), ..self }
    }
}

// === impl Reader ===

impl<K: Clone> Reader<K> {
    /// Creates a reader that leaves out the lines after `until_ms`.
    pub(crate) fn new(until_ms: i64) -> Self {
        let (due, open, events) = (VecDeque::new(), Vec::new(), VecDeque::new());
        Self { due, open, merge: Merge::default(), events, until_ms, is_stalled: false }
    }

    /// Adds a log that ends by itself, and has no line before `begins_ms`.
    pub(crate) fn add(&mut self, key: K, chunks: LogStream, begins_ms: i64) {
        self.insert(Log::new(key, chunks, Kind::Whole, begins_ms));
    }

    /// Like [`Self::add`], for a log that will be followed afterwards.
    pub(crate) fn add_beginning(&mut self, key: K, chunks: LogStream, begins_ms: i64) {
        self.insert(Log::new(key, chunks, Kind::Beginning, begins_ms));
    }

    /// Adds a log that is being written, and skips what it repeats up to `position`.
    pub(crate) fn follow(&mut self, key: K, chunks: LogStream, position: Position) {
        let log = Log::new(key, chunks, Kind::Followed, i64::MIN);
        self.open.push(Log { repeated: position.newest, position, ..log });
    }

    /// Returns `None` once all logs have ended. Cancel-safe, because it keeps nothing across a wait.
    pub(crate) async fn next(&mut self) -> Option<Event<K>> {
        loop {
            self.open.sort_by_key(|log| log.reached_ms);
            self.open_due_logs();
            let now = Instant::now();
            let awaited =
                self.open.iter().find(|log| log.kind != Kind::Followed || now < log.heard_at + QUIET);
            let known_until_ms = awaited.into_iter().chain(self.due.front()).map(|log| log.reached_ms).min();
            let is_full = self.merge.bytes() > WAITING_BYTES;
            self.is_stalled &= self.merge.bytes() > WAITING_BYTES / 2;
            let line = self.merge.pop(known_until_ms.filter(|_| !self.is_stalled).unwrap_or(i64::MAX));
            if let Some(event) = line.map(Event::Line).or_else(|| self.events.pop_front()) {
                return Some(event);
            }
            if self.open.is_empty() {
                return None;
            }
            let quiet_at = awaited.filter(|log| log.kind == Kind::Followed).map(|log| log.heard_at + QUIET);
            let deadline = quiet_at.or_else(|| is_full.then(|| now + STALL));
            let receiving = self.receive(if is_full && quiet_at.is_none() { 1 } else { usize::MAX });
            match deadline {
                Some(deadline) => self.is_stalled = timeout_at(deadline, receiving).await.is_err() && is_full,
                None => receiving.await,
            }
        }
    }

    fn insert(&mut self, log: Log<K>) {
        self.due.insert(self.due.partition_point(|other| other.reached_ms <= log.reached_ms), log);
    }

    fn open_due_logs(&mut self) {
        loop {
            let has_room = self.open.len() < OPENED_AHEAD && self.merge.bytes() < WAITING_BYTES / 16;
            let behind_ms = self.open.first().map_or(i64::MAX, |log| log.reached_ms);
            let Some(log) = self.due.pop_front_if(|log| has_room || log.reached_ms < behind_ms) else {
                return;
            };
            self.open.insert(self.open.partition_point(|other| other.reached_ms <= log.reached_ms), log);
        }
    }

    /// Receives one chunk from the first `count` logs, and prefers the log that is furthest behind.
    async fn receive(&mut self, count: usize) {
        let (at, received) = std::future::poll_fn(|context| {
            let mut logs = self.open.iter_mut().take(count).enumerate();
            let ready = logs.find_map(|(at, log)| match log.chunks.poll_next_unpin(context) {
                Poll::Ready(received) => Some((at, received)),
                Poll::Pending => None,
            });
            ready.map_or(Poll::Pending, Poll::Ready)
        })
        .await;
        let log = &mut self.open[at];
        let problem = match received {
            Some(Ok(chunk)) if !chunk.error.is_empty() => Problem::Ended(chunk.error),
            Some(Ok(chunk)) if time_ms(&chunk) <= self.until_ms.saturating_add(DISORDER_MS) => {
                let lines = log.lines(&chunk);
                return self.keep(lines);
            }
            Some(Err(failure)) => Problem::Failed(failure),
            Some(Ok(_)) | None => return self.close(at),
        };
        self.events.push_back(Event::Problem(log.key.clone(), problem));
    }

    fn close(&mut self, at: usize) {
        let mut log = self.open.remove(at);
        if log.kind == Kind::Beginning {
            self.events.push_back(Event::Reached(log.key, log.position));
        } else {
            self.keep(log.position.splitter.finish());
        }
    }

    fn keep(&mut self, lines: Vec<LogChunk>) {
        for line in lines.into_iter().filter(|line| time_ms(line) <= self.until_ms) {
            self.merge.push(line);
        }
    }
}

// === impl Log ===

impl<K> Log<K> {
    fn new(key: K, chunks: LogStream, kind: Kind, reached_ms: i64) -> Self {
        let position = Position::default();
        Self { key, chunks, kind, position, repeated: None, reached_ms, heard_at: Instant::now() }
    }

    /// Returns the lines that a chunk completes, unless an earlier stream has delivered it.
    fn lines(&mut self, chunk: &LogChunk) -> Vec<LogChunk> {
        let at = time_ms(chunk);
        self.heard_at = Instant::now();
        // A log without times cannot be merged, so nothing waits for it.
        self.reached_ms = if chunk.time.is_some() { self.reached_ms.max(at) } else { i64::MAX };
        match &mut self.repeated {
            Some((until, _)) if at < *until => return Vec::new(),
            Some((until, left)) if at == *until && *left > 0 => {
                *left -= 1;
                return Vec::new();
            }
            _ => {}
        }
        match &mut self.position.newest {
            Some((newest, count)) if at == *newest => *count = count.saturating_add(1),
            Some((newest, _)) if at < *newest => {}
            newest => *newest = Some((at, 1)),
        }
        self.position.splitter.split(chunk)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::stream;

    use super::super::merge::tests::chunk;
    use super::*;

    fn log(task: &str, chunks: &[(i64, &str)]) -> LogStream {
        stream::iter(Vec::from_iter(chunks.iter().map(|(at, text)| Ok(chunk(task, *at, text))))).boxed()
    }

    async fn drain(reader: &mut Reader<()>) -> (String, Position) {
        let (mut lines, mut position) = (Vec::new(), Position::default());
        while let Ok(Some(event)) = tokio::time::timeout(Duration::from_secs(60), reader.next()).await {
            match event {
                Event::Line(line) => lines.push(String::from_utf8(line.bytes).unwrap()),
                Event::Reached((), reached) => position = reached,
                Event::Problem(..) => lines.push("problem".to_owned()),
            }
        }
        (lines.join(" "), position)
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_log_keeps_its_place() {
        let mut reader = Reader::new(3_000);
        let late = stream::once(tokio::time::sleep(Duration::from_secs(30)));
        reader.add((), log("a", &[(1_000, "1\n"), (3_000, "3"), (9_000, "too late\n")]), 0);
        reader.add((), late.flat_map(|()| log("b", &[(2_000, "2\n"), (3_001, "too late\n")])).boxed(), 0);
        assert_eq!(drain(&mut reader).await.0, "1 2 3");
    }

    #[tokio::test(start_paused = true)]
    async fn following_neither_repeats_nor_skips_a_line() {
        let chunks = [(1, "a\n"), (2, "b\n"), (2, "c"), (2, "d\n"), (2, "e\n"), (3, "f\n")];
        let mut reader = Reader::new(i64::MAX);
        reader.add_beginning((), log("a", &chunks[..3]), 0);
        let (lines, position) = drain(&mut reader).await;
        assert_eq!(lines, "a b");
        reader.follow((), log("a", &chunks).chain(stream::pending()).boxed(), position);
        reader.follow((), stream::pending().boxed(), Position::default());
        assert_eq!(drain(&mut reader).await.0, "cd e f", "and a silent log holds nothing back");
    }

    #[tokio::test(start_paused = true)]
    async fn few_of_many_successive_logs_are_open_at_once() {
        let (mut reader, opened) = (Reader::new(i64::MAX), Arc::new(AtomicUsize::new(0)));
        for at in 0..1_000 {
            let opened = Arc::clone(&opened);
            let answer = stream::once(async move {
                assert!(opened.fetch_add(1, Ordering::Relaxed) <= OPENED_AHEAD);
                tokio::time::sleep(Duration::from_millis(10)).await;
                opened.fetch_sub(1, Ordering::Relaxed);
                Ok(chunk("a", at * 1_000, "x\n"))
            });
            reader.add((), answer.boxed(), at * 1_000);
        }
        assert_eq!(drain(&mut reader).await.0.matches('x').count(), 1_000);
    }
}
