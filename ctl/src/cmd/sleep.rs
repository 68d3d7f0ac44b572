//! The `--idle` and `--expires` flags of the commands that deploy a service.

use clap::Args;

use crate::time::{lifetime, seconds};

#[derive(Debug, Default, Args)]
pub(crate) struct SleepArgs {
    /// Stop the tasks after this long without a request, and start them for the next one; or `off`
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    idle: Option<i32>,
    /// Delete the service this long from now, and keep its volumes; or `off`
    #[arg(long, value_parser = lifetime, value_name = "TIME")]
    expires: Option<i32>,
}

// === impl SleepArgs ===

impl SleepArgs {
    pub(super) const fn idle_seconds(&self) -> Option<i32> {
        self.idle
    }

    pub(super) const fn expires_in_seconds(&self) -> Option<i32> {
        self.expires
    }
}
