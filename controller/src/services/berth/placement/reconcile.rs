//! The reconcilers of the scheduling API.

use std::time::Duration;

use berth_planners::{Plan, Policy};
use berth_process::reconcile::{Handle, Status};
use berth_process::shutdown::Shutdown;
use berth_state::state::State;
use berth_types::core::id::{ClusterName, Ids};
use berth_types::core::time::Timestamp;

use crate::reconcile::{Context, Group, RegionalKey, row};

/// How often each cluster is checked for tasks to move. State changes do not trigger a check, because checking a large
/// cluster is expensive. Room for the tasks of a lost host does not wait for it.
const REBALANCE_RESYNC: Duration = Duration::from_secs(5);

#[derive(Debug)]
struct Rebalance(Handle<RegionalKey<ClusterName>>);

pub(super) fn start_rebalance(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(Rebalance(row("rebalance", REBALANCE_RESYNC, clusters, context, plan_rebalance).start(shutdown)))
}

impl Group for Rebalance {
    fn statuses(&self) -> Vec<Status> {
        vec![self.0.status()]
    }

    fn wake_all(&self) {
        self.0.wake_all();
    }
}

fn clusters(view: &State) -> Vec<ClusterName> {
    view.clusters().map(|cluster| cluster.name.clone()).collect()
}

fn plan_rebalance(context: &Context, view: &State, cluster: &ClusterName, now: Timestamp) -> Plan {
    let mut ids = Ids::from_seed(context.entropy.u128());
    let policy = Policy { level: (context.view)().level(), ..Policy::clone(&context.policy) };
    // Both planners move tasks, so they take turns.
    let mut plan = berth_scheduler::room::plan(view, cluster, now, &policy, &mut ids);
    if plan.has_no_commands() {
        plan.merge(berth_scheduler::rebalance::plan(view, cluster, now, &policy, &mut ids));
    }
    plan
}
