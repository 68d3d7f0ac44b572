//! The interface for running commands in a container and copying files to and from it.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use tokio::io::AsyncWrite;

use super::Error;
use super::observer::{Caller, Observer, Profile};

/// A command to run in a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExecOptions {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Whether to allocate a terminal for the command.
    pub tty: bool,
    /// The initial size of the terminal.
    pub size: Option<TerminalSize>,
    /// The user, instead of the container's.
    pub user: Option<String>,
    /// The working directory, instead of the container's.
    pub working_directory: Option<String>,
    /// Additional variables, as `NAME=VALUE`.
    pub environment: Vec<String>,
    /// Whether to connect to the container's main process instead of starting `command`.
    pub attach: bool,
    pub caller: Caller,
}

/// The size of a terminal, in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TerminalSize {
    pub columns: u16,
    pub rows: u16,
}

/// A command's output, as chunks of (whether it is from stderr, bytes).
pub type Output = BoxStream<'static, Result<(bool, Bytes), Error>>;

/// A command's standard input.
pub type Input = Pin<Box<dyn AsyncWrite + Send>>;

/// A tar archive, as a stream of bytes.
pub type Archive = BoxStream<'static, Result<Bytes, std::io::Error>>;

/// The kind of file at a path in a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Directory,
    /// Any file that is not a directory.
    Other,
    /// The path does not exist.
    Missing,
}

/// The id and streams of a running command.
pub struct AttachedExec {
    /// The container runtime's id for the command.
    pub id: String,
    /// The command's output. The stream ends when the command exits.
    pub output: Output,
    /// The command's standard input. Shut it down to send EOF.
    pub input: Input,
}

/// Runs commands in containers and copies their files.
#[async_trait]
pub trait ContainerAccess: Send + Sync {
    /// Returns the place for the runtime's observer, or `None` if containers do not run on this machine.
    fn observer_slot(&self) -> Option<&OnceLock<Arc<dyn Observer>>> {
        None
    }
    /// Returns the profile of a task's container, or `None` if it is gone or cannot be observed.
    async fn profile(&self, _runtime_id: &str) -> Result<Option<Profile>, Error> {
        Ok(None)
    }
    /// Starts a command in a container.
    async fn exec(&self, runtime_id: &str, options: &ExecOptions) -> Result<AttachedExec, Error>;
    /// Resizes a command's terminal.
    async fn exec_resize(&self, id: &str, size: TerminalSize) -> Result<(), Error>;
    /// Returns a command's exit code, or `None` while it is running.
    async fn exec_exit_code(&self, id: &str) -> Result<Option<i32>, Error>;
    /// Sends SIGHUP to a command, and kills it if it keeps running. Does nothing if the command has exited.
    async fn exec_terminate(&self, runtime_id: &str, id: &str) -> Result<(), Error>;
    /// Returns the PID of a container's main process, if it runs on this machine and the PID is valid in the agent's
    /// namespace.
    async fn main_pid(&self, runtime_id: &str) -> Result<Option<u32>, Error>;
    /// Reads a file or directory of a container as a tar archive.
    async fn read_files(&self, runtime_id: &str, path: &str) -> Result<Archive, Error>;
    /// Reads the image of a container, in the format of `docker save`.
    async fn export_image(&self, runtime_id: &str) -> Result<Archive, Error>;
    /// Returns the kind of file at a path in a container.
    async fn stat_file(&self, runtime_id: &str, path: &str) -> Result<FileKind, Error>;
    /// Unpacks an archive into a directory of a container.
    async fn write_files(&self, runtime_id: &str, path: &str, archive: Archive) -> Result<(), Error>;
}
