//! The reconcilers of Elastic Load Balancing.

use std::time::Duration;

use berth_planners::Plan;
use berth_process::reconcile::{Handle, Status};
use berth_process::shutdown::Shutdown;
use berth_state::change::Change;
use berth_state::state::State;
use berth_types::core::time::Timestamp;

use crate::reconcile::{Context, Group, RegionalKey, WholeRegion, row, whole_region};

/// The interval at which the proxies' target health reports are checked.
const TRAFFIC_RESYNC: Duration = Duration::from_millis(500);

/// The interval between checks for a lost proxy that holds virtual IPs.
const ADDRESS_RESYNC: Duration = Duration::from_millis(250);

#[derive(Debug)]
struct Traffic(Handle<RegionalKey<WholeRegion>>);

pub(super) fn start_traffic(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(Traffic(row("traffic", TRAFFIC_RESYNC, whole_region, context, plan_traffic).start(shutdown)))
}

impl Group for Traffic {
    fn statuses(&self) -> Vec<Status> {
        vec![self.0.status()]
    }

    fn wake(&self, view: &State, change: &Change) {
        if let Change::Task { id, .. } = change
            && view.task(*id).is_some_and(|task| task.is_draining_briefly())
        {
            self.0.wake(RegionalKey { region: view.region().cloned(), key: WholeRegion });
        }
    }
}

pub(super) fn start_addresses(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(row("address", ADDRESS_RESYNC, whole_region, context, plan_addresses).start(shutdown))
}

fn plan_traffic(context: &Context, view: &State, _: &WholeRegion, now: Timestamp) -> Plan {
    (context.target_health)(view, now)
}

fn plan_addresses(context: &Context, view: &State, _: &WholeRegion, _: Timestamp) -> Plan {
    // The addresses of a drill are those of its original.
    if view.elb().addresses().next().is_none() || (context.view)().is_drill() {
        return Plan::default();
    }
    (context.holders)(view)
        .map(|proxies| berth_planners::elbv2::address::plan(view, &proxies))
        .unwrap_or_default()
}
