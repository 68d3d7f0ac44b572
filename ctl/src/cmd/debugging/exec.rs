//! `berth exec`: runs a command in a container of a task.

use std::convert::Infallible;
use std::io::IsTerminal as _;

use berth_proto::agent::v1::conduit_input::Input;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::{Command, ExtendedCommand, LogSource, TerminalSize};
use berth_proto::ecs::v1::KeyValuePair;
use clap::Args;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::context::{Context, Session};
use crate::exec_stream::{CHUNK_BYTES, ContainerArgs, InputSender, OutputReceiver};
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::syntax;

/// By shell convention, a process that is killed by a signal exits with this value plus the signal number.
const SIGNAL_EXIT_BASE: u8 = 128;

/// Run a command in a container of a task
#[derive(Debug, Args)]
#[command(after_help = "\
Exits with the command's exit code. Piped input is always forwarded. In a terminal, the command is interactive; after `--`, only with -it.

Examples:
  berth exec web sh
  berth exec 3f2a91c0b7e4 -c app -- cat /etc/hosts
  tar c . | berth exec 3f2a91c0b7e4 -- tar x -C /srv")]
pub(crate) struct Exec {
    /// A service, or a task ID, ID prefix or ARN
    task: String,
    #[command(flatten)]
    of: ContainerArgs,
    #[command(flatten)]
    settings: Settings,
    /// Forward terminal input
    #[arg(short, long)]
    interactive: bool,
    /// Allocate a pseudo-terminal
    #[arg(short, long)]
    tty: bool,
    /// The command and its arguments
    #[arg(trailing_var_arg = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// The user, working directory and variables of a command
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Settings {
    /// Run as this user [default: the container's]
    #[arg(short, long, value_name = "USER[:GROUP]")]
    pub(crate) user: Option<String>,
    /// The working directory [default: the container's]
    #[arg(short, long, value_name = "PATH")]
    pub(crate) workdir: Option<String>,
    /// Environment variable as NAME=VALUE, or NAME to use the local value
    #[arg(short, long = "env", value_parser = syntax::environment, value_name = "NAME=VALUE")]
    pub(crate) environment: Vec<KeyValuePair>,
}

/// How the standard streams are connected to a container.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Streams {
    pub(crate) tty: bool,
    pub(crate) has_input: bool,
}

/// A guard that keeps the terminal in raw mode until it is dropped.
struct RawModeGuard;

// === impl RawModeGuard ===

impl RawModeGuard {
    fn enable() -> Result<Self, Failure> {
        crossterm::terminal::enable_raw_mode().or_usage(|| "preparing the terminal".to_owned())?;
        Ok(Self)
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        // `drop` cannot return an error, so a failure is ignored.
        let _ = crossterm::terminal::disable_raw_mode();
    }
}

// === impl Exec ===

impl Exec {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        if self.tty && !std::io::stdin().is_terminal() {
            return Err(Failure::usage("-t needs a terminal, but standard input is not one"));
        }
        let session = context.connect()?;
        let task = ContainerArgs::resolve_task(context, &session, &self.task).await?;
        let streams = self.streams();
        streams.connect(&session, task, &self.of, self.settings.command(self.command)).await
    }

    /// The short form takes the terminal, as `docker compose exec` does. Scripts rely on the form with `--` leaving it alone.
    fn streams(&self) -> Streams {
        let is_terminal = std::io::stdin().is_terminal();
        let has_dashes = std::env::args_os().rev().nth(self.command.len()).is_some_and(|word| word == "--");
        let takes_terminal = !has_dashes && is_terminal && std::io::stdout().is_terminal();
        Streams {
            tty: self.tty || takes_terminal,
            has_input: self.interactive || takes_terminal || !is_terminal,
        }
    }
}

// === impl Settings ===

impl Settings {
    pub(crate) fn command(self, arguments: Vec<String>) -> ExtendedCommand {
        ExtendedCommand {
            command: Some(Command { arguments, ..Command::default() }),
            user: self.user.unwrap_or_default(),
            working_directory: self.workdir.unwrap_or_default(),
            environment: self
                .environment
                .iter()
                .map(|it| (it.name().to_owned(), it.value().to_owned()))
                .collect(),
            attach: false,
        }
    }
}

