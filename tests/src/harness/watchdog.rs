//! Aborts a test run that hangs. Rust's test framework has no timeout, and a run that never ends reports nothing.

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use super::log_scan;
use super::wait::timeout_factor;

/// The default time limit of a test, several times the duration of the longest test on two busy cores.
pub const LIMIT: Duration = Duration::from_secs(480);

/// A guard that aborts the process if it is not dropped within a time limit. This works whether the test hangs in a
/// call, in Docker or on a process.
#[derive(Debug)]
pub struct Watchdog {
    _alive: Sender<()>,
}

// === impl Watchdog ===

impl Watchdog {
    /// Starts the watchdog. If the test takes longer than `limit`, it prints the end of each log below `dir` and aborts
    /// the process.
    #[must_use]
    pub fn start(dir: PathBuf, limit: Duration) -> Self {
        let test = std::thread::current().name().unwrap_or("a test").to_owned();
        let (alive, ended) = channel::<()>();
        let limit = limit * timeout_factor();
        std::thread::spawn(move || {
            if ended.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
                end(&test, &dir, limit);
            }
        });
        Self { _alive: alive }
    }
}

fn end(test: &str, dir: &std::path::Path, limit: Duration) -> ! {
    // Write to stderr directly. `eprintln!` would go to the test's output capture, which this thread inherits and the
    // abort would discard.
    let mut stderr = std::io::stderr();
    let _ = writeln!(stderr, "{test} hangs: it was given {limit:?}");
    for member in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let log = member.path().join("log");
        if log.exists() {
            let _ = writeln!(stderr, "--- the end of {} ---\n{}", log.display(), log_scan::tail(&log, 60));
        }
    }
    std::process::abort()
}
