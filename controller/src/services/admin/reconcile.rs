//! Starts the reconcilers that remove finished resources and that quarantine tasks.

use std::time::Duration;

use berth_model::core::time::Timestamp;
use berth_model::ecs;
use berth_model::plan::Plan;
use berth_model::state::State;
use berth_process::shutdown::Shutdown;

use crate::reconcile::{Context, Group, WholeRegion, row, whole_region};

/// The interval at which the reaper checks for finished resources.
const REAPER_RESYNC: Duration = Duration::from_secs(60);

/// The interval at which tasks with findings are checked, in the regions that use quarantine.
const QUARANTINE_RESYNC: Duration = Duration::from_secs(1);

pub(super) fn start_reaper(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(row("reaper", REAPER_RESYNC, whole_region, context, plan_reaper).start(shutdown))
}

fn plan_reaper(context: &Context, view: &State, _: &WholeRegion, _: Timestamp) -> Plan {
    context.expire(|now| ecs::plan::reaper::plan(view, now, &context.policy))
}

pub(super) fn start_quarantine(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    let keys = |view: &State| if view.quarantine().is_empty() { Vec::new() } else { whole_region(view) };
    Box::new(row("quarantine", QUARANTINE_RESYNC, keys, context, plan_quarantine).start(shutdown))
}

fn plan_quarantine(context: &Context, view: &State, _: &WholeRegion, now: Timestamp) -> Plan {
    let (silent, _) = (context.liveness)(view);
    let mut plan = ecs::plan::service::quarantine::plan(view, &silent, now, &context.policy);
    plan.merge(context.expire(|now| ecs::plan::service::quarantine::expire(view, now)));
    plan
}
