//! Exec streams to agents. When a client requests one, the controller notifies the task's agent, which calls back with
//! a separate bidirectional stream.
//!
//! An exec stream has an unguessable id. The client holds the output, and dropping it ends the agent's call. Once the
//! agent has called back, the stream lives as long as that call, and does not depend on the agent's session.

use std::collections::BTreeMap;
use std::sync::Arc;

use berth_process::token::proof::ProvenId;
use berth_proto::agent::v1 as pb;
use berth_raft::sessions::Outputs;
use berth_types::core::id::InstanceId;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::registry::Registry;
use crate::limits::{EXEC_CHUNKS_IN_FLIGHT, EXEC_OPEN_TIMEOUT, EXEC_STREAMS};
use crate::relay::exec_stream::{error_output, is_last};

/// Why an exec stream could not be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error("the instance's agent is not connected to this controller")]
    AgentNotConnected,
    #[error("the limit of {EXEC_STREAMS} open exec streams is reached")]
    TooMany,
    #[error("an exec stream with this id is already open")]
    DuplicateId,
}

/// The open exec streams to the agents that are connected to this controller. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ExecStreams {
    registry: Registry,
    open: Arc<Mutex<BTreeMap<String, OpenStream>>>,
}

/// An exec stream that a client has requested and still holds.
#[derive(Debug)]
struct OpenStream {
    /// The channel ends that are held for the agent's side of the exec stream. `None` once the agent has connected and
    /// taken them.
    agent_channels: Option<AgentChannels>,
    instance: InstanceId,
    end: CancellationToken,
}

#[derive(Debug)]
struct AgentChannels {
    input: mpsc::Receiver<pb::ConduitInput>,
    output: mpsc::Sender<pb::ConduitOutput>,
}

/// A guard that removes an exec stream from [`ExecStreams`] when the client drops its output.
struct RemoveOnDrop {
    request_id: String,
    streams: ExecStreams,
}

/// The client's end of an exec stream: its output, and the signals that end it.
struct OutputReader {
    output: mpsc::Receiver<pb::ConduitOutput>,
    end: CancellationToken,
    session_end: CancellationToken,
    is_attached: bool,
    is_finished: bool,
    _remove_on_drop: RemoveOnDrop,
}

// === impl ExecStreams ===

impl ExecStreams {
    pub(super) fn new(registry: Registry) -> Self {
        Self { registry, open: Arc::default() }
    }

    /// Returns whether the instance's agent is connected to this controller.
    pub fn is_agent_connected(&self, instance: InstanceId) -> bool {
        self.registry.get(instance).is_some()
    }

    /// Requests an exec stream from an instance's agent, and returns the stream's output.
    pub fn open(
        &self,
        instance: InstanceId,
        request: pb::OpenConduit,
        input: mpsc::Receiver<pb::ConduitInput>,
    ) -> Result<Outputs, OpenError> {
        let entry = self.registry.get(instance).ok_or(OpenError::AgentNotConnected)?;
        let (sender, output) = mpsc::channel(EXEC_CHUNKS_IN_FLIGHT);
        let end = CancellationToken::new();
        let request_id = request.request_id.clone();
        {
            let mut open = self.open.lock();
            if open.contains_key(&request_id) {
                return Err(OpenError::DuplicateId);
            }
            if open.len() >= EXEC_STREAMS {
                return Err(OpenError::TooMany);
            }
            let agent_channels = Some(AgentChannels { input, output: sender });
            open.insert(request_id.clone(), OpenStream { agent_channels, instance, end: end.clone() });
        }
        let remove_on_drop = RemoveOnDrop { request_id, streams: self.clone() };

        let message = pb::controller_message::Message::OpenConduit(request);
        // If the session's queue is full, the session is about to be closed. The caller retries.
        let sent = entry.outbound.try_send(pb::ControllerMessage { message: Some(message) });
        sent.map_err(|_| OpenError::AgentNotConnected)?;

        let session_end = entry.end;
        let reader = OutputReader {
            output,
            end,
            session_end,
            is_attached: false,
            is_finished: false,
            _remove_on_drop: remove_on_drop,
        };
        let outputs =
            stream::unfold(reader, |mut reader| async { reader.next().await.map(|next| (next, reader)) });
        Ok(outputs.boxed())
    }

