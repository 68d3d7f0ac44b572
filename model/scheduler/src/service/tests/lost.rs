//! Tests lost instances, whose tasks count as absent but not as stopped.

use std::time::Duration;

use berth_state::command::Command;
use berth_state::ecs::view::task_count::{self, TaskCounts};
use berth_state::fixture::{definition, task};
use berth_types::core::id::InstanceId;
use berth_types::ecs::command::StartTasks;
use berth_types::ecs::task::DesiredStatus;

use super::World;

impl World {
    /// Returns the service's reported running, pending and lost task counts. Also checks them against the cluster's,
    /// which has no other tasks.
    pub(super) fn reported_counts(&self) -> (u32, u32, u32) {
        let state = &self.machine.state;
        let service: TaskCounts = task_count::of_service(state, self.service()).into_values().sum();
        assert_eq!(service, task_count::of_instances(state, state.instances()));
        (service.running, service.pending, service.lost)
    }

    /// Disconnects an instance. Advances time by a second first, so that the loss has a later timestamp than earlier
    /// events.
    pub(super) fn lose(&mut self, instance: u128) {
        self.wait(Duration::from_secs(1));
        self.set_connected(instance, false);
    }
}

#[test]
fn tasks_on_a_lost_instance_are_replaced_but_not_stopped() {
    let mut world = World::new(6);
    world.run_until_idle();
    world.set_connected(1, false);
    world.settle();
    assert_eq!(world.wanted().len(), 7);
    assert_eq!(world.wanted_on(1), 1);
    assert!(world.stopping().is_empty());
    world.run_until_idle();
    assert!(world.service().steady, "steady without the lost one");
}

#[test]
fn surplus_tasks_stop_once_a_returned_agent_had_time_to_report() {
    let mut world = World::new(6);
    world.run_until_idle();
    world.set_connected(1, false);
    world.run_until_idle();
    world.set_connected(1, true);
    let plan = world.settle();
    assert_eq!(world.wanted().len(), 7, "nobody knows yet what became of it");
    assert_eq!(plan.next_wake, Some(world.machine.now.plus(world.policy.healthy_after)));
    world.wait(world.policy.healthy_after);
    world.settle();
    assert_eq!(world.wanted().len(), 6);
    world.run_until_idle();
    assert!(world.service().steady);
}

#[test]
fn a_dead_task_on_a_returned_instance_stops_no_live_task() {
    let mut world = World::new(6);
    world.run_until_idle();
    world.set_connected(1, false);
    world.run_until_idle();
    world.set_connected(1, true);
    world.settle();
    let dead = world
        .wanted()
        .iter()
        .find(|task| task.instance == InstanceId::new(1))
        .expect("instance 1 has a task")
        .id;
    world.machine.end(dead);
    world.wait(world.policy.healthy_after);
    world.settle();
    assert_eq!(world.wanted().len(), 6);
    assert!(world.stopping().is_empty());
}

#[test]
fn a_lost_task_is_stopped_only_after_its_deployment_ends() {
    let mut world = World::new(6);
    world.run_until_idle();
    let on_lost = world
        .wanted()
        .iter()
        .find(|task| task.instance == InstanceId::new(1))
        .expect("instance 1 has a task")
        .id;
    world.set_connected(1, false);
    world.deploy(|_| {});
    world.settle();
    assert_eq!(world.task(on_lost).desired, DesiredStatus::Running);
    world.run_until_idle();
    assert_eq!(world.service().deployments.len(), 1, "a lost task does not hold up the deployment");
    assert_eq!(world.task(on_lost).desired, DesiredStatus::Stopped, "its deployment is over");
    assert!(world.service().steady);
}

#[test]
fn a_lost_task_counts_until_replaced_and_again_after_it_returns() {
    let mut world = World::new(6);
    world.run_until_idle();
    assert_eq!(world.reported_counts(), (6, 0, 0));
    world.lose(1);
    assert_eq!(world.reported_counts(), (6, 0, 1), "nothing has its place yet");
    world.settle();
    assert_eq!(world.reported_counts(), (5, 1, 1));
    world.run_until_idle();
    assert_eq!(world.reported_counts(), (6, 0, 1), "as many as are wanted");
    world.set_connected(1, true);
    assert_eq!(world.reported_counts(), (7, 0, 0), "all are known to run");
    world.run_until_idle();
    assert_eq!(world.reported_counts(), (6, 0, 0));
}

#[test]
fn lost_tasks_keep_counting_while_replacements_cannot_be_placed() {
    let mut world = World::new(60);
    world.run_until_idle();
    world.lose(1);
    world.settle();
    assert_eq!(world.reported_counts(), (60, 0, 10), "the other instances are full");
    world.scale(55);
    world.settle();
    assert_eq!(world.reported_counts(), (55, 0, 10), "fifty are there, five are missing");
    world.lose(2);
    world.scale(40);
    world.run_until_idle();
    assert_eq!(world.reported_counts(), (40, 0, 20), "none is missing");
}

#[test]
fn a_replaced_lost_task_is_not_counted_in_place_of_a_crashed_one() {
    let mut world = World::new(6);
    world.run_until_idle();
    world.lose(1);
    world.run_until_idle();
    let crashed = world
        .wanted()
        .iter()
        .find(|task| task.instance != InstanceId::new(1))
        .expect("another instance has a task")
        .id;
    world.machine.end(crashed);
    assert_eq!(world.reported_counts(), (5, 0, 1));
    // Lose a second host. Its tasks count as running until they are replaced, even if one of them is itself a
    // replacement.
    world.run_until_idle();
    world.lose(2);
    assert_eq!(world.reported_counts().0, 6);
    world.run_until_idle();
    assert_eq!(world.reported_counts().0, 6);
}

#[test]
fn a_lost_standalone_task_keeps_counting_as_running() {
    let mut world = World::new(0);
    let alone = task(99, 1, &definition("web", 1, 100, 100), "family:web");
    world.machine.must_apply(Command::StartTasks(StartTasks { service: None, tasks: vec![alone.clone()] }));
    world.machine.run(alone.id);
    world.lose(1);
    let state = &world.machine.state;
    assert_eq!(
        task_count::of_instances(state, state.instances()),
        TaskCounts { running: 1, pending: 0, lost: 1 }
    );
}
