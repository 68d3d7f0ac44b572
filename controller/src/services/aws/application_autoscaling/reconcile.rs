//! The reconcilers of Application Auto Scaling.

use std::time::Duration;

use berth_planners::Plan;
use berth_process::shutdown::Shutdown;
use berth_state::state::State;
use berth_types::application_autoscaling::target_tracking::PERIOD;
use berth_types::core::id::{Ids, ServiceKey};
use berth_types::core::time::Timestamp;
use berth_validation::ecs::service::lifetime;

use crate::reconcile::{Context, Group, WholeRegion, row, whole_region};

/// The interval between checks for idle and expired services. Waking for a request does not wait for it.
const SLEEP_RESYNC: Duration = Duration::from_secs(1);

pub(super) fn start_scaling(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(row("autoscaling", PERIOD, scaled_services, context, plan_scaling).start(shutdown))
}

pub(super) fn start_sleep(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(row("sleep", SLEEP_RESYNC, whole_region, context, plan_sleep).start(shutdown))
}

fn plan_sleep(context: &Context, view: &State, _: &WholeRegion, now: Timestamp) -> Plan {
    let mut plan = (context.sleep)(view, now, &mut Ids::from_seed(context.entropy.u128()));
    plan.commands.extend(lifetime::expire_next(view, context.proposer.expiry_time()));
    plan
}

fn scaled_services(view: &State) -> Vec<ServiceKey> {
    view.autoscaling().targets().map(|target| target.service.clone()).collect()
}

fn plan_scaling(context: &Context, view: &State, key: &ServiceKey, now: Timestamp) -> Plan {
    let mut ids = Ids::from_seed(context.entropy.u128());
    berth_planners::application_autoscaling::plan(
        view,
        key,
        (&(context.loads)(view, key, now), &(context.metrics)(view)),
        now,
        &mut ids,
    )
}
