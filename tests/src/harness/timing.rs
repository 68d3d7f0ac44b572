//! Keeps leader elections rare on a machine that several fleets overload.
//!
//! A controller's default timeouts assume a dedicated host. Among dozens of runnable processes, a vote takes longer
//! than the default election timeout, so elections fail repeatedly and the Raft cluster has no leader for seconds.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

/// The environment variable that sets the election timeout to three times its default. That is still short enough for a
/// failover to complete before a controller disconnects its agents or a read times out.
pub const ELECTION_TIMEOUT: (&str, &str) = ("BERTH_ELECTION_TIMEOUT", "750ms");

static USES_DEFAULTS: AtomicBool = AtomicBool::new(false);

/// Makes all controllers that start after this call use their default timeouts and priority. Benchmarks call this.
pub fn use_defaults() {
    USES_DEFAULTS.store(true, Ordering::Relaxed);
}

pub(super) fn uses_defaults() -> bool {
    USES_DEFAULTS.load(Ordering::Relaxed)
}

/// Prefixes a controller's command with `nice` to raise its priority, and sets the longer election timeout. Without
/// root, `nice` runs the controller at normal priority.
pub(super) fn prepare_controller(command: &mut Command) {
    if !uses_defaults() {
        command.args(["nice", "-n", "-5"]).envs([ELECTION_TIMEOUT]);
    }
}
