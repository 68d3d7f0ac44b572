//! The lifecycle of a process's async tasks: spawning, cancelling and draining.
//!
//! A [`Shutdown`] is a scope. Each task spawned into it has a name and an [`OnError`], which decides how its failure
//! affects the process. Scopes form a tree: cancelling a scope cancels its descendants, and draining a scope waits for
//! them. A task observes cancellation through [`Shutdown::token`] and returns by itself. Tasks are never aborted, so a
//! write in progress either completes or fails normally.
//!
//! When an [`OnError::Shutdown`] task fails in any scope, the **whole tree** is cancelled and [`Shutdown::failed`]
//! stays true. The process then exits with a code that makes its supervisor restart it.

mod registry;

use std::error::Error;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use crate::telemetry::chain;
use registry::Registry;

/// A cancellation scope for async tasks. Cheap to clone; clones refer to the same scope.
#[derive(Clone, Debug)]
pub struct Shutdown {
    process: Arc<Process>,
    token: CancellationToken,
    tasks: Arc<Registry>,
}

/// How a task's failure (an `Err` or a panic) affects the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// Log the failure and keep running. For tasks that serve a single connection, request or ECS task.
    Log,
    /// Log the failure and shut down. For tasks without which the process would be running but not working.
    Shutdown,
}

/// The time from the start of shutdown until the process is forced to exit. It is longer than any wait for tasks to
/// finish, and shorter than the stop timeouts of supervisors.
const EXIT_DEADLINE: Duration = Duration::from_secs(12);

/// The error of a drain that timed out while tasks were still running.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("still running: {}", names.join(", "))]
pub struct DrainTimeout {
    /// The sorted names of the tasks. A name that several tasks share is followed by their count.
    pub names: Vec<String>,
}

/// A boxed error returned by a task.
pub type TaskError = Box<dyn Error + Send + Sync>;

/// The state that a root cancellation scope shares with all its descendants.
#[derive(Debug)]
struct Process {
    token: CancellationToken,
    failed: AtomicBool,
}

// === impl Shutdown ===

