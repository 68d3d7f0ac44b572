//! Starts the reconciler that quarantines standalone tasks, and deletes old records. Services quarantine their own tasks.

use std::time::Duration;

use berth_planners::Plan;
use berth_process::shutdown::Shutdown;
use berth_state::state::State;
use berth_types::core::time::Timestamp;

use crate::reconcile::{Context, Group, WholeRegion, row, whole_region};

/// The interval at which tasks with findings are checked, in the regions that use quarantine.
const RESYNC: Duration = Duration::from_secs(1);

pub(crate) fn start(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    let keys = |view: &State| if view.quarantine().is_empty() { Vec::new() } else { whole_region(view) };
    Box::new(row("quarantine", RESYNC, keys, context, plan).start(shutdown))
}

fn plan(context: &Context, view: &State, _: &WholeRegion, now: Timestamp) -> Plan {
    let mut plan = berth_scheduler::service::quarantine::plan(view, now);
    plan.merge(context.expire(|now| berth_scheduler::service::quarantine::expire(view, now)));
    plan
}
