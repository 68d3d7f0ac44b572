//! Sends one volume request to an agent, with a stream of bytes in each direction.

use std::sync::Arc;
use std::time::Duration;

use berth_proto::agent::v1 as agent;
use berth_proto::agent::v1::conduit_input::Input;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::volume_access::Action;
use berth_types::core::id::InstanceId;
use berth_types::volume::Volume;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::api::handlers::Shared;
use crate::limits::EXEC_CHUNKS_IN_FLIGHT;

/// How long an agent or a client may send nothing during a volume transfer. A busy agent sends a heartbeat every few
/// seconds.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of bytes of an agent's error output that are stored.
const ERROR_BYTES: usize = 1_000;

/// A stream of byte chunks, which a `Failure` ends early.
pub(crate) type Bytes = BoxStream<'static, Result<Vec<u8>, Failure>>;

/// Why a step of a volume operation failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// A transient failure: a retry may succeed.
    #[error("{0}")]
    Temporary(String),
    #[error("{0}")]
    Permanent(String),
}

/// Runs `action` on a host's copy of a volume with `input`, and returns the output stream. Dropping that stream cancels
/// the action.
pub(crate) fn open(
    shared: &Arc<Shared>,
    host: InstanceId,
    volume: &Volume,
    action: Action,
    input: Bytes,
) -> Bytes {
    open_request(shared, host, request(volume, action), input)
}

pub(crate) fn open_request(
    shared: &Arc<Shared>,
    host: InstanceId,
    request: agent::VolumeAccess,
    input: Bytes,
) -> Bytes {
    let subject =
        format!("Volume {} on container instance {host}", request.volume.as_ref().map_or("", |it| &it.name));
    let target = Some(agent::ConduitTarget { target: Some(Target::Volume(request)) });
    open_stream(shared, host, agent::OpenConduit { target, ..Default::default() }, (subject, TIMEOUT), input)
}

/// Opens any exec stream. Errors begin with `subject`. The agent may be silent for as long as `patience`.
pub(crate) fn open_stream(
    shared: &Arc<Shared>,
    host: InstanceId,
    request: agent::OpenConduit,
    (subject, patience): (String, Duration),
    input: Bytes,
) -> Bytes {
    let request =
        agent::OpenConduit { request_id: format!("{:032x}", shared.parts.entropy.u128()), ..request };
    let exec_streams = Arc::clone(&shared.parts.exec_streams);
    let output = async_stream::try_stream! {
        let temporary = |why: &str| Failure::Temporary(format!("{subject}: {why}"));
        let (sender, receiver) = mpsc::channel(EXEC_CHUNKS_IN_FLIGHT);
        let opened = timeout(TIMEOUT, exec_streams.open(host, request, receiver)).await;
        let outputs = opened.ok().and_then(Result::ok).ok_or_else(|| temporary("the agent is not connected"))?;
        let outputs = outputs.chain(stream::iter([Err(tonic::Status::unavailable("the connection was closed"))]));
        let outputs = outputs.map(|output| output.map_err(|status| temporary(status.message())));
        let mut outputs = std::pin::pin!(stream::select(outputs, stream::once(forward_input(input, sender)).map(Err)));
        let mut errors = Vec::new();
        loop {
            let output = timeout(patience, outputs.next()).await.ok().flatten();
            let output = output.ok_or_else(|| temporary("the agent is not responding"))??;
            if !output.error.is_empty() {
                Err(temporary(&output.error))?;
            }
            match output.exit_code {
                Some(0) => break,
                Some(code) => {
                    let why = String::from_utf8_lossy(&errors).trim().replace('\n', "; ");
                    Err(Failure::Permanent(format!("{subject}: {why} (exit code {code})")))?;
                }
                None if output.bytes.is_empty() => {}
                None if output.source() != agent::LogSource::Stderr => yield output.bytes,
                None => {
                    errors.extend(output.bytes.trim_ascii_start());
                    errors.truncate(ERROR_BYTES);
                }
            }
        }
    };
    output.boxed()
}

/// Forwards `input` to the agent, and returns only if the input fails. It holds the sender after the input ends,
/// because dropping it would signal to the agent that the request was abandoned.
async fn forward_input(mut input: Bytes, sender: mpsc::Sender<agent::ConduitInput>) -> Failure {
    loop {
        let next = match input.next().await {
            Some(Ok(bytes)) => Input::Bytes(bytes),
            Some(Err(failure)) => return failure,
            None => Input::End(true),
        };
        let is_last = matches!(next, Input::End(_));
        if sender.send(agent::ConduitInput { input: Some(next) }).await.is_err() || is_last {
            return std::future::pending().await;
        }
    }
}

pub(crate) fn request(volume: &Volume, action: Action) -> agent::VolumeAccess {
    agent::VolumeAccess { volume: Some(message(volume)), action: action.into(), ..Default::default() }
}

pub(crate) fn message(volume: &Volume) -> agent::PersistentVolume {
    agent::PersistentVolume {
        cluster: volume.cluster.to_string(),
        name: volume.name.clone(),
        source: Some(volume.source.to_message()),
        epoch: volume.active_operation().map_or(volume.epoch, |operation| operation.epoch),
        must_exist: volume.has_data,
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::Permanent(error.to_string())
    }
}
