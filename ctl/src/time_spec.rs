//! The values of `--since` and `--until`: an age, or a point in time.

use std::time::Duration;

use prost_types::Timestamp;

use crate::time::{parse_duration, unix_ms};

#[derive(Clone, Copy, Debug)]
pub(crate) enum TimeSpec {
    Ago(Duration),
    At(Timestamp),
}

pub(crate) fn parse_time_spec(text: &str) -> Result<TimeSpec, String> {
    // Docker takes a Unix time. As an age, such a number would be over 30 years.
    if let Ok(seconds @ 1_000_000_000..4_000_000_000) = text.parse() {
        return Ok(TimeSpec::At(Timestamp { seconds, nanos: 0 }));
    }
    // The AWS CLI takes it in milliseconds.
    if let Ok(ms @ 1_000_000_000_000..4_000_000_000_000) = text.parse() {
        return Ok(TimeSpec::At((std::time::UNIX_EPOCH + Duration::from_millis(ms)).into()));
    }
    let at = || {
        text.parse()
            .map(TimeSpec::At)
            .map_err(|_| "expected an age such as 2h, or an RFC 3339 time".to_owned())
    };
    parse_duration(text).map(TimeSpec::Ago).or_else(|_| at())
}

// === impl TimeSpec ===

impl TimeSpec {
    pub(crate) fn at(self, now_unix_ms: i64) -> Timestamp {
        match self {
            Self::At(time) => time,
            Self::Ago(age) => {
                let now = Duration::from_millis(now_unix_ms.max(0).unsigned_abs());
                (std::time::UNIX_EPOCH + now.saturating_sub(age)).into()
            }
        }
    }

    /// Returns the age, rounded up to whole seconds for a point in time.
    pub(crate) fn age(self, now_unix_ms: i64) -> Duration {
        match self {
            Self::Ago(age) => age,
            Self::At(time) => Duration::from_secs(
                now_unix_ms.saturating_sub(unix_ms(&time)).max(0).unsigned_abs().div_ceil(1_000),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_an_age_unless_it_is_a_unix_time() {
        let seconds = |text: &str| parse_time_spec(text).unwrap().at(1_800_000_000_000).seconds;
        assert_eq!([seconds("90"), seconds("1799101522")], [1_799_999_910, 1_799_101_522]);
        assert_eq!(seconds("1799101522999"), 1_799_101_522);
    }
}
