//! Starts the reconcilers that remove finished resources, quarantine tasks, choose the hosts for ingress and reboot hosts.

use std::time::Duration;

use berth_planners::Plan;
use berth_planners::ecs::disruption::Surroundings;
use berth_process::shutdown::Shutdown;
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use berth_types::{ecs, ingress, reboot};

use crate::reconcile::{Context, Group, WholeRegion, row, whole_region};

/// The interval at which the reaper checks for finished resources.
const REAPER_RESYNC: Duration = Duration::from_secs(60);

/// The interval at which tasks with findings are checked, in the regions that use quarantine.
const QUARANTINE_RESYNC: Duration = Duration::from_secs(1);

/// The interval at which the hosts for ingress and the progress of reboots are checked.
const HOSTS_RESYNC: Duration = Duration::from_millis(500);

pub(super) fn start_reaper(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(row("reaper", REAPER_RESYNC, whole_region, context, plan_reaper).start(shutdown))
}

fn plan_reaper(context: &Context, view: &State, _: &WholeRegion, _: Timestamp) -> Plan {
    context.expire(|now| berth_planners::ecs::reaper::plan(view, now, &context.policy))
}

pub(super) fn start_quarantine(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    let keys = |view: &State| if view.quarantine().is_empty() { Vec::new() } else { whole_region(view) };
    Box::new(row("quarantine", QUARANTINE_RESYNC, keys, context, plan_quarantine).start(shutdown))
}

fn plan_quarantine(context: &Context, view: &State, _: &WholeRegion, now: Timestamp) -> Plan {
    let (silent, _) = (context.liveness)(view);
    let mut plan = berth_scheduler::service::quarantine::plan(view, &silent, now, &context.policy);
    plan.merge(context.expire(|now| berth_scheduler::service::quarantine::expire(view, now)));
    plan
}

pub(super) fn start_ingress(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    let keys = |view: &State| view.ingress().settings.program.iter().map(|_| WholeRegion).collect();
    Box::new(row("ingress", HOSTS_RESYNC, keys, context, plan_ingress).start(shutdown))
}

fn plan_ingress(context: &Context, view: &State, _: &WholeRegion, _: Timestamp) -> Plan {
    let (silent, _) = (context.liveness)(view);
    berth_planners::ingress::plan(view, &(context.proxy_hosts)(view), &silent)
}

/// The regions share their controllers, so the home region's key plans the reboots of all.
pub(super) fn start_reboots(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    let keys = |view: &State| if view.region().is_none() { whole_region(view) } else { Vec::new() };
    Box::new(row("reboot", HOSTS_RESYNC, keys, context, plan_reboots).start(shutdown))
}

fn plan_reboots(context: &Context, _: &State, _: &WholeRegion, now: Timestamp) -> Plan {
    let whole = (context.view)();
    if !berth_planners::reboot::has_work(&whole) {
        return Plan::default();
    }
    let silent = whole.every_region().flat_map(|region| (context.liveness)(region).0.into_keys()).collect();
    let proxies = whole.every_region().flat_map(|region| (context.proxy_hosts)(region)).collect();
    berth_planners::reboot::plan(
        &Surroundings { silent, ..Surroundings::new(&whole, &(context.controllers)()) },
        &proxies,
        now,
    )
}
