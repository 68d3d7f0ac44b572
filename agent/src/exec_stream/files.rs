//! Copies files out of and into a container, as tar archives that the agent relays without parsing them.

use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::conduit_input::Input;
use bytes::Bytes;
use futures::StreamExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::output::OutputSender;
use super::{Inputs, StreamError, StreamResult};
use crate::limits;
use crate::runtime::Runtime;
use crate::runtime::access::{Archive, FileKind};

/// Sends a tar archive to the client. `subject` names its content in an error.
pub(super) async fn send(
    mut archive: Archive,
    subject: &str,
    inputs: &mut Inputs,
    output_sender: &OutputSender,
) -> StreamResult {
    let sent = async {
        while let Some(bytes) = archive.next().await {
            let bytes = bytes.map_err(|error| StreamError::Failed(format!("Reading {subject}: {error}.")))?;
            output_sender.send_bytes(wire::LogSource::Stdout, bytes.to_vec()).await?;
        }
        Ok(0)
    };
    let gone = async { while let Ok(Some(_)) = inputs.message().await {} };
    tokio::select! {
        // Not cancel-safe, which is fine: neither future is resumed afterwards.
        sent = sent => sent,
        () = gone => Err(StreamError::Disconnected),
    }
}

/// Returns the file type of `path` as an exit code: 0 for a directory, 1 for any other file, and 2 if it does not
/// exist.
pub(super) async fn stat(path: &str, runtime: &dyn Runtime, runtime_id: &str) -> StreamResult {
    Ok(match runtime.stat_file(runtime_id, path).await? {
        FileKind::Directory => 0,
        FileKind::Other => 1,
        FileKind::Missing => 2,
    })
}

/// Unpacks the tar archive that the client sends into the directory `path` of the container.
pub(super) async fn write(
    path: &str,
    runtime: &dyn Runtime,
    runtime_id: &str,
    inputs: &mut Inputs,
) -> StreamResult {
    let (sender, archive) = mpsc::channel::<Result<Bytes, std::io::Error>>(limits::EXEC_STREAM_CHUNKS);
    let written = runtime.write_files(runtime_id, path, ReceiverStream::new(archive).boxed());
    let fed = async {
        let sender = sender;
        loop {
            match inputs.message().await.ok().flatten().map(|message| message.input) {
                // Sending fails if the runtime has stopped reading the archive. Ignore that here, because the `written`
                // future returns the cause.
                Some(Some(Input::Bytes(bytes))) => drop(sender.send(Ok(bytes.into())).await),
                Some(Some(Input::End(_))) => break,
                Some(Some(Input::Size(_)) | None) => {}
                None => {
                    // Send an error, so that a truncated archive is not mistaken for a complete one.
                    let broken = std::io::Error::from(std::io::ErrorKind::BrokenPipe);
                    let _ = sender.send(Err(broken)).await;
                    return Err(StreamError::Disconnected);
                }
            }
        }
        Ok(())
    };
    let mut written = std::pin::pin!(written);
    tokio::select! {
        biased;
        // Cancel-safe: `written` is polled by reference, and awaited again below.
        written = &mut written => return Ok(written.map(|()| 0)?),
        // Not cancel-safe, which is fine: `fed` is not resumed afterwards.
        fed = fed => fed?,
    }
    Ok(written.await.map(|()| 0)?)
}
