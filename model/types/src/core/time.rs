//! Timestamps. The model never reads a clock: the current time is always passed as an argument.

use std::fmt;
use std::num::NonZeroU64;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Milliseconds since the Unix epoch, UTC.
///
/// The value is stored as a non-zero offset from `i64::MIN`, so that `Option<Timestamp>` takes no extra space. That
/// matters because a task has many optional timestamps.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "i64", into = "i64")]
pub struct Timestamp(NonZeroU64);

/// The sign bit. Flipping it converts between signed and unsigned numbers, and preserves their order.
const SIGN: u64 = 1 << 63;

// === impl Timestamp ===

impl Timestamp {
    /// Creates a timestamp from milliseconds since the Unix epoch.
    pub const fn from_unix_ms(unix_ms: i64) -> Self {
        match NonZeroU64::new(unix_ms.cast_unsigned() ^ SIGN) {
            Some(shifted) => Self(shifted),
            None => Self(NonZeroU64::MIN),
        }
    }

    /// Returns the milliseconds since the Unix epoch.
    pub const fn unix_ms(self) -> i64 {
        (self.0.get() ^ SIGN).cast_signed()
    }

    /// Formats the time in UTC, with this many digits of the second's fraction.
    pub fn rfc3339(self, digits: usize) -> String {
        format!("{:.digits$}", jiff::Timestamp::from_millisecond(self.unix_ms()).unwrap_or_default())
    }

    /// Returns the time from `earlier` to this timestamp, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(u64::try_from(self.unix_ms().saturating_sub(earlier.unix_ms())).unwrap_or(0))
    }

    /// Adds a duration, saturating on overflow.
    pub fn plus(self, duration: Duration) -> Self {
        Self::from_unix_ms(
            self.unix_ms().saturating_add(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)),
        )
    }

    /// Subtracts a duration, saturating on overflow.
    pub fn minus(self, duration: Duration) -> Self {
        Self::from_unix_ms(
            self.unix_ms().saturating_sub(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)),
        )
    }

    /// Converts the timestamp to its protobuf message.
    pub fn to_message(self) -> prost_types::Timestamp {
        prost_types::Timestamp {
            seconds: self.unix_ms().div_euclid(1000),
            nanos: i32::try_from(self.unix_ms().rem_euclid(1000)).unwrap_or(0) * 1_000_000,
        }
    }

    /// Converts a protobuf timestamp, truncated to milliseconds and clamped to the representable range.
    pub fn from_message(message: &prost_types::Timestamp) -> Self {
        Self::from_unix_ms(
            message.seconds.saturating_mul(1000).saturating_add(i64::from(message.nanos) / 1_000_000),
        )
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{:03}", self.unix_ms().div_euclid(1000), self.unix_ms().rem_euclid(1000))
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Timestamp").field(&self.unix_ms()).finish()
    }
}

impl Default for Timestamp {
    fn default() -> Self {
        Self::from_unix_ms(0)
    }
}

impl From<i64> for Timestamp {
    fn from(unix_ms: i64) -> Self {
        Self::from_unix_ms(unix_ms)
    }
}

impl From<Timestamp> for i64 {
    fn from(at: Timestamp) -> Self {
        at.unix_ms()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_round_trip_in_order_and_an_option_adds_no_size() {
        let points = [i64::MIN + 1, -1, 0, 1, 1_700_000_000_000, i64::MAX];
        let stamps = points.map(Timestamp::from_unix_ms);
        assert_eq!(stamps.map(Timestamp::unix_ms), points);
        assert!(stamps.is_sorted());
        assert_eq!(Timestamp::from_unix_ms(i64::MIN), stamps[0]);
        assert_eq!(Timestamp::default(), Timestamp::from_unix_ms(0));
        assert_eq!(size_of::<Option<Timestamp>>(), size_of::<i64>());
        let stored = crate::core::messagepack::to_vec(&stamps);
        assert_eq!(stored, crate::core::messagepack::to_vec(&points));
        assert_eq!(crate::core::messagepack::from_slice::<[Timestamp; 6]>(&stored).unwrap(), stamps);
    }
}
