//! `berth events`: prints and follows cluster events.

use std::time::Duration;

use berth_proto::admin::v1::{Event, WatchEventsRequest};
use clap::Args;

use crate::api;
use crate::client::Client;
use crate::context::Context;
use crate::failure::{Exit, Failure, from_status, is_connection_loss};
use crate::output::TextStyle;
use crate::time::{parse_duration, unix_ms};
use crate::view;

/// Show cluster events
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  berth events --since 10m
  berth events -f --service web
  berth events -f -o json | jq -r 'select(.resourceKind == \"task\") | .message'")]
pub(crate) struct Events {
    /// Stream new events
    #[arg(short, long)]
    follow: bool,
    /// Filter by service
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Only events newer than this, such as 90s, 5m or 1h30m
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    since: Option<Duration>,
    /// Include all clusters and controller events
    #[arg(short = 'A', long)]
    all_clusters: bool,
}

/// The width of the resource name column. Longer names break the alignment.
const NAME_WIDTH: usize = 30;

/// The delay before a watch is reopened. It prevents a busy loop if a controller closes streams immediately.
const RESUME_DELAY: Duration = Duration::from_millis(500);

/// The position of a watch in the event stream, from which it resumes after a lost connection.
#[derive(Default)]
struct Position {
    revision: u64,
    unix_ms: i64,
    /// The events at `revision` that have already been printed.
    shown: Vec<Event>,
}

// === impl Events ===

impl Events {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        let client = if self.follow { session.for_waits().client } else { session.client };
        let mut request = WatchEventsRequest {
            cluster: if self.all_clusters { String::new() } else { session.cluster },
            service: self.service.as_deref().map(api::service_name).unwrap_or_default(),
            follow: self.follow,
            since_seconds: self.since.map(|since| u32::try_from(since.as_secs()).unwrap_or(u32::MAX)),
        };
        let mut position = Position::default();
        loop {
            self.watch(context, &client, &request, &mut position).await?;
            if !self.follow {
                return Ok(Exit::Success);
            }
            tokio::time::sleep(RESUME_DELAY).await;
            if position.unix_ms > 0 {
                let ago_ms = context.now_unix_ms().saturating_sub(position.unix_ms).max(0);
                request.since_seconds = u32::try_from(ago_ms / 1_000 + 2).ok();
            }
        }
    }

    /// Prints events until the stream ends. With `--follow`, a lost connection counts as a normal end.
    async fn watch(
        &self,
        context: &Context,
        client: &Client,
        request: &WatchEventsRequest,
        position: &mut Position,
    ) -> Result<(), Failure> {
        let mut events = client.open(request.clone()).await?;
        loop {
            match events.message().await {
                Ok(Some(event)) => {
                    if position.advance(&event) {
                        print(context, &event)?;
                    }
                }
                Ok(None) => return Ok(()),
                Err(status) if self.follow && is_connection_loss(&status) => return Ok(()),
                Err(status) => return Err(from_status(&status)),
            }
        }
    }
}

fn print(context: &Context, event: &Event) -> Result<(), Failure> {
    context.output.record(event, || {
        let (time, name, message) = view::admin::event(event);
        format!(
            "{}  {}  {message}",
            context.output.styled(TextStyle::Dim, &time),
            context.output.styled(TextStyle::Bold, &format!("{name:NAME_WIDTH$}"))
        )
    })
}

// === impl Position ===

impl Position {
    /// Advances the position to `event`. Returns false if the event has already been printed.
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
    fn a_repeated_event_is_printed_once() {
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
