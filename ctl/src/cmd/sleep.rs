//! The `--idle` and `--expires` flags of the commands that deploy a service.

use clap::Args;

use crate::time::parse_duration;

/// The lowest number without a unit that is accepted as the seconds until a deletion.
const BARE_SECONDS: u32 = 600;

#[derive(Debug, Default, Args)]
pub(crate) struct SleepArgs {
    /// Stop the tasks after this long without a request, and start them for the next one; or `off`
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    idle: Option<i32>,
    /// Delete the service this long from now, and keep its volumes; or `off`
    #[arg(long, value_parser = lifetime, value_name = "TIME")]
    expires: Option<i32>,
}

/// Parses a duration into seconds, or `off` into the 0 that the API takes for it.
pub(super) fn seconds(text: &str) -> Result<i32, String> {
    if text == "off" {
        return Ok(0);
    }
    match i32::try_from(parse_duration(text)?.as_secs()) {
        Ok(0) => Err(format!("`{text}` is too short: use `off` to turn the setting off")),
        Ok(seconds) => Ok(seconds),
        Err(_) => Err(format!("`{text}` is too long")),
    }
}

/// Like [`seconds`], for the time until a deletion. A small number without a unit is more likely meant as days or hours.
pub(super) fn lifetime(text: &str) -> Result<i32, String> {
    if text.parse().is_ok_and(|number: u32| (1..BARE_SECONDS).contains(&number)) {
        return Err(format!("`{text}` needs a unit, such as {text}d, {text}h or {text}s"));
    }
    seconds(text)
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
