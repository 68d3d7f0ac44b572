//! The reconcilers of CloudWatch.

use std::time::Duration;

use berth_planners::Plan;
use berth_process::reconcile::{Handle, Status};
use berth_process::shutdown::Shutdown;
use berth_state::change::Change;
use berth_state::state::State;
use berth_types::core::id::Ids;
use berth_types::core::time::Timestamp;

use crate::reconcile::{Context, Group, RegionalKey, WholeRegion, row, whole_region};

/// The interval at which alarms are evaluated. Their data points cover whole minutes.
const ALARM_RESYNC: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Alarms(Handle<RegionalKey<WholeRegion>>);

pub(super) fn start_alarms(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(Alarms(row("alarm", ALARM_RESYNC, whole_region, context, plan_alarms).start(shutdown)))
}

impl Group for Alarms {
    fn statuses(&self) -> Vec<Status> {
        vec![self.0.status()]
    }

    fn wake(&self, view: &State, change: &Change) {
        if matches!(change, Change::Alarm(_)) {
            self.0.wake(RegionalKey { region: view.region().cloned(), key: WholeRegion });
        }
    }

    fn wake_all(&self) {
        self.0.wake_all();
    }
}

fn plan_alarms(context: &Context, view: &State, _: &WholeRegion, now: Timestamp) -> Plan {
    if view.cloudwatch().alarms().next().is_none() {
        return Plan::default();
    }
    let mut ids = Ids::from_seed(context.entropy.u128());
    berth_planners::cloudwatch::plan(view, &(context.metrics)(view), now, &mut ids)
}
