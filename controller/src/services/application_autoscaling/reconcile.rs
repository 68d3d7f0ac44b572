//! The reconcilers of Application Auto Scaling.

use berth_model::application_autoscaling;
use berth_model::application_autoscaling::target_tracking::PERIOD;
use berth_model::core::id::{Ids, ServiceKey};
use berth_model::core::time::Timestamp;
use berth_model::plan::Plan;
use berth_model::state::State;
use berth_process::shutdown::Shutdown;

use crate::reconcile::{Context, Group, row};

pub(super) fn start_scaling(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(row("autoscaling", PERIOD, scaled_services, context, plan_scaling).start(shutdown))
}

fn scaled_services(view: &State) -> Vec<ServiceKey> {
    view.autoscaling().targets().map(|target| target.service.clone()).collect()
}

fn plan_scaling(context: &Context, view: &State, key: &ServiceKey, now: Timestamp) -> Plan {
    let mut ids = Ids::from_seed(context.entropy.u128());
    application_autoscaling::plan::plan(
        view,
        key,
        (&(context.loads)(view, key, now), &(context.metrics)(view)),
        now,
        &mut ids,
    )
}
