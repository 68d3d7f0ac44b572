//! `berth events`: prints and follows cluster events.

use std::time::Duration;

use berth_proto::admin::v1::{Event, WatchEventsRequest};
use clap::Args;

use crate::api;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::output::TextStyle;
use crate::subject::{Access, complete_names};
use crate::time::parse_duration;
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

// === impl Events ===

impl Events {
    pub(crate) async fn run(mut self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        if !self.all_clusters {
            Box::pin(complete_names(context, &session, self.service.as_mut_slice(), Access::Read)).await?;
        }
        let client = if self.follow { session.for_waits().client } else { session.client };
        let request = WatchEventsRequest {
            cluster: if self.all_clusters { String::new() } else { session.cluster },
            service: self.service.as_deref().map(api::service_name).unwrap_or_default(),
            follow: self.follow,
            since_seconds: self.since.map(|since| u32::try_from(since.as_secs()).unwrap_or(u32::MAX)),
        };
        berth_client::events::read(&client, &context.clock, request, |event| print(context, event)).await?;
        Ok(Exit::Success)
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
