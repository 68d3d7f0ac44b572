//! Starts the reconciler that chooses the hosts for ingress.

use std::time::Duration;

use berth_planners::Plan;
use berth_process::shutdown::Shutdown;
use berth_state::state::State;
use berth_types::core::time::Timestamp;

use crate::reconcile::{Context, Group, WholeRegion, row};

/// The interval at which the hosts for ingress are checked.
const RESYNC: Duration = Duration::from_millis(500);

pub(crate) fn start(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    let keys = |view: &State| view.ingress().settings.program.iter().map(|_| WholeRegion).collect();
    Box::new(row("ingress", RESYNC, keys, context, plan).start(shutdown))
}

fn plan(context: &Context, view: &State, _: &WholeRegion, _: Timestamp) -> Plan {
    let (silent, _) = (context.liveness)(view);
    berth_planners::ingress::plan(view, &(context.proxy_hosts)(view), &silent)
}
