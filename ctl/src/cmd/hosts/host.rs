//! `berth host`: manages the credentials and identities of hosts.

use std::net::Ipv4Addr;

use berth_proto::host::v1::{
    ListHostsRequest, ListHostsResponse, RevokeHostRequest, UpdateSharedKeysRequest,
};
use clap::Subcommand;

use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::view;

mod local;

/// Manage the credentials and identities of hosts
#[derive(Debug, Subcommand)]
pub(crate) enum Host {
    /// List the hosts that have joined, and who still uses the shared keys
    #[command(visible_alias = "ls")]
    List {
        /// Only the hosts that joined with this token
        #[arg(long, value_name = "ID")]
        token_id: Option<String>,
    },
    /// Revoke a host's credential and end its sessions
    #[command(after_help = "\
The host is declared lost, and its service tasks start elsewhere. Its containers keep running until you stop them.
To retire a healthy host, run `berth instance drain ID --wait` first.")]
    Revoke {
        /// Host ID, host name or container instance ID
        host: String,
    },
    /// Reject the shared agent.json and proxy.json of `berth init`
    DisableSharedKeys {
        /// Disconnect the agents and proxies that still use them
        #[arg(long)]
        force: bool,
    },
    /// Accept the shared agent.json and proxy.json again
    EnableSharedKeys,
    /// On a host, as root: make its agent, proxy and controller use another of its addresses
    SetAddress {
        /// The address at which other hosts reach this one
        #[arg(value_name = "IP")]
        address: Ipv4Addr,
    },
    /// On a machine that was refused as a copy, as root: take the place of an original that is gone
    #[command(after_help = "\
The writes since the snapshot are lost, unless a backup has them. To replace an original that still works, shut it
down and take a new snapshot instead; see \"Resize or move a machine\" in docs/operate/hosts.md.")]
    TakeOver,
}

// === impl Host ===

impl Host {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let (client, output) = (|| context.connect().map(|session| session.client), &context.output);
        match self {
            Self::SetAddress { address } => return local::set_address(context, address).await,
            Self::TakeOver => return local::take_over(context).await,
            Self::List { token_id } => {
                let token_id = token_id.unwrap_or_default();
                let listed = client()?.call(ListHostsRequest { token_id: token_id.clone() }).await?;
                let shared = if token_id.is_empty() { listed.shared_key_sessions.as_slice() } else { &[] };
                output.result(
                    &listed,
                    || listed.hosts.iter().map(|host| host.host_id.clone()).collect(),
                    || {
                        output.table(
                            &view::host::hosts(&listed.hosts, shared, context.now_unix_ms()),
                            "No host has joined with a token. `berth instance list` shows all hosts of the cluster.",
                        )
                    },
                )?;
                if output.is_human_readable() && listed.shared_keys_enabled {
                    output.note(&shared_keys(&listed));
                }
            }
            Self::Revoke { host } => {
                let revoked = client()?.call(RevokeHostRequest { host_id: host }).await?;
                let host = revoked.host.clone().unwrap_or_default();
                let text = || format!("Revoked host {} ({}).", host.host_id, host.name);
                output.result(&revoked, || vec![host.host_id.clone()], text)?;
            }
            Self::DisableSharedKeys { force } => {
                client()?.call(UpdateSharedKeysRequest { enabled: false, force }).await?;
                output.note("The shared agent and proxy keys are disabled.");
            }
            Self::EnableSharedKeys => {
                client()?.call(UpdateSharedKeysRequest { enabled: true, force: false }).await?;
                output.note("The shared agent and proxy keys are enabled.");
            }
        }
        Ok(Exit::Success)
    }
}

fn shared_keys(listed: &ListHostsResponse) -> String {
    if listed.shared_key_sessions.is_empty() {
        return "No connected host uses the shared keys. `berth host disable-shared-keys` disables them."
            .to_owned();
    }
    format!("Connected with a shared key: {}.", view::host::sessions(&listed.shared_key_sessions))
}
