//! Tests that a task which must stop first does so only for a prepared replacement.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_types::core::id::TaskId;
use berth_types::core::wire::Wire;
use berth_types::ecs::room::{LEVEL, STANDBY_CAPABILITY};
use berth_types::ecs::service::Rollout;
use berth_types::ecs::service::settings::{DeploymentSettings, RollingUpdate};
use berth_types::ecs::task::{Stop, StopCode, TaskStatus};

use super::{World, percent};

pub(super) const NO_IMAGE: &str = "CannotPullContainerError: no such image";

impl World {
    /// Creates a running service that stops first, on hosts that can prepare tasks.
    pub(super) fn stopping_first(desired: u32) -> Self {
        let mut world = Self::with(desired, percent(0, 100));
        world.machine.must_apply(Command::RaiseLevel(LEVEL));
        world.policy.level = LEVEL;
        for mut host in world.machine.state.instances().map(|it| (**it).clone()).collect::<Vec<_>>() {
            host.attributes.put(STANDBY_CAPABILITY, None);
            world.machine.register(host);
        }
        world.run_until_idle();
        world
    }

    pub(super) fn standbys(&mut self) -> Vec<TaskId> {
        self.settle();
        self.wanted().iter().filter(|task| task.is_standing_by()).map(|task| task.id).collect()
    }

    pub(super) fn end_with(&mut self, task: TaskId, code: StopCode, reason: &str) {
        let stop = Stop { code, reason: reason.into(), at: self.machine.now };
        self.machine.observe(task, |seen| (seen.last_status, seen.stop) = (TaskStatus::Stopped, Some(stop)));
    }

    /// Deploys with this pace. Returns the fewest and the most tasks that ran, and the seconds that it took.
    fn deploy_at(&mut self, pace: RollingUpdate) -> (usize, usize, u64) {
        let settings = DeploymentSettings { rolling_update: Some(pace), ..Default::default() };
        self.update(|update| update.settings = Some(settings));
        self.deploy(|_| {});
        let (mut fewest, mut most) = (usize::MAX, 0);
        for second in 0..500 {
            self.settle();
            if self.service().steady {
                return (fewest, most, second);
            }
            self.simulate_agents();
            let running = self.wanted().iter().filter(|task| task.is_running()).count();
            (fewest, most) = (fewest.min(running), most.max(running));
            self.wait(Duration::from_secs(1));
        }
        panic!("the deployment does not end: {:?}", self.messages());
    }
}

#[test]
fn the_old_task_stops_after_the_preparation_and_exits_before_the_new_one_starts() {
    let mut world = World::stopping_first(1);
    let old = world.wanted()[0].id;
    world.deploy(|_| {});
    let new = world.standbys()[0];
    assert!(world.task(old).is_running() && world.task(new).held.is_empty());
    world.simulate_agents();
    world.settle();
    assert_eq!(world.stopping()[0].id, old);
    world.machine.observe(old, |seen| seen.last_status = TaskStatus::Stopping);
    assert_eq!(world.standbys(), [new]);
    assert_eq!(world.task(new).shown_status(), TaskStatus::Provisioning);
    world.machine.end(old);
    assert_eq!(world.standbys(), []);
    assert_eq!((world.wanted()[0].id, world.task(new).held.memory_mib), (new, 100));
}

#[test]
fn a_failed_preparation_fails_the_deployment_whatever_the_restart_policy() {
    for (reason, bounds) in [
        (NO_IMAGE, percent(0, 100)),
        ("ResourceInitializationError: no such log group", percent(0, 100)),
        (NO_IMAGE, percent(0, 200)),
    ] {
        let mut world = World::stopping_first(1);
        let old = world.wanted()[0].id;
        let restart_policy =
            Some(pb::ServiceRestartPolicy { only_on_failure: Some(true), max_attempts: Some(0) });
        let spec = Wire::new(pb::Service { restart_policy, ..Default::default() });
        world.update(|update| (update.spec, update.bounds) = (Some(spec), Some(bounds)));
        world.deploy(|_| {});
        world.settle();
        let new = world.wanted().iter().find(|task| task.id != old).unwrap().id;
        world.end_with(new, StopCode::TaskFailedToStart, reason);
        world.settle();
        let primary = world.service().primary().unwrap();
        assert!(primary.rollout == Rollout::Failed && primary.rollout_reason.contains(reason), "{primary:?}");
        assert!(world.task(old).is_running());
    }
}

#[test]
fn only_a_revision_that_never_ran_is_taken_back_when_the_service_goes_down() {
    for (has_run, revision) in [(false, 1), (true, 2)] {
        let mut world = World::stopping_first(1);
        world.deploy(|_| {});
        for _ in 0..if has_run { 3 } else { 0 } {
            world.settle();
            world.simulate_agents();
        }
        let running = world.wanted()[0].id;
        world.machine.end(running);
        world.settle();
        world.end_with(world.wanted()[0].id, StopCode::TaskFailedToStart, NO_IMAGE);
        world.settle();
        for task in world.wanted().iter().map(|task| task.id).collect::<Vec<_>>() {
            world.end_with(task, StopCode::TaskFailedToStart, NO_IMAGE);
        }
        world.settle();
        assert_eq!(world.service().task_definition.revision, revision, "{:?}", world.messages());
    }
}

#[test]
fn parallelism_delay_and_monitor_set_the_pace() {
    let mut world = World::stopping_first(4);
    let pairs = RollingUpdate { parallelism: 2, ..Default::default() };
    let minute = Duration::from_secs(60);
    assert!(matches!(world.deploy_at(RollingUpdate { parallelism: 1, ..pairs }), (3, 4, _)));
    assert!(matches!(world.deploy_at(pairs), (2, 4, ..30)));
    assert!(matches!(world.deploy_at(RollingUpdate { delay: minute, ..pairs }), (2, 4, 60..90)));
    assert!(matches!(world.deploy_at(RollingUpdate { monitor: minute, ..pairs }), (2, 4, 120..150)));
    world.update(|update| update.bounds = Some(percent(0, 200)));
    assert!(matches!(world.deploy_at(pairs), (4, 6, _)));
}
