//! Runs a command in a container, with its input and output on an exec stream.

use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_process::entropy::Entropy;
use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::conduit_input::Input;
use futures::StreamExt as _;
use tokio::io::AsyncWriteExt as _;

use super::output::OutputSender;
use super::{Inputs, StreamError, StreamResult};
use crate::runtime::Runtime;
use crate::runtime::access::{self, AttachedExec, ExecOptions, TerminalSize};
use crate::runtime::observer::Caller;

/// Runs a command of Berth's own until it exits. If the client disconnects first, the command is terminated.
pub(super) async fn run(
    wanted: &wire::Command,
    runtime: &dyn Runtime,
    runtime_id: &str,
    inputs: &mut Inputs,
    output_sender: &OutputSender,
) -> StreamResult {
    let wanted = wire::ExtendedCommand { command: Some(wanted.clone()), ..Default::default() };
    run_extended(&wanted, Caller::default(), runtime, runtime_id, inputs, output_sender).await
}

/// Like [`run`], for a caller and with further settings.
pub(super) async fn run_extended(
    wanted: &wire::ExtendedCommand,
    caller: Caller,
    runtime: &dyn Runtime,
    runtime_id: &str,
    inputs: &mut Inputs,
    output_sender: &OutputSender,
) -> StreamResult {
    let command = wanted.command.clone().unwrap_or_default();
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let options = ExecOptions {
        command: command.arguments,
        tty: command.tty,
        size: command.size.as_ref().map(size),
        user: given(&wanted.user),
        working_directory: given(&wanted.working_directory),
        environment: wanted.environment.iter().map(|(name, value)| format!("{name}={value}")).collect(),
        attach: wanted.attach,
        caller,
    };
    let started = runtime.exec(runtime_id, &options).await?;
    attend(started, &options, runtime, runtime_id, inputs, output_sender).await
}

/// Connects a command that was started with `options` to the client, until either ends.
pub(super) async fn attend(
    AttachedExec { id, output, input }: AttachedExec,
    options: &ExecOptions,
    runtime: &dyn Runtime,
    runtime_id: &str,
    inputs: &mut Inputs,
    output_sender: &OutputSender,
) -> StreamResult {
    let ended = async {
        forward_output(output, output_sender).await?;
        exit_code(runtime, &id).await
    };
    let ended = tokio::select! {
        // Not cancel-safe, which is fine: neither future is resumed afterwards.
        ended = ended => ended,
        () = forward_input(inputs, input, &id, runtime) => Err(StreamError::Disconnected),
    };
    if ended.is_err()
        && !options.attach
        && let Err(error) = runtime.exec_terminate(runtime_id, &id).await
    {
        tracing::info!(
            container = runtime_id,
            error = %error,
            "a command is still running after its client disconnected"
        );
    }
    ended
}

/// Forwards the command's stdout and stderr to the client until they are closed.
async fn forward_output(mut output: access::Output, output_sender: &OutputSender) -> Result<(), StreamError> {
    while let Some(record) = output.next().await {
        let (is_stderr, bytes) = record?;
        let source = if is_stderr { wire::LogSource::Stderr } else { wire::LogSource::Stdout };
        output_sender.send_bytes(source, bytes.to_vec()).await?;
    }
    Ok(())
}

/// Polls until the command has exited, and returns its exit code. A command can close its output and keep running.
pub(super) async fn exit_code(runtime: &dyn Runtime, id: &str) -> StreamResult {
    let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1), Entropy::system());
    loop {
        if let Some(code) = runtime.exec_exit_code(id).await? {
            return Ok(code);
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Forwards the client's input and terminal resizes to the command, until the client disconnects.
async fn forward_input(inputs: &mut Inputs, input: access::Input, id: &str, runtime: &dyn Runtime) {
    let mut input = Some(input);
    while let Ok(Some(message)) = inputs.message().await {
        match message.input {
            Some(Input::Bytes(bytes)) => {
                let Some(open) = &mut input else { continue };
                let written = async {
                    open.write_all(&bytes).await?;
                    open.flush().await
                };
                // If the command has closed its stdin, discard further input.
                if written.await.is_err() {
                    input = None;
                }
            }
            Some(Input::End(_)) => {
                if let Some(mut open) = input.take() {
                    // Closing stdin can fail if the command has already exited, which is harmless.
                    let _ = open.shutdown().await;
                }
            }
            Some(Input::Size(wanted)) => {
                if let Err(error) = runtime.exec_resize(id, size(&wanted)).await {
                    tracing::debug!(error = %error, "cannot resize a terminal");
                }
            }
            None => {}
        }
    }
}

fn size(size: &wire::TerminalSize) -> TerminalSize {
    let bounded = |cells: u32| u16::try_from(cells).unwrap_or(u16::MAX);
    TerminalSize { columns: bounded(size.columns), rows: bounded(size.rows) }
}
