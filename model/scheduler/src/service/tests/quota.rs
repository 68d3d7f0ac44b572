//! Tests services in a cluster with a quota.

use berth_state::command::{Command, Outcome};
use berth_state::fixture::{CLUSTER, definition, task};
use berth_state::state::invariant;
use berth_types::core::id::ClusterName;
use berth_types::ecs::command::StartTasks;
use berth_types::ecs::quota::{QuotaResource, UpdateQuota};
use berth_types::ecs::service::Rollout;

use super::{World, percent};
use crate::service::quota::QUOTA_TIMEOUT;

impl World {
    pub(super) fn limit_tasks(&mut self, tasks: u32) {
        self.set_quota(QuotaResource::Tasks, Some(tasks));
    }

    pub(super) fn quota_events(&self) -> usize {
        self.messages()
            .iter()
            .filter(|it| it.contains("unable to place a task because the cluster's quota"))
            .count()
    }

    fn set_quota(&mut self, resource: QuotaResource, limit: Option<u32>) {
        let update = UpdateQuota { cluster: ClusterName::new(CLUSTER), limits: vec![(resource, limit)] };
        self.machine.must_apply(Command::UpdateQuota(update));
    }

    fn counted_tasks(&self) -> u64 {
        assert_eq!(invariant::check(&self.machine.state), Vec::<String>::new());
        self.machine.state.budget(&ClusterName::new(CLUSTER)).used.of(QuotaResource::Tasks)
    }
}

#[test]
fn each_limit_holds_a_service_back_until_it_is_removed() {
    for (resource, limit) in QuotaResource::ALL.into_iter().zip([399, 300, 3]) {
        let mut world = World::new(5);
        world.set_quota(resource, Some(limit));
        world.settle();
        assert_eq!((world.counted_tasks(), world.quota_events()), (3, 1), "{resource:?}");
        world.set_quota(resource, None);
        world.run_until_idle();
        assert_eq!(world.counted_tasks(), 5);
    }
}

#[test]
fn apply_rejects_tasks_over_the_quota_even_if_they_reserve_nothing() {
    for (resource, limit) in QuotaResource::ALL.into_iter().zip([256, 512, 1]) {
        let (mut world, free) = (World::new(0), definition("free", 1, 0, 0));
        world.machine.define(&free);
        world.set_quota(resource, Some(limit));
        let tasks = vec![task(1, 1, &free, "g"), task(2, 2, &free, "g")];
        let outcome = world.machine.must_apply(Command::StartTasks(StartTasks { service: None, tasks }));
        let Outcome::Started { refused } = outcome else { panic!("{outcome:?}") };
        assert_eq!(refused[0].reasons[0].failure_code(), resource.failure_code());
        assert_eq!(world.counted_tasks(), 1);
    }
}

#[test]
fn a_lowered_quota_stops_nothing_even_in_a_deployment() {
    for maximum in [100, 200] {
        let mut world = World::with(2, percent(0, maximum));
        world.run_until_idle();
        world.limit_tasks(0);
        world.run_until_idle();
        world.deploy(|_| {});
        world.settle();
        assert_eq!((world.wanted().len(), world.quota_events()), (2, 1));
    }
}

#[test]
fn the_tasks_of_a_lost_host_are_replaced_at_the_quota() {
    let mut world = World::new(2);
    world.limit_tasks(2);
    world.run_until_idle();
    let host = world.wanted()[0].instance.number();
    world.set_connected(host, false);
    world.settle();
    assert_eq!((world.wanted().len(), world.counted_tasks(), world.quota_events()), (3, 2, 0));
    world.set_connected(host, true);
    assert_eq!(world.counted_tasks(), 3);
    world.run_until_idle();
    assert_eq!(world.counted_tasks(), 2);
}

#[test]
fn a_deployment_needs_room_for_one_task_or_may_stop_one() {
    for (minimum, limit) in [(100, 5), (75, 4)] {
        let mut world = World::with(4, percent(minimum, 200));
        world.limit_tasks(limit);
        world.run_until_idle();
        let new = world.deploy(|_| {});
        world.run_until_idle();
        assert_eq!((world.task_ids_of(new).len(), world.counted_tasks()), (4, 4));
    }
}

#[test]
fn a_deployment_without_room_fails_and_resumes_when_there_is_some() {
    let mut world = World::new(2);
    world.limit_tasks(2);
    world.run_until_idle();
    world.deploy(|_| {});
    world.settle();
    assert_eq!((world.service().primary().unwrap().rollout, world.quota_events()), (Rollout::InProgress, 1));
    world.wait(QUOTA_TIMEOUT);
    world.settle();
    let primary = world.service().primary().unwrap();
    assert!(primary.rollout == Rollout::Failed && primary.rollout_reason.contains("quota of 2 tasks"));
    world.limit_tasks(3);
    world.run_until_idle();
    assert_eq!(world.service().primary().unwrap().rollout, Rollout::Completed);
}

#[test]
fn the_circuit_breaker_rolls_back_a_deployment_without_room() {
    let mut world = World::with_breaker(2, true);
    let old = world.service().primary().unwrap().id;
    world.limit_tasks(2);
    world.deploy(|_| {});
    world.settle();
    world.wait(QUOTA_TIMEOUT);
    world.run_until_idle();
    assert_eq!((world.service().primary().unwrap().id, world.task_ids_of(old).len()), (old, 2));
}
