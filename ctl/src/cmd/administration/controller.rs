//! `berth controller`: lists and removes controllers, names lost content, and resets the cluster time.

use berth_proto::admin::v1::{
    ListControllersRequest, ListLostContentRequest, RemoveControllerRequest, ResetClusterTimeRequest,
};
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
    /// Remove a controller permanently; rejected if the rest would have no quorum, or lack its data
    #[command(visible_alias = "rm")]
    Remove {
        /// Controller ID or ID prefix
        id: String,
    },
    /// List the images and S3 objects whose content is lost
    LostContent,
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
            Self::LostContent => {
                let lost = client.call(ListLostContentRequest {}).await?;
                let line = |name: &String| format!("{}\n", name.escape_debug());
                context.output.result(
                    &lost,
                    || lost.names.clone(),
                    || lost.names.iter().map(line).collect(),
                )?;
                if lost.names.is_empty() {
                    context.output.note("No content is lost.");
                } else if lost.omitted > 0 {
                    context.output.note(&format!("{} more are not shown.", lost.omitted));
                }
            }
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
                if !one.reachable {
                    context.output.note("Keep its disk until `berth controller lost-content` lists nothing.");
                }
            }
        }
        Ok(Exit::Success)
    }
}
