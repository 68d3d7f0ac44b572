//! Sends an exec stream's output to the client: data chunks with backpressure, then a final message with the exit code
//! or error.

use berth_proto::agent::v1 as wire;
use tokio::sync::mpsc;

use super::{Broken, Ended};

/// The sending half of an exec stream.
pub(super) struct Outlet {
    request_id: String,
    sender: mpsc::Sender<wire::ConduitOutput>,
}

// === impl Outlet ===

impl Outlet {
    pub(super) fn new(request_id: String, sender: mpsc::Sender<wire::ConduitOutput>) -> Self {
        Self { request_id, sender }
    }

    /// Sends the first message, which tells the controller the request id of this stream.
    pub(super) fn announce(&self) {
        // The channel cannot be full, because this is the first message.
        let _ = self.sender.try_send(self.message());
    }

    /// Sends a chunk of output, waiting while the channel is full.
    pub(super) async fn bytes(&self, source: wire::LogSource, bytes: Vec<u8>) -> Result<(), Broken> {
        self.send(wire::ConduitOutput { source: source.into(), bytes, ..self.message() }).await
    }

    /// Signals to the client that the container has finished sending.
    pub(super) async fn end(&self) -> Result<(), Broken> {
        self.send(wire::ConduitOutput { end: true, ..self.message() }).await
    }

    /// Sends the final message, with the exit code or the error.
    pub(super) async fn finish(self, ended: Ended) {
        let last = match ended {
            Ok(code) => wire::ConduitOutput { exit_code: Some(code), ..self.message() },
            Err(Broken::Failed(error)) => wire::ConduitOutput { error, ..self.message() },
            Err(Broken::Abandoned) => return,
        };
        // The client may have disconnected.
        let _ = self.send(last).await;
    }

    async fn send(&self, output: wire::ConduitOutput) -> Result<(), Broken> {
        self.sender.send(output).await.map_err(|_| Broken::Abandoned)
    }

    fn message(&self) -> wire::ConduitOutput {
        wire::ConduitOutput { request_id: self.request_id.clone(), ..wire::ConduitOutput::default() }
    }
}