    /// Ends the exec stream with this id. If the id is that of a Session Manager session, ends all its streams, which
    /// are named `ID-NUMBER`. Returns whether any stream existed.
    pub fn end(&self, request_id: &str) -> bool {
        let open = self.open.lock();
        let is_of_session = |id: &str| {
            let number = id.strip_prefix(request_id).and_then(|rest| rest.strip_prefix('-'));
            number.is_some_and(|number| number.parse::<u32>().is_ok())
        };

        let mut has_found = false;
        for (id, stream) in open.iter() {
            if id == request_id || is_of_session(id) {
                stream.end.cancel();
                has_found = true;
            }
        }
        has_found
    }

    /// Ends all exec streams to an instance.
    pub(super) fn end_of_instance(&self, instance: InstanceId) {
        for stream in self.open.lock().values().filter(|stream| stream.instance == instance) {
            stream.end.cancel();
        }
    }

    /// Attaches an agent's callback to its exec stream. Returns the input for the agent, and a future that forwards the
    /// agent's output until either side ends.
    pub(super) async fn attach(
        &self,
        proven_id: ProvenId,
        mut outputs: Streaming<pb::ConduitOutput>,
    ) -> Result<(mpsc::Receiver<pb::ConduitInput>, impl Future<Output = ()> + use<>), Status> {
        let first = outputs.message().await?;
        let first = first
            .ok_or_else(|| Status::invalid_argument("the first message must identify the exec stream"))?;

        let is_own = |open: &&mut OpenStream| proven_id.check(&open.instance.to_string()).is_ok();
        let waiting = self
            .open
            .lock()
            .get_mut(&first.request_id)
            .filter(is_own)
            .and_then(|open| open.agent_channels.take());
        let Some(AgentChannels { input, output }) = waiting else {
            return Err(Status::not_found("the client of this exec stream has disconnected"));
        };

        let pass_on = async move {
            let mut next = Some(first);
            while let Some(chunk) = next {
                if output.send(chunk).await.is_err() {
                    return;
                }
                next = tokio::select! {
                    // Cancel-safe: a partly read message stays in the stream's buffer.
                    message = outputs.message() => message.ok().flatten(),
                    // Cancel-safe: the channel stays closed.
                    () = output.closed() => return,
                };
            }
        };
        Ok((input, pass_on))
    }
}

// === impl OutputReader ===

impl OutputReader {
    /// Returns the next output of the exec stream. The first call waits for the agent's callback, and fails if it does
    /// not come within `EXEC_OPEN_TIMEOUT`.
    async fn next(&mut self) -> Option<Result<pb::ConduitOutput, Status>> {
        if self.is_finished {
            return None;
        }
        if !self.is_attached {
            let called = tokio::select! {
                // Cancel-safe: output that was not received stays in the channel.
                first = self.output.recv() => Ok(first),
                // Cancel-safe: the token stays cancelled.
                () = self.session_end.cancelled() => Err("lost its session with this controller"),
                // Not cancel-safe, which is fine: this `select!` runs only once.
                () = tokio::time::sleep(EXEC_OPEN_TIMEOUT) => Err("did not open the stream in time"),
            };
            self.is_attached = true;
            if let Err(reason) = called {
                self.is_finished = true;
                return Some(Err(Status::unavailable(format!("The task's agent {reason}."))));
            }
        }

        let next = tokio::select! {
            biased;
            // Cancel-safe: the token stays cancelled.
            () = self.end.cancelled() => Some(error_output("The session was terminated.")),
            // Cancel-safe: output that was not received stays in the channel.
            next = self.output.recv() => next,
        };
        let next = next.ok_or_else(|| Status::unavailable("The connection to the task's agent was lost."));
        self.is_finished = is_last(&next);
        Some(next)
    }
}

// === impl RemoveOnDrop ===

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        self.streams.open.lock().remove(&self.request_id);
    }
}
