//! The log of one task, as a stream that resumes after a lost connection.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_proto::admin::v1::ReadLogsRequest;
use berth_proto::agent::v1::LogChunk;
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

struct Follower {
    client: Client,
    clock: Clock,
    source: Source,
    /// The service whose forgotten tasks are read instead of `source.task`, or empty.
    service: String,
    start: Start,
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
    let follower = Follower {
        client: client.clone(),
        clock: clock.clone(),
        source,
        service,
        start,
        chunks: None,
        newest: BTreeMap::new(),
        resumed: BTreeMap::new(),
        reconnects: 0,
        ended: false,
    };
    stream::unfold(follower, |mut follower| async move { follower.next().await.map(|item| (item, follower)) })
        .boxed()
}

// === impl Follower ===

impl Follower {
    async fn next(&mut self) -> Option<Result<LogChunk, Failure>> {
        while !self.ended {
            if self.chunks.is_none() {
                match self.client.open(self.request()).await {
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

    fn end_with(&mut self, failure: Failure) -> Option<Result<LogChunk, Failure>> {
        self.ended = true;
        Some(Err(failure))
    }

    fn request(&self) -> ReadLogsRequest {
        ReadLogsRequest {
            cluster: self.source.cluster.clone(),
            task: self.source.task.clone(),
            container: self.source.container.clone(),
            service: self.service.clone(),
            follow: self.source.follow,
            tail: self.start.tail,
            since_seconds: self.start.since.map(|since| u32::try_from(since.as_secs()).unwrap_or(u32::MAX)),
        }
    }

    /// Prepares to reconnect after a lost connection. Reading restarts two seconds before the newest chunk, and
    /// duplicates are skipped.
    fn resume(&mut self) {
        self.reconnects += 1;
        self.chunks = None;
        self.resumed.clone_from(&self.newest);
        if let Some((seconds, _)) = self.newest.values().max() {
            let ago_ms = self.clock.unix_ms().saturating_sub(seconds.saturating_mul(1_000)).max(0);
            let since =
                Duration::from_millis(u64::try_from(ago_ms).unwrap_or_default()) + Duration::from_secs(2);
            self.start = Start { tail: None, since: Some(since) };
        }
    }

    fn is_new(&mut self, chunk: &LogChunk) -> bool {
        let Some(time) = &chunk.time else {
            return true;
        };
        let key = (chunk.container.clone(), chunk.source);
        let at = (time.seconds, time.nanos);
        if self.resumed.get(&key).is_some_and(|shown| at <= *shown) {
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
        Follower {
            client: Client::new(&connection, &clock),
            clock,
            source,
            service: String::new(),
            start: Start { tail: Some(10), since: None },
            chunks: None,
            newest: BTreeMap::new(),
            resumed: BTreeMap::new(),
            reconnects: 0,
            ended: false,
        }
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
        assert_eq!((request.tail, request.since_seconds), (None, Some(9)));
        assert!(!follower.is_new(&chunk("app", 100)));
        assert!(follower.is_new(&chunk("app", 102)), "each container has a place of its own");
        assert!(!follower.is_new(&chunk("sidecar", 103)));
        assert!(follower.is_new(&chunk("sidecar", 103 + 1)));
    }
}
