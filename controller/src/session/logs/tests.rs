//! Tests of log streams between a reader and a fake agent.

use std::time::Duration;

use futures::stream;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::*;
use crate::session::registry::Entry;

const TIMEOUT: Duration = Duration::from_secs(5);

/// A fake agent's session, with the messages that the controller sends on it.
struct Agent {
    logs: Logs,
    instance: InstanceId,
    end: CancellationToken,
    sent: mpsc::Receiver<pb::ControllerMessage>,
}

impl Agent {
    fn connected() -> Self {
        let registry = Registry::default();
        let instance: InstanceId = "0123456789abcdef0123456789abcdef".parse().unwrap();
        let end = CancellationToken::new();
        let (outbound, sent) = mpsc::channel(8);
        let entry = Entry {
            silent_peers: Vec::new(),
            end: end.clone(),
            manifest_changed: Arc::new(Notify::new()),
            outbound,
        };
        registry.insert(instance, entry);
        Self { logs: Logs::new(registry, Entropy::seeded(1)), instance, end, sent }
    }

    /// Opens a log stream. Returns the stream and the request id that the agent receives.
    fn open_stream(&mut self) -> (LogStream, String) {
        let stream = self.logs.open(self.instance, pb::OpenLogs::default()).unwrap();
        let message = self.sent.try_recv().unwrap().message;
        let Some(pb::controller_message::Message::OpenLogs(open)) = message else { panic!("{message:?}") };
        (stream, open.request_id)
    }

    async fn push(&self, chunks: Vec<pb::LogChunk>) {
        self.logs.receive(stream::iter(chunks.into_iter().map(Ok))).await.unwrap();
    }
}

fn chunk(request_id: &str, text: &str) -> pb::LogChunk {
    pb::LogChunk { request_id: request_id.to_owned(), bytes: text.into(), ..pb::LogChunk::default() }
}

async fn next(stream: &mut LogStream) -> Option<Result<pb::LogChunk, SessionEnded>> {
    timeout(TIMEOUT, stream.next()).await.expect("a chunk or the end of the log arrives before the timeout")
}

#[tokio::test]
async fn the_end_of_an_empty_log_reaches_its_reader() {
    let mut agent = Agent::connected();
    let (mut stream, id) = agent.open_stream();
    agent.push(vec![chunk(&id, "")]).await;
    assert_eq!(next(&mut stream).await, None);
}

#[tokio::test]
async fn chunks_are_forwarded_in_order_without_the_empty_first_chunk() {
    let mut agent = Agent::connected();
    let (mut stream, id) = agent.open_stream();
    agent.push(vec![chunk(&id, ""), chunk(&id, "one"), chunk(&id, "two")]).await;
    assert_eq!(next(&mut stream).await, Some(Ok(chunk(&id, "one"))));
    assert_eq!(next(&mut stream).await, Some(Ok(chunk(&id, "two"))));
    assert_eq!(next(&mut stream).await, None);
}

#[tokio::test]
async fn a_reader_gets_an_error_when_the_agent_disconnects() {
    let mut agent = Agent::connected();
    let (mut stream, _id) = agent.open_stream();
    agent.end.cancel();
    assert_eq!(next(&mut stream).await, Some(Err(SessionEnded)));
    assert_eq!(next(&mut stream).await, None);
}

#[tokio::test]
async fn a_log_that_is_cut_short_ends_with_an_error() {
    for is_orderly in [true, false] {
        let mut agent = Agent::connected();
        let (mut stream, id) = agent.open_stream();
        let last = if is_orderly { Ok(chunk(&id, "")) } else { Err(Status::unknown("connection reset")) };
        drop(agent.logs.receive(stream::iter([Ok(chunk(&id, "")), Ok(chunk(&id, "one")), last])).await);
        assert_eq!(next(&mut stream).await, Some(Ok(chunk(&id, "one"))));
        assert_eq!(next(&mut stream).await, Some(Err(SessionEnded)));
    }
}
