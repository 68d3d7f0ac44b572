//! The reconciler of groups' scaling policies and scheduled actions.

use berth_planners::Plan;
use berth_planners::autoscaling::scaling;
use berth_process::shutdown::Shutdown;
use berth_state::state::State;
use berth_types::application_autoscaling::target_tracking::PERIOD;
use berth_types::core::time::Timestamp;

use crate::reconcile::{Context, Group, row};

pub(crate) fn start(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(row("group-scaling", PERIOD, scaled_groups, context, plan).start(shutdown))
}

fn scaled_groups(view: &State) -> Vec<String> {
    view.asg().scaling.iter().map(|(group, _)| group.to_owned()).collect()
}

#[expect(clippy::ptr_arg, reason = "it is a reference to the reconciler's key")]
fn plan(context: &Context, view: &State, group: &String, now: Timestamp) -> Plan {
    scaling::plan(view, group, (&(context.group_loads)(view, group, now), &(context.metrics)(view)), now)
}
