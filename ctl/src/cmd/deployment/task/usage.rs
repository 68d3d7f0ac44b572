//! `berth task usage`: shows the resource usage of a task's containers, and the progress of its image pulls.

use std::time::Duration;

use berth_proto::admin::v1::{ReadUsageRequest, ReadUsageResponse};
use clap::Args;

use crate::api;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::time::parse_duration;
use crate::view;

/// Show a task's resource usage; the host retains one hour of samples
#[derive(Debug, Args)]
#[command(after_help = "\
CPU is in CPU units (1024 per core). `-o json` shows every sample.

Examples:
  berth task usage 3f2a91c0b7e4
  berth task usage 3f2a91c0b7e4 --since 5m -o json")]
pub(crate) struct Usage {
    /// Task ID, ID prefix or ARN
    task: String,
    /// Time range, such as 90s, 5m or 1h
    #[arg(long, value_parser = parse_duration, value_name = "TIME", default_value = "1h")]
    since: Duration,
}

// === impl Usage ===

impl Usage {
    pub(crate) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let seconds = u32::try_from(self.since.as_secs()).unwrap_or(u32::MAX);
        let response = of_task(session, &self.task, Some(seconds)).await?;
        context.output.result(
            &response,
            || response.containers.iter().map(|container| container.name.clone()).collect(),
            || {
                let pulls = view::usage::pulls(&response.pulls, context.now_unix_ms());
                let table = context.output.table(
                    &view::usage::containers(&response.containers),
                    "No usage data yet. Running containers are sampled every five seconds.",
                );
                pulls.into_iter().map(|line| line + "\n").chain([table]).collect()
            },
        )
    }
}

/// Reads a task's resource usage from its agent.
pub(crate) async fn of_task(
    session: &Session,
    task: &str,
    since_seconds: Option<u32>,
) -> Result<ReadUsageResponse, Failure> {
    let task = api::expand_task_ids(session, &[task.to_owned()]).await?.pop().unwrap_or_default();
    let cluster = session.cluster.clone();
    session.client.call(ReadUsageRequest { cluster, task, since_seconds }).await
}
