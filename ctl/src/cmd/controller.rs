//! `berth controller`: lists and removes controllers, and resets the cluster time.

use berth_proto::admin::v1::{ListControllersRequest, RemoveControllerRequest, ResetClusterTimeRequest};
use clap::Subcommand;

use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::time::date_time;
use crate::view;

/// Manage controllers
#[derive(Debug, Subcommand)]
pub(crate) enum Controller {
    /// List controllers and show the leader
    #[command(visible_alias = "ls")]
    List,
    /// Remove a controller permanently; rejected if the rest would have no quorum
    #[command(visible_alias = "rm")]
    Remove {
        /// Controller ID or ID prefix
        id: String,
    },
    /// Set cluster time to a controller's clock, after a wrong clock has moved it
    ///
    /// Correct the clocks of all controllers first. Timestamps that are already stored do not change.
    ResetTime,
}

// === impl Controller ===

impl Controller {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let client = context.connect()?.client;
        let response = client.call(ListControllersRequest {}).await?;
        match self {
            Self::List => context.output.result(
                &response,
                || response.controllers.iter().map(|one| one.controller_id.clone()).collect(),
                || {
                    let table = view::admin::controllers(&response.controllers);
                    context.output.table(&table, "No controllers found.")
                        + &view::admin::controller_problems(&response.controllers)
                },
            )?,
            Self::ResetTime => {
                let reset = client.call(ResetClusterTimeRequest {}).await?;
                let (before, after) =
                    (date_time(reset.previous_time.as_ref()), date_time(reset.time.as_ref()));
                context.output.result(&reset, Vec::new, || {
                    format!("Cluster time was {before} and is now {after}.\n")
                })?;
            }
            Self::Remove { id } => {
                let mut fits = response.controllers.iter().filter(|one| one.controller_id.starts_with(&id));
                let (Some(one), None) = (fits.next(), fits.next()) else {
                    return Err(Failure::rejected(format!(
                        "`{id}` does not match exactly one controller id"
                    ))
                    .hint("`berth controller list` shows all controllers"));
                };
                client.call(RemoveControllerRequest { controller_id: one.controller_id.clone() }).await?;
                context.output.note(&format!(
                    "Removed controller {} at {}: stop it, and do not start it again with the same data.",
                    one.controller_id, one.address
                ));
            }
        }
        Ok(Exit::Success)
    }
}
