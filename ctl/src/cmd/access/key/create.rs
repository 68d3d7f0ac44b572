//! `berth key create`: creates an access key and prints its secret.

use std::time::Duration;

use berth_proto::admin::v1::{CreateAccessKeyRequest, DeleteAccessKeyRequest};
use clap::Args;

use crate::client::Client;
use crate::context::Context;
use crate::failure::Failure;
use crate::time::parse_duration;
use crate::view;

#[derive(Debug, Args)]
#[command(after_help = "\
A key works for the CLI, the console, AWS clients and gRPC (see `berth token`).
With --role, --cluster or BERTH_CLUSTER limits the key to that ECS cluster. Without --role, the key is an
administrator of all clusters.

Roles:
  viewer    reads state, logs and metrics; no secret values, no exec
  deployer  also deploys services and runs tasks; no exec, no host access, no IAM
  admin     everything; with --cluster, a deployer that may also exec and manage that cluster's volumes

Examples:
  berth key create --role deployer --cluster shop --expires 90d --description 'deploy pipeline'
  AWS_ENDPOINT_URL=http://c1:7402 AWS_ACCESS_KEY_ID=... AWS_SECRET_ACCESS_KEY=... aws ecs list-clusters")]
pub(crate) struct Create {
    /// What the key may do [default: admin]
    #[arg(long, value_parser = ["viewer", "deployer", "admin"])]
    role: Option<String>,
    /// Stop working after this time, such as 12h or 90d
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    expires: Option<Duration>,
    /// Description
    #[arg(long, default_value = "", value_name = "TEXT")]
    description: String,
}

// === impl Create ===

impl Create {
    pub(super) async fn run(self, context: &Context, client: &Client) -> Result<(), Failure> {
        let cluster = context.overrides.cluster.clone();
        if self.role.is_none() && cluster.is_some() {
            context.output.note("Without --role, the key is not limited to a cluster.");
        }
        let request = CreateAccessKeyRequest {
            description: self.description,
            cluster: cluster.filter(|_| self.role.is_some()).unwrap_or_default(),
            role: self.role.unwrap_or_else(|| "admin".to_owned()),
            lifetime_s: self.expires.map(|lifetime| lifetime.as_secs()),
        };
        let made = client.call(request.clone()).await?;
        let key = made.access_key.clone().unwrap_or_default();
        let id = key.access_key_id.clone();
        // Older controller releases ignore the requested role, cluster and lifetime, and create an administrator key.
        let is_as_requested = key.role == request.role
            && key.cluster.is_none() == request.cluster.is_empty()
            && key.expires_at.is_some() == request.lifetime_s.is_some();
        if !is_as_requested {
            client.call(DeleteAccessKeyRequest { access_key_id: id }).await?;
            return Err(Failure::rejected("this controller does not support --role or --expires")
                .hint("upgrade the controllers"));
        }
        let table = view::key::created(&id, &made.secret_access_key);
        context.output.result(
            &made,
            || vec![id.clone()],
            || context.output.table(&table, "There is no key."),
        )?;
        let (role, expiry) = (view::key::role(&key), view::key::expiry(&key, context.now_unix_ms()));
        context
            .output
            .note(&format!("Role: {role}. Expires: {expiry}. Save the secret: it cannot be shown again."));
        crate::cmd::access::iam::enforce::remind(context, client).await;
        Ok(())
    }
}
