//! Waiting for changes to complete: the polling interval, the `--wait` flags and the conditions for completion.

use std::time::Duration;

pub(crate) mod diagnosis;
pub mod machines;
pub mod release;
pub mod service;
mod status;
mod stopping;

pub use status::{services_inactive, services_stable, tasks_running, tasks_stopped};
pub use stopping::old_tasks_stopped;

/// The polling interval while waiting: short enough to feel responsive, and long enough not to burden a controller.
pub const POLL: Duration = Duration::from_millis(250);

/// Options for waiting until a change completes
#[derive(Clone, Debug)]
#[cfg_attr(feature = "clap", derive(clap::Args))]
pub struct WaitArgs {
    /// Wait for completion and show progress
    #[cfg_attr(feature = "clap", arg(long))]
    pub wait: bool,
    /// Maximum time to wait; exits with 4 on timeout
    #[cfg_attr(feature = "clap", arg(long, value_parser = crate::time::parse_duration, default_value = "10m", value_name = "TIME"))]
    pub timeout: Duration,
}

impl Default for WaitArgs {
    fn default() -> Self {
        Self { wait: false, timeout: Duration::from_mins(10) }
    }
}
