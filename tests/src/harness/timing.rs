//! Keeps leader elections rare on a machine that several fleets overload.
//!
//! A controller's defaults assume a host of its own. Beside dozens of runnable processes a vote takes longer than the default
//! election timeout, so elections fail one after another and the cluster has no leader for seconds.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

/// Three times the default. A failover still ends before a controller disconnects its agents, and before a read times out.
pub const ELECTION_TIMEOUT: (&str, &str) = ("BERTH_ELECTION_TIMEOUT", "750ms");

static USES_DEFAULTS: AtomicBool = AtomicBool::new(false);

/// For programs that measure: from now on, controllers start with their default timeouts and priority.
pub fn use_defaults() {
    USES_DEFAULTS.store(true, Ordering::Relaxed);
}

pub(super) fn uses_defaults() -> bool {
    USES_DEFAULTS.load(Ordering::Relaxed)
}

/// Adds what precedes a controller on its command line. Without root, `nice` runs it at the normal priority.
pub(super) fn prepare_controller(command: &mut Command) {
    if !uses_defaults() {
        command.args(["nice", "-n", "-5"]).envs([ELECTION_TIMEOUT]);
    }
}
