//! `berth join-token`: the tokens with which hosts join a cluster.

use std::time::Duration;

use berth_proto::host::v1::{CreateJoinTokenRequest, DeleteJoinTokenRequest, ListJoinTokensRequest};
use clap::{Subcommand, value_parser};

use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::time::{date_time, parse_duration};
use crate::view;

/// Manage the tokens with which hosts join
#[derive(Debug, Subcommand)]
pub(crate) enum JoinToken {
    /// Create a token and print the `berth join` command for it
    #[command(after_help = "\
The token is shown once. It is for the cluster that --cluster or the profile names.

Examples:
  berth join-token create
  berth join-token create --cluster prod --uses 10 --ttl 1d")]
    Create {
        /// How long the token is valid
        #[arg(long, default_value = "1h", value_parser = parse_duration, value_name = "DURATION")]
        ttl: Duration,
        /// How many hosts can join with it
        #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..), value_name = "COUNT")]
        uses: u32,
        /// Give the hosts no proxy credential, and so no access to load balancers' private keys
        #[arg(long)]
        no_proxy: bool,
        /// Description
        #[arg(long, default_value = "", value_name = "TEXT")]
        description: String,
    },
    /// List join tokens, without their secrets
    #[command(visible_alias = "ls")]
    List,
    /// Delete a join token; hosts that have joined are not affected
    #[command(visible_alias = "rm")]
    Delete {
        /// Token ID, or the whole token
        id: String,
    },
}

// === impl JoinToken ===

impl JoinToken {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (session, output) = (context.connect()?, &context.output);
        match self {
            Self::Create { ttl, uses, no_proxy, description } => {
                let ttl_seconds = u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX);
                if ttl_seconds == 0 {
                    return Err(Failure::usage("--ttl must be at least one second"));
                }
                let cluster = session.cluster.clone();
                let request =
                    CreateJoinTokenRequest { cluster, ttl_seconds, max_uses: uses, description, no_proxy };
                let created = session.client.call(request).await?;
                let token = created.join_token.clone().unwrap_or_default();
                output.note(&format!(
                    "Run this as root on the new host. Cluster: {}. Uses: {uses}. Expires: {}.",
                    token.cluster,
                    date_time(token.expires_at.as_ref())
                ));
                output.result(&created, || vec![token.token_id.clone()], || created.command.clone())?;
            }
            Self::List => {
                let listed = session.client.call(ListJoinTokensRequest {}).await?;
                output.result(
                    &listed,
                    || listed.join_tokens.iter().map(|token| token.token_id.clone()).collect(),
                    || output.table(&view::host::tokens(&listed.join_tokens), "There are no join tokens."),
                )?;
            }
            Self::Delete { id } => {
                let token_id = id.split('.').next().unwrap_or_default().to_owned();
                session.client.call(DeleteJoinTokenRequest { token_id: token_id.clone() }).await?;
                output.note(&format!("Deleted join token {token_id}."));
            }
        }
        Ok(Exit::Success)
    }
}
