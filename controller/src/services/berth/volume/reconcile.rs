//! The reconciler that frees unused archives.

use std::time::Duration;

use berth_planners::Plan;
use berth_process::shutdown::Shutdown;
use berth_state::state::State;
use berth_types::core::time::Timestamp;

use crate::reconcile::{Context, Group, WholeRegion, row, whole_region};

/// The interval between checks. Archives are retained for days, so it need not be short.
const EXPIRY_RESYNC: Duration = Duration::from_secs(600);

pub(super) fn start_expiry(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(row("archive-expiry", EXPIRY_RESYNC, whole_region, context, plan_expiry).start(shutdown))
}

fn plan_expiry(context: &Context, view: &State, _: &WholeRegion, _: Timestamp) -> Plan {
    let mut plan = context.expire(|now| berth_planners::archive::plan(view, now));
    plan.merge(context.expire(|now| berth_planners::retention::plan(view, now)));
    plan
}
