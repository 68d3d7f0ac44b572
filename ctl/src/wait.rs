//! Waiting for changes to complete: the polling interval, the `--wait` flags and the conditions for completion.

use std::time::Duration;

use clap::Args;

use crate::time::parse_duration;

pub(crate) mod machines;
pub(crate) mod release;
pub(crate) mod service;

/// The polling interval while waiting: short enough to feel responsive, and long enough not to burden a controller.
pub(crate) const POLL: Duration = Duration::from_millis(250);

/// Options for waiting until a change completes
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct WaitArgs {
    /// Wait for completion and show progress
    #[arg(long)]
    pub(crate) wait: bool,
    /// Maximum time to wait; exits with 4 on timeout
    #[arg(long, value_parser = parse_duration, default_value = "10m", value_name = "TIME")]
    pub(crate) timeout: Duration,
}
