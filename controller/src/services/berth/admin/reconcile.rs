//! Starts the reconciler that removes finished resources.

use std::time::Duration;

use berth_planners::Plan;
use berth_process::shutdown::Shutdown;
use berth_state::state::State;
use berth_types::core::time::Timestamp;

use crate::reconcile::{Context, Group, WholeRegion, row, whole_region};

/// The interval at which the reaper checks for finished resources.
const REAPER_RESYNC: Duration = Duration::from_secs(60);

pub(super) fn start_reaper(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(row("reaper", REAPER_RESYNC, whole_region, context, plan_reaper).start(shutdown))
}

fn plan_reaper(context: &Context, view: &State, _: &WholeRegion, _: Timestamp) -> Plan {
    context.expire(|now| berth_planners::ecs::reaper::plan(view, now, &context.policy))
}
