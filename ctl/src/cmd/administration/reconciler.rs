//! `berth reconciler`: shows the status of the leader's reconcilers and background jobs.

use berth_proto::admin::v1::ListReconcilersRequest;
use clap::Subcommand;

use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::view;

/// Inspect reconcilers and background jobs
#[derive(Debug, Subcommand)]
pub(crate) enum Reconciler {
    /// List the leader's reconcilers and background jobs, with their last run and errors
    #[command(visible_alias = "ls")]
    List,
}

// === impl Reconciler ===

impl Reconciler {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let Self::List = self;
        let response = context.connect()?.client.call(ListReconcilersRequest {}).await?;
        let table = view::admin::reconcilers(&response.reconcilers, context.now_unix_ms());
        context.output.result(
            &response,
            || response.reconcilers.iter().map(|one| one.name.clone()).collect(),
            || {
                context.output.table(
                    &table,
                    "No reconcilers are running. Check for a leader with `berth controller list`.",
                ) + &view::admin::failures(&response.reconcilers)
            },
        )?;
        Ok(Exit::Success)
    }
}
