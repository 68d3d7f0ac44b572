//! `berth instance interrupt`: interrupts the `FARGATE_SPOT` tasks on container instances, to reclaim their capacity.

use berth_proto::scheduler::v1::InterruptInstancesRequest;
use clap::Args;

use super::ids;
use crate::api;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::view;

/// Interrupt the FARGATE_SPOT tasks on instances
#[derive(Debug, Args)]
#[command(after_help = "\
Spot tasks stop within two minutes; services start replacements first. No Spot task is placed on the
instance until --end. An instance with the attribute berth.spot-hours, such as 20:00-06:00 (UTC), is
interrupted automatically outside those hours.

Examples:
  berth instance interrupt 3f2a91c0b7e4
  berth instance interrupt 3f2a91c0b7e4 --end
  berth instance attribute put 3f2a91c0b7e4 berth.spot-hours=20:00-06:00")]
pub(crate) struct Interrupt {
    /// Host names, instance IDs, ID prefixes or ARNs
    #[arg(required = true)]
    instances: Vec<String>,
    /// End the interruption and allow Spot tasks again
    #[arg(long)]
    end: bool,
}

// === impl Interrupt ===

impl Interrupt {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let request = InterruptInstancesRequest {
            cluster: session.cluster.clone(),
            container_instances: api::expand_instance_ids(session, &self.instances).await?,
            end: self.end,
        };
        let response = session.client.call(request).await?;
        let table = view::instance::table(&response.container_instances, context.now_unix_ms());
        let names = || ids(&response.container_instances);
        context.output.result(&response, names, || context.output.table(&table, ""))?;
        api::ensure_all_found(
            &response.failures,
            "container instance",
            "`berth instance list` shows all instances",
        )
    }
}
