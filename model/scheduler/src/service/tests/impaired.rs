//! Tests services on instances whose container runtime or proxy hangs.

use std::time::Duration;

use berth_state::command::Command;
use berth_types::core::id::InstanceId;
use berth_types::ecs::instance_health::{Checks, ProxyFault};
use berth_types::ecs::task::TaskStatus;

use super::World;

pub(super) const HUNG_RUNTIME: Checks = Checks { is_runtime_impaired: true, proxy: None };

impl World {
    pub(super) fn set_health(&mut self, instance: u128, checks: Checks) {
        self.machine.must_apply(Command::SetInstanceHealth(InstanceId::new(instance), checks));
    }

    /// Simulates a minute during which instance 1 can neither start nor stop a container.
    fn run_with_hung_runtime(&mut self) {
        for _ in 0..60 {
            self.step();
            let tasks: Vec<_> =
                self.machine.state.tasks().filter(|task| !task.is_stopped()).cloned().collect();
            for task in tasks {
                match (task.instance == InstanceId::new(1), task.stop.is_some()) {
                    (true, true) => {
                        self.machine.observe(task.id, |seen| seen.last_status = TaskStatus::Stopping)
                    }
                    (false, true) => self.machine.end(task.id),
                    (false, false) if task.is_pending() => self.machine.run(task.id),
                    (_, false) => {}
                }
            }
            self.wait(Duration::from_secs(1));
        }
    }
}

#[test]
fn a_hung_host_gets_no_tasks_until_it_recovers() {
    let proxy = |fault| Checks { is_runtime_impaired: false, proxy: Some(fault) };
    for (checks, expected) in
        [(HUNG_RUNTIME, 0), (proxy(ProxyFault::Unresponsive), 0), (proxy(ProxyFault::Stopped), 1)]
    {
        let mut world = World::new(6);
        world.set_health(1, checks);
        world.run_until_idle();
        assert_eq!(world.wanted_on(1), expected, "{checks:?}");
        world.set_health(1, Checks::default());
        world.scale(12);
        world.run_until_idle();
        assert!(world.wanted_on(1) > expected, "{checks:?}");
    }
}

#[test]
fn healthy_tasks_stay_on_a_host_with_a_hung_runtime() {
    let mut world = World::new(6);
    world.run_until_idle();
    world.set_health(1, HUNG_RUNTIME);
    world.run_with_hung_runtime();
    assert_eq!((world.wanted().len(), world.wanted_on(1), world.stopping().len()), (6, 1, 0));
}

#[test]
fn a_deployment_completes_elsewhere_without_recording_a_stop() {
    let mut world = World::new(6);
    world.run_until_idle();
    world.deploy(|_| {});
    world.settle();
    assert_eq!(world.wanted_on(1), 2, "the new task was placed before the hang was detected");
    world.set_health(1, HUNG_RUNTIME);
    world.run_with_hung_runtime();
    assert!(world.service().steady && world.service().deployments.len() == 1);
    assert_eq!((world.wanted().len(), world.wanted_on(1), world.stopping().len()), (6, 0, 2));
}
