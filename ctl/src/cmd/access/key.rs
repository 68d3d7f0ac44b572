//! `berth key`: manages access keys.

use berth_proto::admin::v1::{DeleteAccessKeyRequest, ListAccessKeysRequest, UpdateAccessKeyRequest};
use clap::Subcommand;

use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::view;

mod create;

/// Manage access keys
#[derive(Debug, Subcommand)]
pub(crate) enum Key {
    /// Create an access key; its secret is shown once
    Create(create::Create),
    /// List access keys, without their secrets
    #[command(visible_alias = "ls")]
    List,
    /// Disable an access key
    Disable {
        /// Access key ID
        id: String,
    },
    /// Enable a disabled access key
    Enable {
        /// Access key ID
        id: String,
    },
    /// Delete an access key permanently
    #[command(visible_alias = "rm")]
    Delete {
        /// Access key ID
        id: String,
    },
}

// === impl Key ===

impl Key {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let client = context.connect()?.client;
        match self {
            Self::Create(create) => create.run(context, &client).await?,
            Self::List => {
                let response = client.call(ListAccessKeysRequest {}).await?;
                context.output.result(
                    &response,
                    || response.access_keys.iter().map(|key| key.access_key_id.clone()).collect(),
                    || {
                        let table = view::key::keys(&response.access_keys, context.now_unix_ms());
                        context.output.table(&table, "There is no access key.")
                    },
                )?;
            }
            Self::Disable { id } => set(context, id, false).await?,
            Self::Enable { id } => set(context, id, true).await?,
            Self::Delete { id } => {
                client.call(DeleteAccessKeyRequest { access_key_id: id.clone() }).await?;
                context.output.note(&format!("Deleted access key {id}."));
            }
        }
        Ok(Exit::Success)
    }
}

async fn set(context: &Context, id: String, enabled: bool) -> Result<(), Failure> {
    let client = context.connect()?.client;
    client.call(UpdateAccessKeyRequest { access_key_id: id.clone(), enabled }).await?;
    context.output.note(&format!("{} access key {id}.", if enabled { "Enabled" } else { "Disabled" }));
    Ok(())
}
