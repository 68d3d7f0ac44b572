//! `berth ps`: lists tasks and their hosts.

use clap::Args;

use super::task::List;
use crate::context::Context;
use crate::failure::{Exit, Failure};

/// List tasks and their hosts
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  berth ps                        running, pending and stopping tasks
  berth ps --service web -o wide
  berth ps --all                  include stopped tasks
  berth ps -o json | jq '.tasks[].containers[].exitCode'")]
pub(crate) struct Ps {
    #[command(flatten)]
    list: List,
}

// === impl Ps ===

impl Ps {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        self.list.show(context, &context.connect()?).await?;
        Ok(Exit::Success)
    }
}
