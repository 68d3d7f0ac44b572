//! The reconciler of Auto Scaling groups.

use std::time::Duration;

use berth_planners::Plan;
use berth_process::reconcile::{Handle, Status};
use berth_process::shutdown::Shutdown;
use berth_state::autoscaling::view::machine_of;
use berth_state::change::Change;
use berth_state::state::State;
use berth_types::core::id::Ids;
use berth_types::core::time::Timestamp;

use crate::reconcile::{Context, Group, RegionalKey, row};

pub(super) mod scaling;

/// The resync interval: how soon a group notices that tasks have ended, or that its launch template or capacity
/// provider has changed.
const RESYNC: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct Groups(Handle<RegionalKey<String>>);

pub(super) fn start(context: &Context, shutdown: &Shutdown) -> Box<dyn Group> {
    Box::new(Groups(
        row("capacity", RESYNC, names, context, |context, view, name, now| plan(context, view, name, now))
            .start(shutdown),
    ))
}

impl Group for Groups {
    fn statuses(&self) -> Vec<Status> {
        vec![self.0.status()]
    }

    fn wake(&self, view: &State, change: &Change) {
        let poke =
            |name: &str| self.0.wake(RegionalKey { region: view.region().cloned(), key: name.to_owned() });
        if let Change::Group(name) = change {
            if name.is_empty() { self.0.wake_all() } else { poke(name) }
        } else if let Change::Task { id, .. } = change {
            let Some(task) = view.task(*id).filter(|task| task.is_queued()) else { return };
            let is_near = |name: &str| {
                view.asg().status(name).is_some_and(|status| status.cluster.as_ref() == Some(&task.cluster))
            };
            let groups =
                view.asg().groups().filter(|group| group.tuning.backs_fargate || is_near(&group.name));
            groups.for_each(|group| poke(&group.name));
        } else if let Change::Instance { id, .. } = change {
            // When a container instance changes, reconcile its group only if the machine is joining or leaving. The
            // instance of a busy host changes with every task.
            let name = view.instance(*id).map(|instance| instance.spec.ec2_instance_id()).unwrap_or_default();
            let is_settled = machine_of(view, *id).is_some_and(|machine| machine.is_active());
            view.asg()
                .machine(name)
                .filter(|_| !is_settled)
                .into_iter()
                .for_each(|machine| poke(&machine.group));
        }
    }

    fn wake_all(&self) {
        self.0.wake_all();
    }
}

fn names(view: &State) -> Vec<String> {
    view.asg().groups().map(|group| group.name.clone()).collect()
}

fn plan(context: &Context, view: &State, name: &str, now: Timestamp) -> Plan {
    let mut ids = Ids::from_seed(context.entropy.u128());
    berth_planners::autoscaling::plan(view, &(context.view)(), name, now, &mut ids)
}