impl Shutdown {
    /// Creates the root scope. A process should have only one.
    #[expect(
        clippy::new_without_default,
        reason = "a default would create a second shutdown scope by accident"
    )]
    pub fn new() -> Self {
        let token = CancellationToken::new();
        let process = Arc::new(Process { token: token.clone(), failed: AtomicBool::new(false) });
        Self { process, token, tasks: Arc::new(Registry::root()) }
    }

    /// Forces the process to exit `EXIT_DEADLINE` after the root scope is cancelled. Berth's own tasks finish before
    /// then, but the exit could be held up by a library that is reorganising its files, or by an unresponsive trace
    /// collector. Exiting loses nothing, because writes are acknowledged only once they are on disk.
    pub fn enforce_exit_deadline(&self) {
        self.end_process_within(EXIT_DEADLINE);
    }

    fn end_process_within(&self, time: Duration) {
        let process = Arc::clone(&self.process);
        // Use a dedicated thread, because a runtime that is being dropped does not run tasks.
        std::thread::spawn(move || {
            futures::executor::block_on(process.token.cancelled());
            std::thread::sleep(time);
            info!("shutdown timed out; exiting with tasks still running");
            std::process::exit(i32::from(process.failed.load(Ordering::SeqCst)));
        });
    }

    /// Returns the token that is cancelled when this scope shuts down.
    pub fn token(&self) -> &CancellationToken {
        &self.token
    }

    /// Creates a child scope. It is cancelled with this scope, and can also be cancelled independently.
    pub fn child(&self) -> Self {
        Self {
            process: Arc::clone(&self.process),
            token: self.token.child_token(),
            tasks: Arc::new(Registry::child_of(&self.tasks)),
        }
    }

    /// Runs `future` as a task of this scope, on the current tokio runtime. A task spawned after cancellation still
    /// runs, so that it can see the cancelled token and clean up.
    pub fn spawn<F, E>(&self, name: &'static str, on_error: OnError, future: F)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<TaskError> + 'static,
    {
        self.supervise(name, on_error, Box::pin(future.map_err(Into::into)));
    }

    /// Spawns a task and handles its failure. Takes a boxed future, so that tokio's spawn code is compiled only once.
    fn supervise(
        &self,
        name: &'static str,
        on_error: OnError,
        future: BoxFuture<'static, Result<(), TaskError>>,
    ) {
        let registered = self.tasks.register(name);
        let scope = self.clone();
        #[expect(clippy::disallowed_methods, reason = "this is the one place that spawns")]
        tokio::spawn(async move {
            match AssertUnwindSafe(future).catch_unwind().await {
                Ok(Ok(())) => debug!(name, "background task ended"),
                Ok(Err(error)) => scope.on_failure(name, on_error, error),
                Err(panic) => scope.on_panic(name, on_error, &panic_text(&*panic)),
            }
            drop(registered);
        });
    }

    /// Cancels this scope and all its descendants.
    pub fn trigger(&self) {
        self.token.cancel();
    }

    /// Waits for SIGTERM, SIGINT or the cancellation of this scope, whichever comes first; the scope is
    /// cancelled when this returns.
    pub async fn wait_for_signal(&self) {
        let (mut terminate, mut interrupt) =
            (listen(SignalKind::terminate()), listen(SignalKind::interrupt()));
        tokio::select! {
            biased;
            // Cancel-safe: the token stays cancelled.
            () = self.token.cancelled() => return,
            // Cancel-safe: once another branch wins, a missed signal does not matter.
            () = received(&mut terminate) => info!(signal = "SIGTERM", "shutting down"),
            // Cancel-safe: once another branch wins, a missed signal does not matter.
            () = received(&mut interrupt) => info!(signal = "SIGINT", "shutting down"),
        }
        self.trigger();
    }

    /// Cancels this scope, and waits up to `timeout` for all tasks in it and its descendants to end.
    pub async fn drain(&self, timeout: Duration) -> Result<(), DrainTimeout> {
        self.trigger();
        match tokio::time::timeout(timeout, self.tasks.wait_until_empty()).await {
            Ok(()) => Ok(()),
            Err(_elapsed) => Err(DrainTimeout { names: self.tasks.names() }),
        }
    }

    /// Returns whether an [`OnError::Shutdown`] task has failed in any scope of the tree.
    pub fn failed(&self) -> bool {
        self.process.failed.load(Ordering::SeqCst)
    }

    /// Logs a task's error and applies `on_error`. An error after cancellation is usually a result of the cancellation
    /// (a closed channel, a broken stream), so it is logged but does not mark the process as failed.
    fn on_failure(&self, name: &'static str, on_error: OnError, error: TaskError) {
        let error = chain(&*error);
        match on_error {
            _ if self.token.is_cancelled() => {
                info!(name, %error, "background task ended while shutting down")
            }
            OnError::Log => warn!(name, %error, "background task failed"),
            OnError::Shutdown => {
                error!(name, %error, "background task failed; shutting down");
                self.fail();
            }
        }
    }

    /// Logs a task's panic and applies `on_error`. A panic is always a bug, so it counts as a failure even during
    /// shutdown.
    fn on_panic(&self, name: &'static str, on_error: OnError, panic: &str) {
        error!(name, panic, "background task panicked");
        if on_error == OnError::Shutdown {
            self.fail();
        }
    }

    fn fail(&self) {
        self.process.failed.store(true, Ordering::SeqCst);
        self.process.token.cancel();
    }
}

/// Installs a signal handler. Returns `None` if that fails. Without the handler, the process can still trigger its own
/// shutdown.
fn listen(kind: SignalKind) -> Option<Signal> {
    signal(kind).inspect_err(|error| warn!(%error, ?kind, "cannot listen for a signal")).ok()
}

async fn received(signal: &mut Option<Signal>) {
    match signal {
        Some(signal) => {
            signal.recv().await;
        }
        None => std::future::pending().await,
    }
}

pub(crate) fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let literal = panic.downcast_ref::<&str>().map(ToString::to_string);
    literal.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no message".to_owned())
}

#[cfg(test)]
mod tests;
