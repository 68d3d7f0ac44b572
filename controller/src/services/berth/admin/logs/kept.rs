//! Reads a log that is kept by default.
//!
//! The host comes first, because it has the newest lines at once, has the exact bytes, and tells standard error from standard
//! output. The archive adds the lines that the host has rotated away, and stands in when the host or the container is gone.

use std::future::ready;
use std::time::Duration;

use berth_proto::agent::v1::LogChunk;
use berth_types::core::time::Timestamp;
use futures::stream::{self, StreamExt as _};

use super::Stream;
use super::archived::{self, Archive, LogLocation, LogRange};

/// How long the host's lines wait for the archive, so that they can still be read when it has no quorum.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a container's log, given what its host sends.
pub(super) fn read(
    mut host: Stream<LogChunk>,
    archive: Archive,
    location: LogLocation,
    range: LogRange,
) -> Stream<LogChunk> {
    let chosen = async move {
        let Some(first) = host.next().await else { return stream::empty().boxed() };
        let has_lines_before = async |until: Timestamp, since| {
            let range = LogRange { follow: false, tail: None, since, until };
            let mut lines = archived::read(archive.clone(), location.clone(), range);
            matches!(tokio::time::timeout(ARCHIVE_TIMEOUT, lines.next()).await, Ok(Some(Ok(_))))
        };
        let line = first.as_ref().ok().filter(|chunk| chunk.error.is_empty());
        let (has_failed, begins) = (line.is_none(), line.and_then(time_of).filter(|_| range.tail.is_none()));
        let host = stream::iter([first]).chain(host);
        match begins {
            None if has_failed && has_lines_before(range.until, None).await => {
                archived::read(archive, location, range)
            }
            Some(begins) if has_lines_before(begins, range.since).await => {
                // The host may have only some lines of its first millisecond, so the archive supplies those too.
                let until = begins.plus(Duration::from_millis(1));
                let later = host
                    .filter(move |it| ready(it.as_ref().ok().and_then(time_of).is_none_or(|at| at >= until)));
                archived::read(archive, location, LogRange { follow: false, until, ..range })
                    .chain(later)
                    .boxed()
            }
            _ => host.boxed(),
        }
    };
    stream::once(chosen).flatten().boxed()
}

fn time_of(chunk: &LogChunk) -> Option<Timestamp> {
    chunk.time.as_ref().map(Timestamp::from_message)
}
