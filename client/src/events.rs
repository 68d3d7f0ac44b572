//! Reads the history that `berth events` shows, and resumes it after a lost connection.

use std::time::Duration;

use berth_process::clock::Clock;
use berth_proto::admin::v1::{Event, WatchEventsRequest};

use crate::client::Client;
use crate::failure::{Failure, from_status, is_connection_loss};
use crate::time::unix_ms;

/// The delay before a watch is reopened. It prevents a busy loop if a controller closes streams immediately.
const RESUME_DELAY: Duration = Duration::from_millis(500);

/// The position of a watch in the event stream, from which it resumes after a lost connection.
#[derive(Default)]
struct Position {
    revision: u64,
    unix_ms: i64,
    /// The events at `revision` that have already been delivered.
    shown: Vec<Event>,
}

/// Passes each event to `each` once. With `follow`, this ends only with an error, which may be that of `each`.
pub async fn read(
    client: &Client,
    clock: &Clock,
    mut request: WatchEventsRequest,
    mut each: impl FnMut(&Event) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut position = Position::default();
    loop {
        let mut events = client.open(request.clone()).await?;
        loop {
            match events.message().await {
                Ok(Some(event)) if position.advance(&event) => each(&event)?,
                Ok(Some(_)) => {}
                Ok(None) if request.follow => break,
                Ok(None) => return Ok(()),
                Err(status) if request.follow && is_connection_loss(&status) => break,
                Err(status) => return Err(from_status(&status)),
            }
        }
        tokio::time::sleep(RESUME_DELAY).await;
        if position.unix_ms > 0 {
            let ago_ms = clock.unix_ms().saturating_sub(position.unix_ms).max(0);
            request.since_seconds = u32::try_from(ago_ms / 1_000 + 2).ok();
        }
    }
}

// === impl Position ===

impl Position {
    /// Advances the position to `event`. Returns false if the event has already been delivered.
    fn advance(&mut self, event: &Event) -> bool {
        if event.revision < self.revision || (event.revision == self.revision && self.shown.contains(event)) {
            return false;
        }
        if event.revision > self.revision {
            self.shown.clear();
        }
        self.revision = event.revision;
        self.unix_ms = event.time.as_ref().map(unix_ms).unwrap_or_default();
        self.shown.push(event.clone());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_event_is_delivered_once() {
        let event =
            |revision, message: &str| Event { revision, message: message.to_owned(), ..Event::default() };
        let mut position = Position::default();
        let seen: Vec<bool> =
            [event(1, "a"), event(1, "b"), event(1, "a"), event(2, "c"), event(1, "b"), event(2, "d")]
                .iter()
                .map(|event| position.advance(event))
                .collect();
        assert_eq!(seen, [true, true, false, true, false, true]);
    }
}
