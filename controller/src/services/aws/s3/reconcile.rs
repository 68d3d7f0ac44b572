//! The reconciler that applies the lifecycle rules of S3 buckets.

use std::time::Duration;

use berth_planners::Plan;
use berth_process::shutdown::Shutdown;
use berth_state::state::State;
use berth_types::core::time::Timestamp;

use crate::reconcile::{Context, Group, WholeRegion, row, whole_region};

/// The interval between checks for expired objects. Lifecycle rules count in days, so it need not be short.
const EXPIRY_RESYNC: Duration = Duration::from_secs(600);

pub(super) fn start_expiry(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(row("object-expiry", EXPIRY_RESYNC, whole_region, context, plan_expiry).start(shutdown))
}

fn plan_expiry(context: &Context, view: &State, _: &WholeRegion, _: Timestamp) -> Plan {
    // Buckets are shared by all regions, so plan object expiry only once, when reconciling the home region.
    if view.region().is_some() {
        Plan::default()
    } else {
        context.expire(|now| berth_planners::s3::plan(&(context.view)(), now))
    }
}
