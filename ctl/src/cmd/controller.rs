//! `berth controller`: who decides.

use berth_proto::admin::v1::{ListControllersRequest, RemoveControllerRequest};
use clap::Subcommand;

use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::view;

/// Controllers: who decides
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
                    context
                        .output
                        .table(&view::admin::controllers(&response.controllers), "No controllers found.")
                },
            )?,
            Self::Remove { id } => {
                let mut fits = response.controllers.iter().filter(|one| one.controller_id.starts_with(&id));
                let (Some(one), None) = (fits.next(), fits.next()) else {
                    return Err(Failure::refused(format!("`{id}` does not match exactly one controller id"))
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
