//! The log of one task, as a stream that resumes after a lost connection.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_proto::admin::v1::ReadLogsRequest;
use berth_proto::agent::v1::{LogChunk, LogSource};
use futures::stream::{self, BoxStream, StreamExt as _};
use tonic::Streaming;

use crate::client::Client;
use crate::context::Session;
use crate::failure::{Failure, from_status, is_connection_loss};

/// The log chunks of one task, in order of arrival.
pub type LogStream = BoxStream<'static, Result<LogChunk, Failure>>;

/// The task and container whose log is read.
#[derive(Clone, Debug)]
pub struct Source {
    pub cluster: String,
    /// The task ID or ARN.
    pub task: String,
    /// The container name. Empty means all containers.
    pub container: String,
    pub follow: bool,
}

/// The position in a log at which to start reading.
#[derive(Clone, Copy, Debug, Default)]
pub struct Start {
    /// The number of most recent lines to read. `None` means all retained lines.
    pub tail: Option<u32>,
    pub since: Option<Duration>,
}

/// The maximum number of consecutive reconnects that deliver no new log chunk. After that, following the log fails.
const MAX_RECONNECTS: u32 = 5;
/// How far a resumed log reaches back before its newest chunk. It covers [`SLOW_OPENING_MS`] and the rounding of an age.
const OVERLAP_MS: i64 = 3_000;
/// A request names its start by an age, which is outdated if opening the log took longer than this.
const SLOW_OPENING_MS: i64 = 1_000;

struct Follower {
    client: Client,
    clock: Clock,
    source: Source,
    /// The service whose forgotten tasks are read instead of `source.task`, or empty.
    service: String,
    tail: Option<u32>,
    /// The time of the oldest line to read.
    since_ms: Option<i64>,
    began_ms: i64,
    chunks: Option<Streaming<LogChunk>>,
    /// The timestamp of the newest chunk of each container and output stream, to skip duplicates after a reconnect.
    newest: BTreeMap<(String, i32), (i64, i32)>,
    /// The value of `newest` at the last reconnect. Chunks up to these timestamps have already been delivered.
    resumed: BTreeMap<(String, i32), (i64, i32)>,
    reconnects: u32,
    ended: bool,
}

/// Opens the log of a task. The stream ends when the log does.
pub fn open(client: &Client, clock: &Clock, source: Source, start: Start) -> LogStream {
    open_any(client, clock, source, String::new(), start)
}

/// Opens what the log archive has of a service's tasks that can no longer be described. An empty `container` means all.
pub fn open_forgotten(
    session: &Session,
    clock: &Clock,
    service: &str,
    container: &str,
    start: Start,
) -> LogStream {
    let (cluster, container) = (session.cluster.clone(), container.to_owned());
    let source = Source { cluster, task: String::new(), container, follow: false };
    open_any(&session.client, clock, source, service.to_owned(), start)
}

fn open_any(client: &Client, clock: &Clock, source: Source, service: String, start: Start) -> LogStream {
    let follower = Follower::new(client, clock, source, service, start);
    stream::unfold(follower, |mut follower| async move { follower.next().await.map(|item| (item, follower)) })
        .boxed()
}

// === impl Follower ===

impl Follower {
    fn new(client: &Client, clock: &Clock, source: Source, service: String, start: Start) -> Self {
        let began_ms = clock.unix_ms();
        let ago = |age: Duration| began_ms.saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
        Self {
            client: client.clone(),
            clock: clock.clone(),
            source,
            service,
            tail: start.tail,
            since_ms: start.since.map(ago),
            began_ms,
            chunks: None,
            newest: BTreeMap::new(),
            resumed: BTreeMap::new(),
            reconnects: 0,
            ended: false,
        }
    }

    async fn next(&mut self) -> Option<Result<LogChunk, Failure>> {
        while !self.ended {
            if self.chunks.is_none() {
                match self.open().await {
                    Ok(chunks) => self.chunks = Some(chunks),
                    Err(failure) => return self.end_with(failure),
                }
            }
            let chunks = self.chunks.as_mut()?;
            match chunks.message().await {
                Ok(Some(chunk)) if self.is_new(&chunk) => {
                    self.reconnects = 0;
                    return Some(Ok(chunk));
                }
                Ok(Some(_)) => {}
                Ok(None) => self.ended = true,
                Err(status)
                    if self.source.follow
                        && self.reconnects < MAX_RECONNECTS
                        && is_connection_loss(&status) =>
                {
                    self.resume()
                }
                Err(status) => return self.end_with(from_status(&status)),
            }
        }
        None
    }

