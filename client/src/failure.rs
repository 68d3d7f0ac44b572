//! The errors of the library and the CLI: a message, a hint and an exit code.
//!
//! Every error becomes a [`Failure`]; the CLI prints it and exits with its code. The codes are a public interface:
//! scripts branch on them, and `--help` documents them.

use std::fmt;

mod status;

pub use status::{from_status, is_connection_loss, to_status};
pub(crate) use status::{is_throttled, was_not_sent};

/// The exit status of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Success,
    /// The cluster understood the request and rejected it.
    Rejected,
    /// A flag, file or profile is invalid, so no request was sent.
    Usage,
    /// No controller could be reached, or authentication failed.
    Unreachable,
    /// A wait timed out.
    TimedOut,
    /// The deployment, task or cluster that the command was waiting for has failed.
    WaitFailed,
    /// The exit code of the container or command, for `berth run` and `berth exec`.
    Container(u8),
}

/// The exit codes, as `--help` shows them.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  the cluster rejected the request
  2  usage error: invalid flag, file or profile
  3  no controller is reachable, or authentication failed
  4  timed out while waiting
  5  the awaited deployment, task or cluster failed
  `berth run` exits with the exit code of the container.";

/// The error of a call or a command.
#[derive(Debug)]
pub struct Failure {
    pub exit: Exit,
    pub message: String,
    /// A suggestion for how the user can fix the problem.
    pub hint: Option<String>,
    /// Whether to exit without printing the error, because standard output is closed.
    pub silent: bool,
}

/// Rejects a command that makes this machine a host, or inspects it as one, on other systems than Linux.
pub fn require_linux(command: &str) -> Result<(), Failure> {
    if cfg!(target_os = "linux") {
        return Ok(());
    }
    Err(Failure::usage(format!("`berth {command}` needs Linux"))
        .hint("run it in a Linux VM, or set up Linux hosts from here with `berth install`"))
}

// === impl Exit ===

impl Exit {
    /// Reads the code that the controllers give for a failure.
    pub(crate) fn of_failure(code: i32) -> Self {
        let known = [Self::Rejected, Self::Usage, Self::Unreachable, Self::TimedOut];
        known.into_iter().find(|it| i32::from(it.code()) == code).unwrap_or(Self::WaitFailed)
    }

    /// Returns the process exit code.
    pub fn code(self) -> u8 {
        match self {
            Exit::Success => 0,
            Exit::Rejected => 1,
            Exit::Usage => 2,
            Exit::Unreachable => 3,
            Exit::TimedOut => 4,
            Exit::WaitFailed => 5,
            Exit::Container(code) => code,
        }
    }
}

// === impl Failure ===

impl Failure {
    fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), hint: None, silent: false }
    }

    pub fn rejected(message: impl Into<String>) -> Self {
        Self::new(Exit::Rejected, message)
    }

    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    pub fn unreachable(message: impl Into<String>) -> Self {
        Self::new(Exit::Unreachable, message)
    }

    pub fn timed_out(message: impl Into<String>) -> Self {
        Self::new(Exit::TimedOut, message)
    }

    pub fn wait_failed(message: impl Into<String>) -> Self {
        Self::new(Exit::WaitFailed, message)
    }

    /// Returns the silent failure for a closed standard output, as in `berth ps | head -1`. It exits with 0.
    pub fn closed_pipe() -> Self {
        Self { silent: true, ..Self::new(Exit::Success, "standard output is closed") }
    }

    /// Whether the cluster responded with this AWS exception.
    pub fn is(&self, exception: &str) -> bool {
        self.message == exception || self.message.ends_with(&format!("({exception})"))
    }

    /// Returns the name of the AWS exception with which the cluster responded, for a `match`.
    pub fn exception(&self) -> Option<&str> {
        let name = match self.message.strip_suffix(')') {
            Some(rest) => rest.rsplit_once(" (")?.1,
            None => &self.message,
        };
        let is_name = name.starts_with(char::is_uppercase)
            && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '.');
        is_name.then_some(name)
    }

    /// Whether the controllers lack the operation.
    #[doc(hidden)]
    pub fn is_unknown_operation(&self) -> bool {
        self.is("UnknownOperationException") || self.is_bare_unimplemented()
    }

    /// A controller that lacks a whole gRPC service responds with a status code and no exception. A `Failure` has that code
    /// only in the text that [`from_status`] writes for it.
    fn is_bare_unimplemented(&self) -> bool {
        self.message.ends_with("Unimplemented")
    }

    /// Sets the hint that is printed below the error message.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

/// Converts an I/O error or similar to a usage failure, with the operation as context.
pub trait OrUsage<T> {
    /// Maps an error to a usage failure whose message is the result of `doing`, followed by the error and its causes.
    fn or_usage(self, doing: impl FnOnce() -> String) -> Result<T, Failure>;
}

impl<T, E: std::error::Error> OrUsage<T> for Result<T, E> {
    fn or_usage(self, doing: impl FnOnce() -> String) -> Result<T, Failure> {
        self.map_err(|error| {
            let mut message = format!("{}: {error}", doing());
            let mut source = error.source();
            while let Some(cause) = source {
                message.push_str(&format!(": {cause}"));
                source = cause.source();
            }
            Failure::usage(message)
        })
    }
}
