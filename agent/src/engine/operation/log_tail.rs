//! Reads a container's last log lines, for the report of its failure.

use futures::StreamExt as _;

use crate::limits::{LAST_LOG_LINE_BYTES, LAST_LOG_LINES, LAST_LOG_LINES_TIMEOUT};
use crate::runtime::{LogOptions, Runtime};

/// Returns a container's last log lines. Returns no lines on a timeout, so that the failure report is not delayed.
pub(super) async fn read(runtime: &dyn Runtime, runtime_id: &str) -> Vec<String> {
    let options = LogOptions { follow: false, tail: Some(LAST_LOG_LINES), since_ns: None };
    let most = usize::try_from(LAST_LOG_LINES).unwrap_or(usize::MAX);
    let lines = async {
        // The lines are copied into events and the replicated state, so they are left out if they cannot be masked.
        let Ok(mask) = runtime.secrets(runtime_id).await else { return Vec::new() };
        let records: Vec<_> = runtime.logs(runtime_id, options).take(most).collect().await;
        records
            .iter()
            .flatten()
            .map(|record| line(&mask.apply(&String::from_utf8_lossy(&record.bytes))))
            .collect()
    };
    tokio::time::timeout(LAST_LOG_LINES_TIMEOUT, lines).await.unwrap_or_default()
}

/// Returns the end of some output, within the same limits.
pub(super) fn last_lines(text: &str) -> Vec<String> {
    let mut lines = Vec::from_iter(text.trim().lines().rev().take(LAST_LOG_LINES as usize).map(line));
    lines.reverse();
    lines
}

fn line(text: &str) -> String {
    let text = text.trim_end();
    let mut end = text.len().min(LAST_LOG_LINE_BYTES);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_trimmed_and_truncated_at_a_character_boundary() {
        assert_eq!(line("cannot connect\r\n"), "cannot connect");
        assert_eq!(line(&"\u{e4}".repeat(LAST_LOG_LINE_BYTES)).len(), LAST_LOG_LINE_BYTES);
    }
}