    async fn open(&mut self) -> Result<Streaming<LogChunk>, Failure> {
        let asked_ms = self.clock.unix_ms();
        let chunks = self.client.open(self.request()).await?;
        if self.since_ms.is_none() || self.clock.unix_ms() - asked_ms <= SLOW_OPENING_MS {
            return Ok(chunks);
        }
        drop(chunks);
        self.client.open(self.request()).await
    }

    fn end_with(&mut self, failure: Failure) -> Option<Result<LogChunk, Failure>> {
        self.ended = true;
        Some(Err(failure))
    }

    fn request(&self) -> ReadLogsRequest {
        let age_seconds =
            self.since_ms.map(|since_ms| self.clock.unix_ms().saturating_sub(since_ms).max(0) / 1_000);
        ReadLogsRequest {
            cluster: self.source.cluster.clone(),
            task: self.source.task.clone(),
            container: self.source.container.clone(),
            service: self.service.clone(),
            follow: self.source.follow,
            tail: self.tail,
            since_seconds: age_seconds.map(|age| u32::try_from(age).unwrap_or(u32::MAX)),
        }
    }

    /// Prepares to reconnect after a lost connection. Reading restarts shortly before the newest chunk, and duplicates are
    /// skipped.
    fn resume(&mut self) {
        self.reconnects += 1;
        self.chunks = None;
        self.resumed.clone_from(&self.newest);
        let newest = self.newest.values().max();
        let reached_ms = newest.map(|(seconds, _)| seconds.saturating_mul(1_000).saturating_sub(OVERLAP_MS));
        // Asking for the last lines again would skip those that were written in between.
        if let Some(since_ms) = reached_ms.or_else(|| self.tail.map(|_| self.began_ms)) {
            (self.tail, self.since_ms) = (None, Some(since_ms));
        }
    }

    fn is_new(&mut self, chunk: &LogChunk) -> bool {
        let Some(time) = &chunk.time else {
            return true;
        };
        let key = (chunk.container.clone(), chunk.source);
        let at = (time.seconds, time.nanos);
        // A resumed log may come from the archive instead of the host, and the archive does not tell the streams apart.
        let is_same_log = |(container, source): &(String, i32)| {
            let is_merged = [*source, chunk.source].contains(&LogSource::Unspecified.into());
            *container == chunk.container && (is_merged || *source == chunk.source)
        };
        if self.resumed.iter().any(|(key, shown)| is_same_log(key) && at <= *shown) {
            return false;
        }
        self.newest.insert(key, at);
        true
    }
}

#[cfg(test)]
mod tests {
    use berth_process::clock::Clock;

    use super::*;
    use crate::profile::Connection;

    fn follower(now_unix_ms: i64) -> Follower {
        let (clock, _hand) = Clock::manual(now_unix_ms);
        let connection = Connection {
            endpoints: vec!["127.0.0.1:1".to_owned()],
            ca_pem: None,
            access_key: None,
            session_token: None,
            cluster: "default".to_owned(),
            region: None,
        };
        let source = Source {
            cluster: "default".to_owned(),
            task: "t".to_owned(),
            container: String::new(),
            follow: true,
        };
        let start = Start { tail: Some(10), since: None };
        Follower::new(&Client::new(&connection, &clock), &clock, source, String::new(), start)
    }

    fn chunk(container: &str, seconds: i64) -> LogChunk {
        let time = Some(prost_types::Timestamp { seconds, nanos: 0 });
        LogChunk { container: container.to_owned(), time, ..LogChunk::default() }
    }

    #[tokio::test]
    async fn a_resumed_log_continues_without_duplicates() {
        let mut follower = follower(110_000);
        assert!(follower.is_new(&chunk("app", 100)) && follower.is_new(&chunk("sidecar", 103)));
        follower.resume();
        let request = follower.request();
        assert_eq!((request.tail, request.since_seconds), (None, Some(10)));
        assert!(!follower.is_new(&chunk("app", 100)));
        assert!(follower.is_new(&chunk("app", 102)), "each container has a place of its own");
        assert!(!follower.is_new(&chunk("sidecar", 103)));
        assert!(follower.is_new(&chunk("sidecar", 103 + 1)));
        assert!(!follower.is_new(&LogChunk { source: LogSource::Stderr.into(), ..chunk("app", 100) }));
    }
}
