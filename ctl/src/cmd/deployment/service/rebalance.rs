//! `berth service rebalance`: moves running tasks to the instances that the scheduler would choose for them now.

use berth_proto::scheduler::v1::RebalanceRequest;
use clap::Args;

use crate::api;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::host_names::HostNames;
use crate::names::short;
use crate::view;

/// Move running tasks to where they would be placed now
#[derive(Debug, Args)]
#[command(after_help = "\
Each replacement starts before the old task stops. At most 10% of a service's tasks move at a time. The
command does not wait for the moves to finish.

Examples:
  berth service rebalance --dry-run
  berth service rebalance web")]
pub(crate) struct Rebalance {
    /// The service [default: every service of the cluster]
    name: Option<String>,
    /// Show the planned moves without making them
    #[arg(long)]
    dry_run: bool,
}

// === impl Rebalance ===

impl Rebalance {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let request = RebalanceRequest {
            cluster: session.cluster.clone(),
            service: self.name.as_deref().map(api::service_name).unwrap_or_default(),
            dry_run: self.dry_run,
        };
        let response = session.client.call(request).await?;
        let tasks = || response.moves.iter().map(|one| short(&one.task_arn).to_owned()).collect();
        let ends = response
            .moves
            .iter()
            .flat_map(|one| [&one.from_container_instance_arn, &one.to_container_instance_arn]);
        let hosts = HostNames::of(context, session, ends.map(String::as_str).collect()).await;
        let table = view::scheduler::moves(&response, &hosts);
        context.output.result(&response, tasks, || context.output.table(&table, "No task would move."))?;
        for why in &response.held_back {
            context.output.note(why);
        }
        Ok(())
    }
}
