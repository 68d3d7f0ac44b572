//! Starts the reconciler that reboots hosts.

use std::time::Duration;

use berth_planners::Plan;
use berth_planners::ecs::disruption::Surroundings;
use berth_process::shutdown::Shutdown;
use berth_state::state::State;
use berth_types::core::time::Timestamp;

use crate::reconcile::{Context, Group, WholeRegion, row, whole_region};

/// The interval at which the progress of reboots is checked.
const RESYNC: Duration = Duration::from_millis(500);

/// The regions share their controllers, so the home region's key plans the reboots of all.
pub(crate) fn start(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    let keys = |view: &State| if view.region().is_none() { whole_region(view) } else { Vec::new() };
    Box::new(row("reboot", RESYNC, keys, context, plan).start(shutdown))
}

fn plan(context: &Context, _: &State, _: &WholeRegion, now: Timestamp) -> Plan {
    let whole = (context.view)();
    if !berth_planners::reboot::has_work(&whole) {
        return Plan::default();
    }
    let silent = whole.every_region().flat_map(|region| (context.liveness)(region).0.into_keys()).collect();
    let proxies = whole.every_region().flat_map(|region| (context.proxy_hosts)(region)).collect();
    berth_planners::reboot::plan(
        &Surroundings {
            silent,
            is_room_coming: berth_scheduler::room::is_coming,
            ..Surroundings::new(&whole, &(context.controllers)())
        },
        &proxies,
        now,
    )
}
