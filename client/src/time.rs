//! Formats and parses human-readable times and durations, such as `3m`, `1h30m` and `14:03:22`.

use std::time::Duration;

use prost_types::Timestamp;

/// Formats the age of `time` in a single unit, such as `3m`. Returns an empty string for `None`.
pub fn age(time: Option<&Timestamp>, now_unix_ms: i64) -> String {
    match time {
        Some(time) => span_ms(now_unix_ms.saturating_sub(unix_ms(time))),
        None => String::new(),
    }
}

/// Formats a duration in a single unit that needs at most three digits, such as `119s` or `47h`.
pub fn span_ms(span_ms: i64) -> String {
    let seconds = span_ms.max(0) / 1_000;
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        172_800..63_072_000 => format!("{}d", seconds / 86_400),
        _ => format!("{}y", seconds / 31_536_000),
    }
}

/// Converts a timestamp to milliseconds since the Unix epoch.
pub fn unix_ms(time: &Timestamp) -> i64 {
    time.seconds.saturating_mul(1_000).saturating_add(i64::from(time.nanos / 1_000_000))
}

/// Formats the time of day in UTC for a log line, such as `14:03:22`.
pub fn time_of_day(time: &Timestamp) -> String {
    let second = time.seconds.rem_euclid(86_400);
    format!("{:02}:{:02}:{:02}", second / 3_600, second / 60 % 60, second % 60)
}

/// Formats the date and time in UTC, to the second. Returns an empty string for `None`.
pub fn date_time(time: Option<&Timestamp>) -> String {
    match time {
        Some(time) => Timestamp { seconds: time.seconds, nanos: 0 }.to_string(),
        None => String::new(),
    }
}

/// Parses a duration such as `90s`, `5m`, `1h30m`, `2d` or `250ms`. A bare number means seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let wrong = || format!("`{text}` is not a duration: write it as 90s, 5m or 1h30m");
    if let Ok(seconds) = text.parse::<u64>() {
        return Ok(Duration::from_secs(seconds));
    }
    let mut total_ms: u64 = 0;
    let mut rest = text;
    if rest.is_empty() {
        return Err(wrong());
    }
    while !rest.is_empty() {
        let digits = rest.find(|letter: char| !letter.is_ascii_digit()).ok_or_else(wrong)?;
        let unit_end = rest[digits..]
            .find(|letter: char| letter.is_ascii_digit())
            .map_or(rest.len(), |length| digits + length);
        let count: u64 = rest[..digits].parse().map_err(|_| wrong())?;
        let unit_ms: u64 = match &rest[digits..unit_end] {
            "ms" => 1,
            "s" => 1_000,
            "m" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            _ => return Err(wrong()),
        };
        total_ms = count.checked_mul(unit_ms).and_then(|ms| total_ms.checked_add(ms)).ok_or_else(wrong)?;
        rest = &rest[unit_end..];
    }
    Ok(Duration::from_millis(total_ms))
}

/// The lowest number without a unit that is accepted as the seconds until a deletion.
const BARE_SECONDS: u32 = 600;

/// Parses a duration into seconds, or `off` into the 0 that the API takes for it.
pub fn seconds(text: &str) -> Result<i32, String> {
    if text == "off" {
        return Ok(0);
    }
    match i32::try_from(parse_duration(text)?.as_secs()) {
        Ok(0) => Err(format!("`{text}` is too short: use `off` to turn the setting off")),
        Ok(seconds) => Ok(seconds),
        Err(_) => Err(format!("`{text}` is too long")),
    }
}

/// Like [`seconds`], for the time until a deletion.
pub fn lifetime(text: &str) -> Result<i32, String> {
    seconds(text)
}

/// Warns of a lifetime that is a small number without a unit, which is more likely meant as days or hours.
pub fn lifetime_warning(text: &str) -> Option<String> {
    let is_small = text.parse().is_ok_and(|number: u32| (1..BARE_SECONDS).contains(&number));
    is_small.then(|| {
        format!(
            "an expiry of `{text}` has no unit, and means {text} seconds; write {text}d, {text}h or {text}s"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_has_one_unit() {
        let rows = [
            (-5_000, "0s"),
            (0, "0s"),
            (59_999, "59s"),
            (119_000, "119s"),
            (120_000, "2m"),
            (185_000, "3m"),
            (7_199_000, "119m"),
            (7_200_000, "2h"),
            (47 * 3_600_000, "47h"),
            (48 * 3_600_000, "2d"),
            (400 * 86_400_000, "400d"),
            (800 * 86_400_000, "2y"),
        ];
        for (ms, expected) in rows {
            assert_eq!(span_ms(ms), expected, "{ms} ms");
        }
    }

    #[test]
    fn parses_durations() {
        let rows = [
            ("90", Some(90_000)),
            ("90s", Some(90_000)),
            ("5m", Some(300_000)),
            ("1h30m", Some(5_400_000)),
            ("2d", Some(172_800_000)),
            ("250ms", Some(250)),
            ("", None),
            ("m", None),
            ("5 m", None),
            ("5x", None),
            ("-5s", None),
            ("99999999999999999999s", None),
        ];
        for (text, expected_ms) in rows {
            assert_eq!(parse_duration(text).ok(), expected_ms.map(Duration::from_millis), "{text}");
        }
    }

    #[test]
    fn shows_times_in_utc() {
        let time = Timestamp { seconds: 1_732_543_002, nanos: 123_000_000 };
        assert_eq!(time_of_day(&time), "13:56:42");
        assert_eq!(date_time(Some(&time)), "2024-11-25T13:56:42Z");
        assert_eq!(age(Some(&time), 1_732_543_062_000), "59s");
        assert_eq!(age(None, 0), "");
    }
}