// === impl Streams ===

impl Streams {
    /// Connects the standard streams to a command in a container, and returns its exit code.
    pub(crate) async fn connect(
        &self,
        session: &Session,
        task: String,
        container: &ContainerArgs,
        mut wanted: ExtendedCommand,
    ) -> Result<Exit, Failure> {
        // Listen for resizes before reading the terminal size, which may change while the command starts.
        let resized = listen(SignalKind::window_change())?;
        let arguments = wanted.command.take().unwrap_or_default().arguments;
        let command = Command { arguments, tty: self.tty, size: self.tty.then(size).flatten() };
        // Older controllers and agents know only the plain form.
        let target = if wanted == ExtendedCommand::default() {
            Target::Command(command)
        } else {
            Target::ExtendedCommand(ExtendedCommand { command: Some(command), ..wanted })
        };
        let (inlet, mut outlet) = container.open(session, task, target).await?;
        let ended = termination_signal()?;
        let raw = self.tty.then(RawModeGuard::enable).transpose()?;
        let exit = tokio::select! {
            // These futures are not cancel-safe, but the CLI exits as soon as one of them completes.
            exit = show(&mut outlet) => exit,
            never = self.forward_input(inlet, resized) => match never {},
            exit = ended => Ok(exit),
        };
        drop(raw);
        exit
    }

    /// Forwards standard input and terminal size changes to the container.
    async fn forward_input(&self, input_sender: InputSender, mut resized: Signal) -> Infallible {
        let mut stdin = tokio::io::stdin();
        let mut buffer = vec![0; CHUNK_BYTES];
        let mut is_open = self.has_input;
        let mut is_taken = is_open || input_sender.send(Input::End(true)).await;
        loop {
            let input = tokio::select! {
                // Cancel-safe: a cancelled read consumes no input.
                read = stdin.read(&mut buffer), if is_open && is_taken => match read {
                    Ok(0) | Err(_) => {
                        is_open = false;
                        Input::End(true)
                    }
                    Ok(length) => Input::Bytes(buffer[..length].to_vec()),
                },
                // Cancel-safe: a pending signal is not lost.
                _ = resized.recv(), if self.tty && is_taken => match size() {
                    Some(size) => Input::Size(size),
                    None => continue,
                },
                // There is no more input to forward. The command finishes when its output stream ends.
                else => std::future::pending().await,
            };
            is_taken = input_sender.send(input).await;
        }
    }
}

/// Returns a future that completes on SIGTERM or SIGHUP, so that the terminal can be restored before the CLI exits.
pub(crate) fn termination_signal() -> Result<impl Future<Output = Exit>, Failure> {
    let mut terminated = listen(SignalKind::terminate())?;
    let mut hung_up = listen(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            // Both branches are cancel-safe: a pending signal is not lost.
            _ = terminated.recv() => exit_for_signal(SignalKind::terminate()),
            _ = hung_up.recv() => exit_for_signal(SignalKind::hangup()),
        }
    })
}

fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).or_usage(|| "installing signal handlers".to_owned())
}

fn exit_for_signal(kind: SignalKind) -> Exit {
    Exit::Container(SIGNAL_EXIT_BASE.saturating_add(u8::try_from(kind.as_raw_value()).unwrap_or(0)))
}

fn size() -> Option<TerminalSize> {
    let (columns, rows) = crossterm::terminal::size().ok()?;
    Some(TerminalSize { columns: columns.into(), rows: rows.into() })
}

/// Copies the command's output unchanged to standard output and standard error, and returns its exit code.
async fn show(output_receiver: &mut OutputReceiver) -> Result<Exit, Failure> {
    let (mut out, mut err) = (tokio::io::stdout(), tokio::io::stderr());
    loop {
        let output = output_receiver.next().await?;
        if let Some(code) = output.exit_code {
            return Ok(Exit::Container(u8::try_from(code & 0xff).unwrap_or(u8::MAX)));
        }
        let written = async {
            if output.source() == LogSource::Stderr {
                err.write_all(&output.bytes).await?;
                err.flush().await
            } else {
                out.write_all(&output.bytes).await?;
                out.flush().await
            }
        };
        written.await.map_err(|_| Failure::closed_pipe())?;
    }
}
