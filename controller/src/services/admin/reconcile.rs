//! Starts the reconciler that removes finished resources once their retention period has ended.

use std::time::Duration;

use berth_model::core::time::Timestamp;
use berth_model::ecs;
use berth_model::plan::Plan;
use berth_model::state::State;
use berth_process::shutdown::Shutdown;

use crate::reconcile::{Context, Group, WholeRegion, row, whole_region};

/// The interval at which the reaper checks for finished resources.
const REAPER_RESYNC: Duration = Duration::from_secs(60);

pub(super) fn start_reaper(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(row("reaper", REAPER_RESYNC, whole_region, context, plan_reaper).start(shutdown))
}

fn plan_reaper(context: &Context, view: &State, _: &WholeRegion, _: Timestamp) -> Plan {
    context.expire(|now| ecs::plan::reaper::plan(view, now, &context.policy))
}
