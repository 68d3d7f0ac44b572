//! Exec streams, through which users run commands in a container, copy files and forward ports.
//!
//! A controller requests a stream over the agent's session. The agent calls it back on a dedicated connection, so that
//! a client that does not read blocks no other traffic. Work starts only after the controller accepts that call, so
//! nothing runs for a client that has given up. A request runs at most once, even if several controllers send it, and
//! ends when its client disconnects.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;

use berth_process::shutdown::{OnError, Shutdown};
use berth_process::token::Signer;
use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::agents_client::AgentsClient;
use berth_proto::agent::v1::conduit_target::Target;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::channels::{Channels, Client};
use crate::engine::Handle;
use crate::limits;
use crate::runtime::Runtime;
use crate::runtime::observer::Caller;

mod command;
mod files;
mod image_check;
mod output;
mod port_forward;
mod volume;

use output::OutputSender;
pub use volume::Volumes;

/// The exec streams of one instance. Cheap to clone.
#[derive(Clone)]
pub struct ExecStreams {
    engine: Handle,
    runtime: Arc<dyn Runtime>,
    channels: Arc<Channels>,
    signer: Signer,
    scope: Shutdown,
    volumes: Arc<Volumes>,
    requests: Arc<Mutex<Requests>>,
}

#[derive(Default)]
struct Requests {
    open: usize,
    /// The ids of recent requests, oldest first, for rejecting duplicates.
    seen: VecDeque<String>,
}

/// A permit for one open exec stream, released on drop.
struct Slot(Arc<Mutex<Requests>>);

/// The reason why an exec stream ended abnormally.
#[derive(Debug, PartialEq, Eq)]
enum StreamError {
    /// The client disconnected.
    Disconnected,
    /// The request failed with this message, which is sent to the client.
    Failed(String),
}

/// The result of an exec stream: the command's exit code, or normally 0 for a request that runs no command.
type StreamResult = Result<i32, StreamError>;

/// The stream of messages from the client.
type Inputs = tonic::Streaming<wire::ConduitInput>;

// === impl ExecStreams ===

impl ExecStreams {
    /// Creates the exec stream service, which connects to controllers through `channels` and signs its calls with
    /// `signer`.
    #[must_use]
    pub fn new(
        engine: Handle,
        runtime: Arc<dyn Runtime>,
        (channels, signer): (Arc<Channels>, Signer),
        volumes: Volumes,
        scope: Shutdown,
    ) -> Self {
        Self {
            engine,
            runtime,
            channels,
            signer,
            scope,
            volumes: Arc::new(volumes),
            requests: Arc::default(),
        }
    }

    /// Opens, in the background, the exec stream that `controller` requested.
    pub(crate) fn open(&self, controller: &str, request: wire::OpenConduit) {
        let slot = Slot::take(&self.requests, &request.request_id);
        let client = AgentsClient::with_interceptor(self.channels.dedicated(controller), self.signer.clone());
        let (this, token) = (self.clone(), self.scope.token().clone());
        self.scope.spawn("conduit", OnError::Log, async move {
            let call = this.call(client, request, slot);
            // The client has probably disconnected, so log this only at debug level.
            if let Some(Err(status)) = token.run_until_cancelled(call).await {
                tracing::debug!(error = %status, "cannot open an exec stream");
            }
            Ok::<(), Infallible>(())
        });
    }

    async fn call(
        &self,
        mut client: Client,
        request: wire::OpenConduit,
        slot: Result<Slot, String>,
    ) -> Result<(), tonic::Status> {
        let (sender, receiver) = mpsc::channel(limits::EXEC_STREAM_CHUNKS);
        let outlet = OutputSender::new(request.request_id.clone(), sender);
        outlet.send_request_id();
        let mut inputs = client.push_conduit(ReceiverStream::new(receiver)).await?.into_inner();
        let ended = match &slot {
            Ok(_) => self.dispatch(&request, &mut inputs, &outlet).await,
            Err(reason) => Err(StreamError::Failed(reason.clone())),
        };
        outlet.finish(ended).await;
        // Wait for the controller to close the stream after it has read the final message. Closing first could lose
        // that message.
        let gone = async { while let Ok(Some(_)) = inputs.message().await {} };
        let _ = tokio::time::timeout(limits::EXEC_STREAM_CLOSE_TIMEOUT, gone).await;
        Ok(())
    }

