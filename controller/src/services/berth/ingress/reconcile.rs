//! Starts the reconcilers that judge the hosts, and that choose those for ingress.

use std::time::Duration;

use berth_planners::Plan;
use berth_planners::ecs::verdict;
use berth_process::shutdown::Shutdown;
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use berth_types::ecs::instance_health;

use crate::reconcile::{Context, Group, WholeRegion, row};

/// The interval at which the hosts for ingress are checked.
const RESYNC: Duration = Duration::from_millis(500);

pub(crate) fn start(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    let keys = |view: &State| view.ingress().settings.program.iter().map(|_| WholeRegion).collect();
    Box::new(row("ingress", RESYNC, keys, context, plan).start(shutdown))
}

pub(crate) fn start_verdicts(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    let keys = |view: &State| Vec::from_iter(verdict::has_evidence(view).then_some(WholeRegion));
    Box::new(row("verdict", RESYNC, keys, context, plan_verdicts).start(shutdown))
}

fn plan_verdicts(context: &Context, view: &State, _: &WholeRegion, now: Timestamp) -> Plan {
    let level = (context.view)().level();
    if level < instance_health::LEVEL {
        return Plan::default();
    }
    verdict::plan(view, &(context.liveness)(view).0, level, now)
}

fn plan(context: &Context, view: &State, _: &WholeRegion, _: Timestamp) -> Plan {
    let (silent, _) = (context.liveness)(view);
    berth_planners::ingress::plan(view, &(context.proxy_hosts)(view), &silent)
}
