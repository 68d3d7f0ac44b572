//! Durations, sizes and numbers in the notation of Go, in which Compose is written.

use std::time::Duration;

const SECOND: u128 = 1_000_000_000;

/// Parses a duration such as `1m30s`, `1.5h` or `2d`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let nanos = if text == "0" { Some(0) } else { nanoseconds(text.strip_prefix('+').unwrap_or(text)) };
    nanos.map(Duration::from_nanos).ok_or_else(|| format!("`{text}` is not a duration such as 10s or 1m30s"))
}

fn nanoseconds(mut rest: &str) -> Option<u64> {
    let is_numeric = |char: char| char.is_ascii_digit() || char == '.';
    let mut total = 0_u128;
    loop {
        let (number, after) = rest.split_at(rest.find(|char| !is_numeric(char))?);
        let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        let unit = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => SECOND,
            "m" => 60 * SECOND,
            "h" => 3_600 * SECOND,
            "d" => 86_400 * SECOND,
            "w" => 604_800 * SECOND,
            _ => return None,
        };
        total = total.checked_add(scaled(number, unit)?)?;
        rest = after;
        if rest.is_empty() {
            return i64::try_from(total).ok().map(i64::unsigned_abs);
        }
    }
}

/// Multiplies a decimal number by `unit`, rounding down.
fn scaled(number: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    Some(digits.checked_mul(unit)? / 10_u128.checked_pow(fraction.len().try_into().ok()?)?)
}

/// Formats a duration as Go does, for example 90 seconds as `1m30s`.
pub(super) fn duration_text(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let below_minute = Duration::new(seconds % 60, duration.subsec_nanos()).as_nanos() as f64 / 1e9;
    match seconds {
        0 if !duration.is_zero() => format!("{duration:?}"),
        0..60 => format!("{below_minute}s"),
        60..3_600 => format!("{}m{below_minute}s", seconds / 60),
        _ => format!("{}h{}m{below_minute}s", seconds / 3_600, seconds / 60 % 60),
    }
}

/// Parses `512m`, `1.5GB`, `2GiB` or a number of bytes. All units are powers of 1,024.
pub(super) fn size(text: &str) -> Result<i64, String> {
    let with_unit = || {
        let lower = text.to_ascii_lowercase();
        let (number, unit) = lower.split_at(lower.find(char::is_alphabetic).unwrap_or(lower.len()));
        let power = match unit.split_at_checked(1) {
            _ if matches!(unit, "" | "b") => 0,
            Some((prefix, "" | "b" | "ib")) => "kmgtp".find(prefix)? + 1,
            _ => return None,
        };
        scaled(number.trim_end(), 1 << (10 * power))?.try_into().ok()
    };
    text.parse().ok().or_else(with_unit).ok_or_else(|| format!("`{text}` is not a size such as 512m or 2g"))
}

/// Converts an unquoted number such as `1.50` to text, for a key that expects a string.
pub(super) fn float_text(number: f64) -> String {
    let scientific = format!("{number:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent))) if !(-4..6).contains(&exponent) => format!("{digits}e{exponent:+03}"),
        _ => number.to_string(),
    }
}
