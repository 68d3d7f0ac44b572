//! `berth service events`: prints the ECS service events of services.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::ecs::v1::ServiceEvent;
use clap::Args;

use crate::api;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::output::TextStyle;
use crate::time::date_time;

/// Show service events
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  berth service events web\n  berth service events web -f --tail 0")]
pub(crate) struct Events {
    /// The services
    #[arg(required = true)]
    names: Vec<String>,
    /// Stream new events
    #[arg(short, long)]
    follow: bool,
    /// Number of most recent events to show
    #[arg(long, value_name = "COUNT")]
    tail: Option<usize>,
}

/// The poll interval of `--follow`. People read these events, so a delay of a second is acceptable.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

// === impl Events ===

impl Events {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let session = if self.follow { session.for_waits() } else { session.clone() };
        let mut seen = BTreeSet::new();
        let mut skip = self.tail;
        loop {
            let response = api::services(&session, &self.names).await?;
            api::ensure_all_found(
                &response.failures,
                "service",
                "`berth service list` shows the services of the cluster",
            )?;
            let mut news: Vec<&ServiceEvent> = response
                .services
                .iter()
                .flat_map(|service| &service.events)
                .filter(|event| seen.insert(event.id().to_owned()))
                .collect();
            // The API returns the newest event first; print the oldest first.
            news.reverse();
            news.sort_by_key(|event| event.created_at.map(|at| (at.seconds, at.nanos)));
            let hidden = skip.take().map_or(0, |tail| news.len().saturating_sub(tail));
            for event in &news[hidden..] {
                let time = context.output.styled(TextStyle::Dim, &date_time(event.created_at.as_ref()));
                context.output.record(*event, || format!("{time}  {}", event.message()))?;
            }
            if !self.follow {
                return Ok(());
            }
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
    }
}
