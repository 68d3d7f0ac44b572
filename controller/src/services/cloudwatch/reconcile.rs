//! The reconcilers of CloudWatch.

use std::time::Duration;

use berth_model::change::Change;
use berth_model::cloudwatch;
use berth_model::core::id::Ids;
use berth_model::core::time::Timestamp;
use berth_model::plan::Plan;
use berth_model::state::State;
use berth_process::reconcile::{Handle, Status};
use berth_process::shutdown::Shutdown;

use crate::reconcile::{At, Context, Everything, Group, once, row};

/// The interval at which alarms are evaluated. Their data points cover whole minutes.
const ALARM_RESYNC: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Alarms(Handle<At<Everything>>);

pub(super) fn start_alarms(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(Alarms(row("alarm", ALARM_RESYNC, once, context, plan_alarms).start(shutdown)))
}

impl Group for Alarms {
    fn statuses(&self) -> Vec<Status> {
        vec![self.0.status()]
    }

    fn wake(&self, view: &State, change: &Change) {
        if matches!(change, Change::Alarm(_)) {
            self.0.poke(At { region: view.region().cloned(), key: Everything });
        }
    }

    fn wake_all(&self) {
        self.0.poke_all();
    }
}

fn plan_alarms(context: &Context, view: &State, _: &Everything, now: Timestamp) -> Plan {
    if view.cloudwatch().alarms().next().is_none() {
        return Plan::default();
    }
    let mut ids = Ids::from_seed(context.entropy.u128());
    cloudwatch::plan::plan(view, &(context.measured)(view), now, &mut ids)
}
