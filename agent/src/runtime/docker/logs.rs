//! Streams a container's log from Docker's API or from its log files.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use bollard::Docker as Client;
use bollard::container::LogOutput;
use bollard::query_parameters::LogsOptions;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio_util::sync::CancellationToken;

use super::Docker;
use super::error::to_runtime_error;
use super::logfile::{self, LogFile};
use crate::runtime::{Backlog, Error, LogOptions, LogRecord, UnreadBytes};

/// How often to poll a log file for new data after reaching its end.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Streams a container's log from Docker's API, line by line.
pub(super) fn stream(
    client: &Client,
    runtime_id: &str,
    options: &LogOptions,
) -> BoxStream<'static, Result<LogRecord, Error>> {
    let since_s =
        options.since_ns.map_or(0, |since| i32::try_from(since / NANOS_PER_SECOND).unwrap_or(i32::MAX));
    let since_ns = options.since_ns.unwrap_or(i64::MIN);
    let options = LogsOptions {
        follow: options.follow,
        stdout: true,
        stderr: true,
        since: since_s,
        timestamps: true,
        tail: options.tail.map_or_else(|| "all".to_owned(), |tail| tail.to_string()),
        ..Default::default()
    };
    let lines = client.logs(runtime_id, Some(options));
    let records = lines.map(|line| line.map(record).map_err(to_runtime_error));
    // Docker's `since` has a resolution of one second, so filter by the exact time here.
    Box::pin(records.filter(move |record| {
        let is_wanted = record.as_ref().map_or(true, |record| record.at_ns >= since_ns);
        std::future::ready(is_wanted)
    }))
}

/// Follows a container's log files. The stream ends once `ended` is cancelled and the whole log has been read.
pub(super) fn follow(
    file: LogFile,
    ended: CancellationToken,
) -> BoxStream<'static, Result<LogRecord, Error>> {
    let parts = stream::unfold(Some(file), move |file| {
        let ended = ended.clone();
        async move {
            let mut file = file?;
            loop {
                // Check whether the container has exited before reading its log, so that its last lines are not missed.
                let has_ended = ended.is_cancelled();
                let look = move || (file.read(), file);
                let (read, back) = match tokio::task::spawn_blocking(look).await {
                    Ok(looked) => looked,
                    Err(ended) => return Some((Err(Error::Unavailable(ended.to_string())), None)),
                };
                file = back;
                match read {
                    Ok(records) if !records.is_empty() => return Some((Ok(records), Some(file))),
                    Ok(_) if has_ended => return None,
                    // Wait for the next poll, or until the container exits.
                    Ok(_) => drop(tokio::time::timeout(POLL_INTERVAL, ended.cancelled()).await),
                    Err(error) => return Some((Err(Error::Unavailable(error.to_string())), None)),
                }
            }
        }
    });
    let records = parts.flat_map(|part| match part {
        Ok(records) => stream::iter(records.into_iter().map(Ok).collect::<Vec<_>>()),
        Err(error) => stream::iter(vec![Err(error)]),
    });
    Box::pin(records)
}

// === impl Docker ===

impl Docker {
    /// Opens a container's log files for direct reading. Returns `None` if the agent cannot access or follow them.
    pub(super) async fn log_file(
        &self,
        runtime_id: &str,
        since_ns: i64,
        ended: &CancellationToken,
        backlog: &Backlog,
    ) -> Option<LogFile> {
        if !self.is_local() {
            return None;
        }
        let found = self.inspect_any(runtime_id).await.ok()??;
        let path = found.log_path.filter(|path| !path.is_empty())?;
        let config = found.host_config.and_then(|host| host.log_config).and_then(|log| log.config);
        if config.as_ref().is_some_and(loses_rotated_files) {
            return None;
        }
        let open = move || LogFile::open(Path::new(&path), since_ns).ok();
        let file = tokio::task::spawn_blocking(open).await.ok()??;
        let max_bytes = config.and_then(|config| logfile::max_retained_bytes(&config));
        let (place, ended) = (file.position(), ended.clone());
        backlog.set_probe(move || {
            // Docker discards no log data if the log has no size limit, or once the container has exited.
            let max_bytes = max_bytes.map(|most| if ended.is_cancelled() { u64::MAX } else { most })?;
            Some(UnreadBytes { bytes: place.unread().ok()?, max_bytes })
        });
        Some(file)
    }
}

/// Returns whether Docker empties or compresses a full log file instead of only renaming it, as `daemon.json` may ask it to.
fn loses_rotated_files(config: &HashMap<String, String>) -> bool {
    let has_one_file = config.get("max-file").is_none_or(|count| count == "1");
    config.contains_key("max-size")
        && (has_one_file || config.get("compress").is_some_and(|it| it != "false"))
}

fn record(line: LogOutput) -> LogRecord {
    let is_stderr = matches!(line, LogOutput::StdErr { .. });
    let (at_ns, bytes) = split_time(line.into_bytes());
    LogRecord { is_stderr, at_ns, bytes, is_after_gap: false }
}

/// Splits a log line into its time in Unix nanoseconds and its text. Docker prefixes each line with a timestamp and a
/// space.
fn split_time(line: Bytes) -> (i64, Bytes) {
    let space = line.iter().take(40).position(|byte| *byte == b' ');
    let time = space.and_then(|at| std::str::from_utf8(&line[..at]).ok()).and_then(unix_ns);
    match (time, space) {
        (Some(time), Some(at)) => (time, line.slice(at + 1..)),
        _ => (0, line),
    }
}

pub(super) fn unix_ns(text: &str) -> Option<i64> {
    let time: prost_types::Timestamp = text.parse().ok()?;
    time.seconds.checked_mul(NANOS_PER_SECOND)?.checked_add(time.nanos.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_that_rotate_by_renaming_are_read_directly() {
        for (options, is_lost) in [
            ("max-size=1m max-file=3 compress=false", false),
            ("max-size=1m max-file=3 compress=true", true),
            ("max-size=1m", true),
            ("", false),
        ] {
            let pairs = options.split(' ').filter_map(|it| it.split_once('='));
            let config = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            assert_eq!(loses_rotated_files(&config), is_lost, "{options}");
        }
    }

    #[test]
    fn the_timestamp_is_split_from_the_line() {
        let (at_ns, bytes) = split_time(Bytes::from_static(b"1970-01-01T00:00:02.000000001Z hello world\n"));
        assert_eq!((at_ns, bytes.as_ref()), (2_000_000_001, b"hello world\n".as_slice()));
        let (at_ns, bytes) = split_time(Bytes::from_static(b"no time here\n"));
        assert_eq!((at_ns, bytes.as_ref()), (0, b"no time here\n".as_slice()));
    }
}
