//! `berth ps`: lists tasks and their hosts.

use clap::Args;

use crate::cmd::deployment::task::List;
use crate::context::Context;
use crate::failure::{Exit, Failure};

/// List tasks and their hosts
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  berth ps                        running, pending and stopping tasks
  berth ps web -o wide
  berth ps --all                  include stopped tasks
  berth ps -o json | jq '.tasks[].containers[].exitCode'")]
pub(crate) struct Ps {
    /// Only the tasks of this service, as with --service
    #[arg(value_name = "SERVICE", conflicts_with = "service")]
    name: Option<String>,
    #[command(flatten)]
    list: List,
}

// === impl Ps ===

impl Ps {
    pub(crate) async fn run(mut self, context: &Context) -> Result<Exit, Failure> {
        self.list.service = self.name.or(self.list.service);
        self.list.show(context, &context.connect()?).await?;
        Ok(Exit::Success)
    }
}
