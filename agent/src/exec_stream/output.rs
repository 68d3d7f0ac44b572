//! Sends an exec stream's output to the client: data chunks with backpressure, then a final message with the exit code
//! or error.

use berth_proto::agent::v1 as wire;
use tokio::sync::mpsc;

use super::{StreamError, StreamResult};

/// The sending half of an exec stream.
pub(super) struct OutputSender {
    request_id: String,
    sender: mpsc::Sender<wire::ConduitOutput>,
}

// === impl OutputSender ===

impl OutputSender {
    pub(super) fn new(request_id: String, sender: mpsc::Sender<wire::ConduitOutput>) -> Self {
        Self { request_id, sender }
    }

    /// Sends the first message, which tells the controller the request id of this stream.
    pub(super) fn send_request_id(&self) {
        // The channel cannot be full, because this is the first message.
        let _ = self.sender.try_send(self.message());
    }

    /// Sends a chunk of output, waiting while the channel is full.
    pub(super) async fn send_bytes(
        &self,
        source: wire::LogSource,
        bytes: Vec<u8>,
    ) -> Result<(), StreamError> {
        self.send(wire::ConduitOutput { source: source.into(), bytes, ..self.message() }).await
    }

    /// Signals to the client that the container has finished sending.
    pub(super) async fn send_eof(&self) -> Result<(), StreamError> {
        self.send(wire::ConduitOutput { end: true, ..self.message() }).await
    }

    /// Sends the final message, with the exit code or the error.
    pub(super) async fn finish(self, stream_result: StreamResult) {
        let last = match stream_result {
            Ok(code) => wire::ConduitOutput { exit_code: Some(code), ..self.message() },
            Err(StreamError::Failed(error)) => wire::ConduitOutput { error, ..self.message() },
            Err(StreamError::Disconnected) => return,
        };
        // Ignore a failed send, because the client may have disconnected.
        let _ = self.send(last).await;
    }

    async fn send(&self, output: wire::ConduitOutput) -> Result<(), StreamError> {
        self.sender.send(output).await.map_err(|_| StreamError::Disconnected)
    }

    fn message(&self) -> wire::ConduitOutput {
        wire::ConduitOutput { request_id: self.request_id.clone(), ..wire::ConduitOutput::default() }
    }
}
