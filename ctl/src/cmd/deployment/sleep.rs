//! The `--idle` and `--expires` flags of the commands that deploy a service.

use clap::Args;

use crate::context::Context;
use crate::time::{lifetime, lifetime_warning, seconds};

#[derive(Debug, Default, Args)]
pub(crate) struct SleepArgs {
    /// Stop the tasks after this long without a request, and start them for the next one; or `off`
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    idle: Option<i32>,
    /// Delete the service this long from now, and keep its volumes; or `off`
    #[arg(long, value_parser = expiry, value_name = "TIME")]
    expires: Option<(i32, Option<String>)>,
}

// === impl SleepArgs ===

impl SleepArgs {
    pub(crate) const fn idle_seconds(&self) -> Option<i32> {
        self.idle
    }

    pub(crate) fn expires_in_seconds(&self) -> Option<i32> {
        self.expires.as_ref().map(|(seconds, _)| *seconds)
    }

    pub(crate) fn warn(&self, context: &Context) {
        if let Some((_, Some(warning))) = &self.expires {
            context.reporter.warn(warning);
        }
    }
}

fn expiry(text: &str) -> Result<(i32, Option<String>), String> {
    Ok((lifetime(text)?, lifetime_warning(text)))
}
