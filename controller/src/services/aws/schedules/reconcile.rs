//! The reconciler that fires schedules and scheduled rules.

use std::time::Duration;

use berth_planners::{Plan, schedules as plan};
use berth_process::reconcile::{Handle, Status};
use berth_process::shutdown::Shutdown;
use berth_state::change::Change;
use berth_state::schedules::view;
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use berth_types::schedules::JobKey;

use crate::reconcile::{Context, Group, RegionalKey, row};

/// Timers are monotonic, so this interval bounds how long a schedule takes to notice a jump of the wall clock.
const RESYNC: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Jobs(Handle<RegionalKey<JobKey>>);

pub(super) fn start(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    let keys = |state: &State| view::keys(state).into_iter().collect();
    Box::new(Jobs(row("schedule", RESYNC, keys, context, plan_job).start(shutdown)))
}

fn plan_job(context: &Context, state: &State, key: &JobKey, now: Timestamp) -> Plan {
    if (context.view)().is_drill() { plan::plan_paused(state, key, now) } else { plan::plan(state, key, now) }
}

impl Group for Jobs {
    fn statuses(&self) -> Vec<Status> {
        vec![self.0.status()]
    }

    fn wake(&self, state: &State, change: &Change) {
        if let Change::Job(key) = change {
            self.0.wake(RegionalKey { region: state.region().cloned(), key: key.clone() });
        }
    }

    fn wake_all(&self) {
        self.0.wake_all();
    }
}
