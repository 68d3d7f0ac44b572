//! The reconciler that sends events for repeats and coverage, and deletes old findings.

use std::time::Duration;

use berth_planners::guardduty as plan;
use berth_process::reconcile::{Handle, Status};
use berth_process::shutdown::Shutdown;
use berth_state::state::State;

use crate::reconcile::{Context, Group, RegionalKey, row};

/// Coverage depends on every host and task, so a timer costs less than a run for each change.
const RESYNC: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Detectors(Handle<RegionalKey<String>>);

pub(super) fn start(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    let keys =
        |state: &State| if state.guardduty().is_empty() { Vec::new() } else { vec!["detector".to_owned()] };
    Box::new(Detectors(
        row("guardduty", RESYNC, keys, context, |context, state, _, now| {
            let (silent, _) = (context.liveness)(state);
            let mut plan = plan::plan(state, now);
            plan.merge(plan::silence(state, &silent));
            plan.merge(context.expire(|now| plan::expire(state, now)));
            plan
        })
        .start(shutdown),
    ))
}

impl Group for Detectors {
    fn statuses(&self) -> Vec<Status> {
        vec![self.0.status()]
    }
}
