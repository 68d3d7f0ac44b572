//! Checks the logs of a fleet after a test. A WARN or ERROR line fails the test if the test did not allow it, or if it
//! is repeated too often.

use std::collections::BTreeMap;
use std::path::Path;

/// How often the same warning may be logged. More repeats suggest that a retry loop logs every attempt, which would
/// fill a disk overnight.
const REPEATS: usize = 8;

/// Returns the WARN, ERROR and panic lines of a log that contain none of the allowed texts.
#[must_use]
pub fn unexpected(log: &str, allowed: &[&str]) -> Vec<String> {
    log.lines()
        .map(without_colour)
        .filter(|line| is_warning_or_error(line))
        .filter(|line| !allowed.iter().any(|text| line.contains(text)))
        .collect()
}

/// Returns the WARN and ERROR messages that a log repeats too often, with their counts. Messages that differ only in
/// digits count as the same.
#[must_use]
pub fn repeated(log: &str) -> Vec<String> {
    let mut counts = BTreeMap::<String, usize>::new();
    for line in log.lines().map(without_colour).filter(|line| is_warning_or_error(line)) {
        let reported = line.split_once(' ').map_or("", |(_time, reported)| reported);
        *counts.entry(reported.replace(|letter: char| letter.is_ascii_digit(), "")).or_default() += 1;
    }
    let often = counts.into_iter().filter(|(_, count)| *count > REPEATS);
    often.map(|(line, count)| format!("{count} times: {}", line.trim_start())).collect()
}

/// Returns the last lines of a log file, for the report of a failed test.
#[must_use]
pub fn tail(path: &Path, lines: usize) -> String {
    let log = std::fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = log.lines().rev().take(lines).collect();
    lines.into_iter().rev().collect::<Vec<_>>().join("\n")
}

/// Returns whether a log line is a WARN, an ERROR or a panic. The level is the second word, after the timestamp.
fn is_warning_or_error(line: &str) -> bool {
    matches!(line.split_whitespace().nth(1), Some("WARN" | "ERROR")) || line.contains("panicked at")
}

fn without_colour(line: &str) -> String {
    let mut plain = String::with_capacity(line.len());
    let mut pieces = line.split('\u{1b}');
    plain.push_str(pieces.next().unwrap_or_default());
    for piece in pieces {
        plain.push_str(piece.split_once('m').map_or(piece, |(_, rest)| rest));
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "2026-01-01T00:00:00Z  INFO a: WARN is only a word here\n\
        2026-01-01T00:00:01Z  WARN a: the disk is slow\n\
        \u{1b}[2m2026-01-01T00:00:02Z\u{1b}[0m \u{1b}[31mERROR\u{1b}[0m a: lost\n\
        thread 'main' panicked at src/lib.rs:1:1:\n";

    #[test]
    fn finds_warnings_errors_and_panics() {
        assert_eq!(unexpected(LOG, &[]).len(), 3);
    }

    #[test]
    fn finds_a_warning_that_is_logged_on_every_attempt() {
        let attempt = |number| format!("2026-01-01T00:00:0{number}Z  WARN a: attempt {number} failed\n");
        let log: String = (0..9).map(attempt).collect();
        assert_eq!(repeated(&log), ["9 times: WARN a: attempt  failed"]);
        assert!(repeated(&log[attempt(0).len()..]).is_empty());
    }

    #[test]
    fn allowed_texts_are_not_reported() {
        assert_eq!(
            unexpected(LOG, &["the disk is slow", "panicked"]),
            ["2026-01-01T00:00:02Z ERROR a: lost"]
        );
    }
}
