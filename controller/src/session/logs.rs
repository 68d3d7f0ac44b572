//! Log streams from agents. When a client requests a task's output, the controller notifies the task's agent, which
//! pushes the output to this controller.
//!
//! Each request has a random id. The client holds the receiving end. When it is dropped, the controller sends
//! `CloseLogs` to the agent and discards any further chunks.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_process::entropy::Entropy;
use berth_proto::agent::v1 as pb;
use berth_types::core::id::InstanceId;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::registry::Registry;
use crate::limits::{LOG_CHUNKS_IN_FLIGHT, LOG_STREAMS};

/// Why a log stream could not be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error("the instance's agent is not connected to this controller")]
    AgentNotConnected,
    #[error("the limit of {LOG_STREAMS} open log streams is reached")]
    TooMany,
}

/// The open log streams from the agents that are connected to this controller. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Logs {
    registry: Registry,
    entropy: Entropy,
    waiting: Arc<Mutex<BTreeMap<String, mpsc::Sender<Received>>>>,
}

type Received = Result<pb::LogChunk, SessionEnded>;

/// The error when the agent's session ends before its log stream does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the instance's agent disconnected from this controller")]
pub struct SessionEnded;

/// The receiving end of a log stream.
#[derive(Debug)]
pub struct LogStream {
    chunks: mpsc::Receiver<Received>,
    /// Cancelled when the agent's session ends, after which no more chunks are expected.
    session_end: CancellationToken,
    is_finished: bool,
    request_id: String,
    instance: InstanceId,
    logs: Logs,
}

// === impl Logs ===

impl Logs {
    pub(super) fn new(registry: Registry, entropy: Entropy) -> Self {
        Self { registry, entropy, waiting: Arc::default() }
    }

    /// Requests a task's output from an instance's agent. Assigns the request's id.
    pub fn open(&self, instance: InstanceId, request: pb::OpenLogs) -> Result<LogStream, OpenError> {
        let entry = self.registry.get(instance).ok_or(OpenError::AgentNotConnected)?;
        let request_id = format!("{:032x}", self.entropy.u128());
        let (sender, chunks) = mpsc::channel(LOG_CHUNKS_IN_FLIGHT);
        {
            let mut waiting = self.waiting.lock();
            if waiting.len() >= LOG_STREAMS {
                return Err(OpenError::TooMany);
            }
            waiting.insert(request_id.clone(), sender);
        }

        let stream = LogStream {
            chunks,
            session_end: entry.end,
            is_finished: false,
            request_id: request_id.clone(),
            instance,
            logs: self.clone(),
        };

        let open = pb::OpenLogs { request_id, ..request };
        let message =
            pb::ControllerMessage { message: Some(pb::controller_message::Message::OpenLogs(open)) };
        // If the session's queue is full, the session is about to be closed. The caller retries.
        entry.outbound.try_send(message).map_err(|_| OpenError::AgentNotConnected)?;
        Ok(stream)
    }

    /// Forwards the chunks that an agent pushes to the client that requested them, until either side ends.
    pub(super) async fn receive(
        &self,
        mut chunks: impl Stream<Item = Result<pb::LogChunk, Status>> + Unpin,
    ) -> Result<(), Status> {
        let Some(first) = chunks.next().await.transpose()? else { return Ok(()) };
        let request_id = first.request_id.clone();
        let Some(receiver) = self.waiting.lock().get(&request_id).cloned() else { return Ok(()) };

        let is_whole = forward_chunks(first, &mut chunks, &receiver).await;
        // A client that saw a normal end would take the log for complete, instead of opening it again.
        if !matches!(is_whole, Ok(true)) {
            drop(receiver.send(Err(SessionEnded)).await);
        }
        self.finish(&request_id);
        is_whole.map(drop)
    }

    /// Closes a request's channel, which ends its log stream.
    fn finish(&self, request_id: &str) {
        self.waiting.lock().remove(request_id);
    }
}

/// Returns whether the log was whole. An agent that has to break off sends the empty chunk that announced the log again.
async fn forward_chunks(
    first: pb::LogChunk,
    chunks: &mut (impl Stream<Item = Result<pb::LogChunk, Status>> + Unpin),
    receiver: &mpsc::Sender<Received>,
) -> Result<bool, Status> {
    let is_empty = |chunk: &pb::LogChunk| chunk.bytes.is_empty() && chunk.error.is_empty();
    let mut next = if is_empty(&first) { chunks.next().await.transpose()? } else { Some(first) };
    while let Some(chunk) = next {
        if is_empty(&chunk) || receiver.send(Ok(chunk)).await.is_err() {
            return Ok(false);
        }
        next = chunks.next().await.transpose()?;
    }
    Ok(true)
}

// === impl LogStream ===

impl LogStream {
    /// Returns the next chunk, or `None` at the end of the log.
    ///
    /// # Errors
    /// Returns [`SessionEnded`] once if the agent's session ends before the log does.
    pub async fn next(&mut self) -> Option<Result<pb::LogChunk, SessionEnded>> {
        if self.is_finished {
            return None;
        }
        let next = tokio::select! {
            biased;
            // Cancel-safe: a chunk that was not received stays in the channel.
            chunk = self.chunks.recv() => chunk,
            // Cancel-safe: the token stays cancelled.
            () = self.session_end.cancelled() => Some(Err(SessionEnded)),
        };
        self.is_finished = !matches!(next, Some(Ok(_)));
        next
    }
}

impl Drop for LogStream {
    fn drop(&mut self) {
        self.logs.finish(&self.request_id);
        if let Some(entry) = self.logs.registry.get(self.instance) {
            let close = pb::CloseLogs { request_id: self.request_id.clone() };
            let message =
                pb::ControllerMessage { message: Some(pb::controller_message::Message::CloseLogs(close)) };
            // If `CloseLogs` is lost, the agent's push still ends, because its chunks have no receiver.
            drop(entry.outbound.try_send(message));
        }
    }
}

#[cfg(test)]
mod tests;