    async fn dispatch(
        &self,
        request: &wire::OpenConduit,
        inputs: &mut Inputs,
        output_sender: &OutputSender,
    ) -> StreamResult {
        let target = request.target.as_ref().and_then(|target| target.target.as_ref());
        if let Some(Target::Volume(access)) = target {
            return Box::pin(self.volumes.serve(access, inputs, output_sender)).await;
        }
        if let Some(Target::ImageCheck(check)) = target {
            return image_check::run(check, &*self.runtime, output_sender).await;
        }
        if let Some(Target::LoginCheck(check)) = target {
            return image_check::run_login(check, &*self.runtime, output_sender).await;
        }
        let located = self.engine.locate(&request.task_id, &request.container).await;
        let Some(container) = located.first() else {
            let (task, container) = (&request.task_id, &request.container);
            return Err(StreamError::Failed(format!(
                "Task {task} has no container {container} on its instance."
            )));
        };
        let (runtime, id) = (&*self.runtime, container.runtime_id.as_str());
        let caller = Caller { principal: request.principal.clone(), session_id: request.request_id.clone() };
        match target {
            Some(Target::Command(wanted)) => {
                let wanted = wire::ExtendedCommand { command: Some(wanted.clone()), ..Default::default() };
                command::run_extended(&wanted, caller, runtime, id, inputs, output_sender).await
            }
            Some(Target::ExtendedCommand(wanted)) => {
                command::run_extended(wanted, caller, runtime, id, inputs, output_sender).await
            }
            Some(Target::ReadFiles(wanted)) => {
                let archive = runtime.read_files(id, &wanted.path).await?;
                files::send(archive, &wanted.path, inputs, output_sender).await
            }
            Some(Target::ExportImage(_)) => {
                files::send(runtime.export_image(id).await?, "the image", inputs, output_sender).await
            }
            Some(Target::WriteFiles(wanted)) => files::write(&wanted.path, runtime, id, inputs).await,
            Some(Target::StatFile(wanted)) => files::stat(&wanted.path, runtime, id).await,
            Some(Target::Dial(wanted)) => port_forward::run(wanted, runtime, id, inputs, output_sender).await,
            Some(Target::Volume(_) | Target::ImageCheck(_) | Target::LoginCheck(_)) | None => {
                Err(StreamError::Failed("The instance's agent is too old for this request.".to_owned()))
            }
        }
    }
}

// === impl Slot ===

impl Slot {
    fn take(requests: &Arc<Mutex<Requests>>, request_id: &str) -> Result<Self, String> {
        let mut known = requests.lock();
        if known.seen.iter().any(|seen| seen == request_id) {
            return Err("The request is a duplicate and was not run again.".to_owned());
        }
        if known.open >= limits::EXEC_STREAMS {
            return Err(format!(
                "The instance has reached its limit of {} open exec streams.",
                limits::EXEC_STREAMS
            ));
        }
        known.open += 1;
        known.seen.push_back(request_id.to_owned());
        if known.seen.len() > limits::RECENT_EXEC_STREAM_IDS {
            known.seen.pop_front();
        }
        drop(known);
        Ok(Self(Arc::clone(requests)))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.lock().open -= 1;
    }
}

// === impl StreamError ===

impl From<crate::runtime::Error> for StreamError {
    fn from(error: crate::runtime::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_requests_and_requests_over_the_limit_are_rejected() {
        let requests = Arc::<Mutex<Requests>>::default();
        let first = Slot::take(&requests, "0");
        assert!(first.is_ok());
        assert!(Slot::take(&requests, "0").is_err());
        let others: Vec<_> =
            (1..limits::EXEC_STREAMS).map(|number| Slot::take(&requests, &number.to_string())).collect();
        assert!(others.iter().all(Result::is_ok));
        assert!(Slot::take(&requests, "one more").is_err());
        drop(first);
        assert!(Slot::take(&requests, "0").is_err(), "though it is over");
        assert!(Slot::take(&requests, "one more").is_ok());
    }
}
