//! Streams container logs to users. A controller requests a log on the session, and receives it on a separate stream.

use std::collections::HashMap;
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1 as wire;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::channels::Client;
use crate::engine::{ContainerRef, Handle};
use crate::limits;
use crate::runtime::{ListedContainer, LogOptions, LogRecord, Runtime, label};
use crate::task::{timestamp, unix_ms};

const NANOS_PER_MILLI: i64 = 1_000_000;

/// The log streams of one session, which are closed when the session ends.
pub(super) struct Logs {
    client: Client,
    engine: Handle,
    runtime: Arc<dyn Runtime>,
    scope: Shutdown,
    open: Arc<Mutex<HashMap<String, CancellationToken>>>,
}

/// A wrapper that gives the log chunk stream a concrete type. tonic requires a `'static` stream, and the compiler fails
/// to infer that for a boxed trait object.
struct Chunks(BoxStream<'static, wire::LogChunk>);

// === impl Logs ===

impl Logs {
    pub(super) fn new(client: Client, engine: Handle, runtime: Arc<dyn Runtime>, scope: Shutdown) -> Self {
        Self { client, engine, runtime, scope, open: Arc::default() }
    }

    pub(super) fn open(&self, request: wire::OpenLogs) {
        let token = self.scope.token().child_token();
        let is_refused = {
            let mut open = self.open.lock();
            let is_full = open.len() >= limits::LOG_STREAMS;
            if !is_full {
                open.insert(request.request_id.clone(), token.clone());
            }
            is_full
        };

        let open = self.open.clone();
        let engine = self.engine.clone();
        let runtime = self.runtime.clone();
        let mut client = self.client.clone();
        self.scope.spawn::<_, tonic::Status>("logs", OnError::Log, async move {
            let chunks = if is_refused {
                failure(
                    &request,
                    format!("more than {} log streams are open on this instance", limits::LOG_STREAMS),
                )
            } else {
                let located = match engine.locate(&request.task_id, &request.container).await {
                    located if located.is_empty() => locate_finished(&request, &*runtime).await,
                    located => located,
                };
                chunks(&request, located, &*runtime)
            };

            // A request stream cannot end with an error, so the first chunk is repeated to say that the log is not whole.
            let closed = token.clone();
            let break_off =
                stream::iter([first_chunk(&request)]).filter(move |_| ready(closed.is_cancelled()));
            let chunks = chunks.take_until(token.cancelled_owned()).chain(break_off);
            let chunks = Chunks(stream::iter([first_chunk(&request)]).chain(chunks).boxed());

            let result = client.push_logs(chunks).await;
            if !is_refused {
                open.lock().remove(&request.request_id);
            }
            result.map(drop)
        });
    }

    pub(super) fn close(&self, request_id: &str) {
        if let Some(token) = self.open.lock().remove(request_id) {
            token.cancel();
        }
    }
}

impl Drop for Logs {
    fn drop(&mut self) {
        self.scope.trigger();
    }
}

// === impl Chunks ===

impl Stream for Chunks {
    type Item = wire::LogChunk;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

/// Finds the containers of a finished task. The task engine no longer tracks them, but they stay in the container
/// runtime for a while so that their logs can be read.
async fn locate_finished(request: &wire::OpenLogs, runtime: &dyn Runtime) -> Vec<ContainerRef> {
    // If listing fails, return no containers: while the container runtime is unavailable, their logs cannot be read
    // anyway.
    let listed = runtime.list().await.unwrap_or_default();
    let label =
        |container: &ListedContainer, name: &str| container.labels.get(name).cloned().unwrap_or_default();
    listed
        .iter()
        .filter(|container| label(container, label::TASK) == request.task_id)
        .map(|container| ContainerRef {
            container: label(container, label::CONTAINER_NAME),
            runtime_id: container.runtime_id.clone(),
        })
        .filter(|located| request.container.is_empty() || request.container == located.container)
        .collect()
}

fn chunks(request: &wire::OpenLogs, located: Vec<ContainerRef>, runtime: &dyn Runtime) -> Chunks {
    if located.is_empty() {
        let container = format!("container {}", request.container);
        let reason = format!("task {} has no {} on this instance", request.task_id, container.trim_end());
        return failure(request, reason);
    }

    let options = LogOptions {
        follow: request.follow,
        tail: request.tail,
        since_ns: request.since.as_ref().map(|since| unix_ms(since).saturating_mul(NANOS_PER_MILLI)),
    };
    let streams = located.into_iter().map(|located| {
        let head = wire::LogChunk {
            request_id: request.request_id.clone(),
            task_id: request.task_id.clone(),
            container: located.container,
            ..Default::default()
        };
        let records = runtime.logs(&located.runtime_id, options.clone());
        records.flat_map(move |record| match record {
            Ok(record) => stream::iter(split_record(&head, &record)),
            Err(error) => stream::iter(vec![wire::LogChunk { error: error.to_string(), ..head.clone() }]),
        })
    });
    Chunks(stream::select_all(streams.map(StreamExt::boxed)).boxed())
}

fn split_record(head: &wire::LogChunk, record: &LogRecord) -> Vec<wire::LogChunk> {
    let source = if record.is_stderr { wire::LogSource::Stderr } else { wire::LogSource::Stdout };
    let chunk = |bytes: &[u8]| wire::LogChunk {
        source: source.into(),
        time: Some(timestamp(record.at_ns / NANOS_PER_MILLI)),
        bytes: bytes.to_vec(),
        ..head.clone()
    };
    record.bytes.chunks(limits::LOG_CHUNK_BYTES).map(chunk).collect()
}

/// Returns the first chunk of a log stream. It identifies the request, so that the controller can match the stream to
/// its request even if the log is empty.
fn first_chunk(request: &wire::OpenLogs) -> wire::LogChunk {
    wire::LogChunk {
        request_id: request.request_id.clone(),
        task_id: request.task_id.clone(),
        container: request.container.clone(),
        ..Default::default()
    }
}

fn failure(request: &wire::OpenLogs, error: String) -> Chunks {
    let chunk = wire::LogChunk { error, ..first_chunk(request) };
    Chunks(stream::iter([chunk]).boxed())
}
