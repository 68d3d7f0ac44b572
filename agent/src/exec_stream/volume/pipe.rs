//! Carries the data of a backup or a restore between the volume tool and the agent through a named pipe.
//!
//! Docker copies the streams of a command through two more processes in small pieces, which costs more CPU time than
//! encrypting it. The pipe is in the toolbox's `/dev`, so it needs no disk space and disappears with the container.
//! If the agent cannot reach the container's files, for example because it is not root, the tool uses its standard streams.

use berth_proto::agent::v1 as wire;
use rustix::fs::{CWD, Mode, mkfifoat};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::{OpenOptions, Receiver};

use super::failed;
use crate::exec_stream::output::OutputSender;
use crate::exec_stream::{Inputs, StreamResult, command};
use crate::runtime::access::ExecOptions;
use crate::runtime::{Error, Runtime};
use crate::volume::tool::{INPUT_PIPE, OUTPUT_PIPE};

/// The capacity of the pipe, and the most that one message carries.
const CHUNK_BYTES: usize = 256 << 10;

/// Runs the `back-up` action.
pub(super) async fn back_up(
    wanted: &wire::Command,
    runtime: &dyn Runtime,
    runtime_id: &str,
    inputs: &mut Inputs,
    output_sender: &OutputSender,
) -> StreamResult {
    let ended = command::run(wanted, runtime, runtime_id, inputs, output_sender);
    let Some(path) = create(runtime, runtime_id, OUTPUT_PIPE).await? else { return ended.await };
    // A pipe that is also open for writing does not report its end before the tool has opened it.
    let pipe = OpenOptions::new().read_write(true).open_receiver(path).map_err(failed)?;
    // The default capacity works too, only more slowly.
    let _ = rustix::pipe::fcntl_setpipe_size(&pipe, CHUNK_BYTES);
    tokio::select! {
        // The tool waits for the response to its last request, so the pipe is empty when it succeeds.
        ended = ended => ended,
        // The caller removes the container, which ends the tool.
        failure = forward(pipe, output_sender) => failure,
    }
}

/// Runs the action `restore` or `restore-new`.
pub(super) async fn restore(
    wanted: &wire::Command,
    runtime: &dyn Runtime,
    runtime_id: &str,
    inputs: &mut Inputs,
    output_sender: &OutputSender,
) -> StreamResult {
    let options = ExecOptions { command: wanted.arguments.clone(), ..ExecOptions::default() };
    let path = create(runtime, runtime_id, INPUT_PIPE).await?;
    // A pipe that is also open for reading accepts data before the tool has opened it.
    let pipe = path.map(|path| OpenOptions::new().read_write(true).open_sender(path));
    let pipe = pipe.transpose().map_err(failed)?;
    let mut started = runtime.exec(runtime_id, &options).await?;
    // The unused standard input stays open, because it shares its connection with the output.
    let _standard_input = pipe.map(|pipe| {
        let _ = rustix::pipe::fcntl_setpipe_size(&pipe, CHUNK_BYTES);
        std::mem::replace(&mut started.input, Box::pin(pipe))
    });
    command::attend(started, &options, runtime, runtime_id, inputs, output_sender).await
}

/// Creates the pipe `name` in a container, and returns its path on the host.
async fn create(runtime: &dyn Runtime, runtime_id: &str, name: &str) -> Result<Option<String>, Error> {
    let path = runtime.main_pid(runtime_id).await?.map(|pid| format!("/proc/{pid}/root{name}"));
    Ok(path.filter(|path| mkfifoat(CWD, path, Mode::RUSR | Mode::WUSR).is_ok()))
}

/// Returns only on an error.
async fn forward(mut pipe: Receiver, output_sender: &OutputSender) -> StreamResult {
    loop {
        let mut bytes = Vec::with_capacity(CHUNK_BYTES);
        pipe.read_buf(&mut bytes).await.map_err(failed)?;
        output_sender.send_bytes(wire::LogSource::Stdout, bytes).await?;
    }
}
