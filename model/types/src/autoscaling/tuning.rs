//! Berth-specific settings of an Auto Scaling group. They are stored as tags, so that every AWS tool can set them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The tag that selects the group's machine driver.
pub const DRIVER_TAG: &str = "berth:driver";
/// If this tag is `true`, the group scales out for Fargate tasks.
pub const FARGATE_TAG: &str = "berth:fargate";
/// The tag that sets [`Tuning::idle`], the time before an empty machine is removed.
pub const IDLE_TAG: &str = "berth:idle-seconds";
/// The tag that sets [`Tuning::settle`], the minimum time before a new machine is removed.
pub const SETTLE_TAG: &str = "berth:settle-seconds";
/// The tag that sets the [`Tuning::consolidation`] delay. The value `off` disables consolidation.
pub const CONSOLIDATION_TAG: &str = "berth:consolidation-seconds";
/// The tag that sets [`Tuning::drain`], the timeout for draining a machine.
pub const DRAIN_TAG: &str = "berth:drain-seconds";
/// The tag that sets [`Tuning::join`], the timeout for a new machine to join.
pub const JOIN_TAG: &str = "berth:join-seconds";
/// The tag that sets [`Tuning::unhealthy`], the time before a lost host's machine is replaced.
pub const UNHEALTHY_TAG: &str = "berth:unhealthy-seconds";

/// The maximum duration that any tag of an Auto Scaling group can set. It matches the 48 hours for which AWS lets a
/// terminating instance drain.
const MAX_DURATION_S: u64 = 48 * 3600;

/// The Berth-specific settings of an Auto Scaling group, parsed from its `berth:` tags.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tuning {
    /// Whether the group scales out for Fargate tasks.
    pub backs_fargate: bool,
    /// How long a machine must be empty before managed scaling removes it.
    pub idle: Duration,
    /// How long a new machine must be in service before managed scaling may remove it.
    pub settle: Duration,
    /// How long a machine's tasks must have been able to fit on the other machines before they are moved there. `None`
    /// disables this consolidation.
    pub consolidation: Option<Duration>,
    /// How long a machine may drain before its remaining tasks are stopped.
    pub drain: Duration,
    /// How long a machine may take to join after it was created.
    pub join: Duration,
    /// How long a host may be lost before its machine is replaced.
    pub unhealthy: Duration,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            backs_fargate: false,
            idle: Duration::from_secs(300),
            settle: Duration::from_secs(600),
            consolidation: Some(Duration::from_secs(60)),
            drain: Duration::from_secs(900),
            join: Duration::from_secs(600),
            unhealthy: Duration::from_secs(300),
        }
    }
}

// === impl Tuning ===

impl Tuning {
    /// Parses the settings from a group's `berth:` tags, and ignores other tags. The error is a user-facing message.
    pub fn of<'a>(tags: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, String> {
        let mut tuning = Self::default();
        for (key, value) in tags.into_iter().filter(|(key, _)| key.starts_with("berth:")) {
            let seconds = |least: u64| match value.parse() {
                Ok(seconds) if (least..=MAX_DURATION_S).contains(&seconds) => {
                    Ok(Duration::from_secs(seconds))
                }
                Ok(_) | Err(_) => {
                    Err(format!("The tag {key} must be a number from {least} to {MAX_DURATION_S}."))
                }
            };
            match key {
                DRIVER_TAG => {}
                FARGATE_TAG => {
                    let wrong = |_| format!("The tag {key} must be true or false.");
                    tuning.backs_fargate = value.parse().map_err(wrong)?;
                }
                IDLE_TAG => tuning.idle = seconds(0)?,
                SETTLE_TAG => tuning.settle = seconds(0)?,
                CONSOLIDATION_TAG => {
                    tuning.consolidation = (value != "off").then(|| seconds(0)).transpose()?
                }
                DRAIN_TAG => tuning.drain = seconds(0)?,
                JOIN_TAG => tuning.join = seconds(1)?,
                UNHEALTHY_TAG => tuning.unhealthy = seconds(0)?,
                _ => {
                    return Err(format!(
                        "The tag {key:.128} is not a setting, and the prefix berth: is reserved."
                    ));
                }
            }
        }
        Ok(tuning)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_set_the_timers_and_a_misspelled_one_is_an_error() {
        let tuning = Tuning::of([(IDLE_TAG, "5"), (CONSOLIDATION_TAG, "off"), ("team", "x")]).unwrap();
        assert_eq!(tuning, Tuning { idle: Duration::from_secs(5), consolidation: None, ..Tuning::default() });
        for wrong in [(IDLE_TAG, "-1"), (JOIN_TAG, "0"), (FARGATE_TAG, "yes"), ("berth:idle", "5")] {
            assert!(Tuning::of([wrong]).unwrap_err().contains(wrong.0), "{wrong:?}");
        }
    }
}
