//! Runs a child process with a timeout and bounded output.
//!
//! The child gets its own process group, which is killed on a timeout or when the future is dropped. Once the child has
//! exited, this module does not kill or wait for the processes that it left running. They may belong to a machine that
//! the child started.

use std::collections::VecDeque;
use std::os::fd::AsFd;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use crate::contract::Error;
use crate::limits::{STDERR_BYTES, STDOUT_BYTES};

/// The exit status and captured output of a child process.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) status: ExitStatus,
    /// The last [`STDOUT_BYTES`] bytes of standard output.
    pub(crate) stdout: Vec<u8>,
    /// Whether the start of `stdout` was discarded.
    pub(crate) is_truncated: bool,
    /// The last [`STDERR_BYTES`] bytes of standard error, with surrounding whitespace trimmed.
    pub(crate) stderr: String,
}

/// Runs `command` with `input` on its standard input. Any exit status is `Ok`; errors have the code `Unknown`.
pub(crate) async fn run(command: &mut Command, input: &[u8], timeout: Duration) -> Result<Output, Error> {
    let program = name(command);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
    let mut child =
        command.spawn().map_err(|error| Error::unknown(format!("cannot run {program}: {error}")))?;
    let mut group = ProcessGroupGuard(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));
    let (Some(mut stdin), Some(stdout), Some(stderr)) =
        (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(Error::unknown(format!("cannot open the pipes of {program}")));
    };
    let (mut stdout, mut stderr) = (Tail::new(stdout, STDOUT_BYTES), Tail::new(stderr, STDERR_BYTES));
    let pipes = async {
        // Ignore write errors: the child need not read its input.
        let write = async move { drop(stdin.write_all(input).await) };
        tokio::join!(write, stdout.follow(), stderr.follow());
        std::future::pending().await
    };
    let exit = tokio::select! {
        // `wait` is cancel safe.
        exit = tokio::time::timeout(timeout, child.wait()) => exit,
        // This branch never completes. Cancelling it loses nothing, because the bytes read so far are in the `Tail`
        // buffers.
        never = pipes => never,
    };
    let (stderr, _) = stderr.finish();
    let stderr = String::from_utf8_lossy(&stderr).trim().to_owned();
    let status = match exit {
        Ok(Ok(status)) => status,
        Ok(Err(error)) => return Err(Error::unknown(format!("cannot wait for {program}: {error}"))),
        Err(_) => {
            return Err(Error::unknown(format!("{program} timed out after {timeout:?}{}", detail(&stderr))));
        }
    };
    group.0 = None;
    let (stdout, is_truncated) = stdout.finish();
    Ok(Output { status, stdout, is_truncated, stderr })
}

/// Like [`run`], but returns the complete standard output if the process exits with 0, and an error otherwise.
pub(crate) async fn run_checked(
    command: &mut Command,
    input: &[u8],
    timeout: Duration,
) -> Result<String, Error> {
    let output = run(command, input, timeout).await?;
    if !output.status.success() {
        return Err(output.failure(&name(command)));
    }
    if output.is_truncated {
        return Err(Error::unknown(format!("{} printed more than {STDOUT_BYTES} bytes", name(command))));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

// === impl Output ===

impl Output {
    /// Builds an `Unknown` error from the exit status and the end of standard error.
    pub(crate) fn failure(&self, what: &str) -> Error {
        Error::unknown(format!("{what} failed ({}){}", self.status, detail(&self.stderr)))
    }
}

/// Formats the end of `stderr` as a suffix for an error message, starting with a colon. Returns an empty string if
/// `stderr` is empty.
pub(crate) fn detail(stderr: &str) -> String {
    let end = &stderr[stderr.ceil_char_boundary(stderr.len().saturating_sub(600))..];
    if end.is_empty() { String::new() } else { format!(": {end}") }
}

fn name(command: &Command) -> String {
    command.as_std().get_program().to_string_lossy().into_owned()
}

/// Kills a process group when dropped. This is safe only until the group's leader is reaped, because after that another
/// group may reuse the id.
struct ProcessGroupGuard(Option<Pid>);

impl Drop for ProcessGroupGuard {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Reads a pipe and retains only its last bytes.
struct Tail<R> {
    pipe: R,
    bytes: VecDeque<u8>,
    limit: usize,
    is_truncated: bool,
}

impl<R: AsyncRead + AsFd + Unpin> Tail<R> {
    fn new(pipe: R, limit: usize) -> Self {
        Self { pipe, bytes: VecDeque::new(), limit, is_truncated: false }
    }

    async fn follow(&mut self) {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = self.pipe.read(&mut buffer).await {
            self.push(&buffer[..count]);
        }
    }

    /// Reads the bytes remaining in the pipe, and returns the retained output and whether it was truncated. Does not
    /// wait for EOF, because a background process may hold the pipe open.
    fn finish(mut self) -> (Vec<u8>, bool) {
        // One read is enough: the pipe is non-blocking, and on Linux it holds at most 1 MiB.
        let mut buffer = vec![0; 1 << 20];
        if let Ok(count) = rustix::io::read(&self.pipe, &mut buffer[..]) {
            self.push(&buffer[..count]);
        }
        (self.bytes.into(), self.is_truncated)
    }

    fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes);
        let excess = self.bytes.len().saturating_sub(self.limit);
        self.is_truncated |= excess > 0;
        self.bytes.drain(..excess);
    }
}

#[cfg(test)]
mod tests;
