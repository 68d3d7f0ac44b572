//! The reconciler of S3.

use std::time::Duration;

use berth_model::core::time::Timestamp;
use berth_model::plan::Plan;
use berth_model::s3;
use berth_model::state::State;
use berth_process::shutdown::Shutdown;

use crate::reconcile::{Context, Everything, Group, once, row};

/// Expiry is in days, so this need not be short.
const EXPIRY_RESYNC: Duration = Duration::from_secs(600);

pub(super) fn start_expiry(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(row("object-expiry", EXPIRY_RESYNC, once, context, plan_expiry).start(shutdown))
}

fn plan_expiry(context: &Context, view: &State, _: &Everything, _: Timestamp) -> Plan {
    // Buckets belong to the installation, so one region's round plans for all.
    if view.region().is_some() {
        Plan::default()
    } else {
        context.expire(|now| s3::plan::plan(&(context.view)(), now))
    }
}
