//! Tests service tasks that wait in PROVISIONING for a host.

use std::time::Duration;

use berth_state::command::Command;
use berth_state::ecs::view::{capacity_provider, fargate, task_count};
use berth_state::fixture::{CLUSTER, cluster, instance, service_key};
use berth_types::autoscaling::tuning::Tuning;
use berth_types::autoscaling::{self, Group};
use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::ecs::capacity_provider::{ATTRIBUTE, CAPACITY_TIMEOUT, constraint};
use berth_types::ecs::cluster::Cluster;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::isolation;
use berth_types::ecs::lease;
use berth_types::ecs::service::rollout::Stage;
use berth_types::ecs::service::settings::{
    CircuitBreaker, DeploymentSettings, Hook, HookAction, HookTarget, Threshold,
};
use berth_types::ecs::service::{Rollout, ServiceStatus};
use berth_types::ecs::task::{StopCode, TaskStatus};
use berth_types::volume::{Claim, Source};

use super::super::{World, percent};
use crate::queue;

const A: super::Items<'static> = &[("a", 0, 1)];

impl World {
    /// Returns the number of queued tasks for which an Auto Scaling group must add capacity.
    fn demand_on(&self, group: &str, cluster: &str) -> usize {
        let state = &self.machine.state;
        capacity_provider::queued_tasks(
            state,
            state.asg().group(group).expect("the group exists"),
            &cluster.into(),
        )
        .len()
    }

    fn change_group(&mut self, name: &str, change: impl FnOnce(&mut Group)) {
        let mut group = Group::clone(self.machine.state.asg().group(name).expect("the group exists"));
        change(&mut group);
        self.machine.must_apply(autoscaling::Command::PutGroup(Box::new(group)).into());
    }

    fn back_fargate(&mut self, name: &str, cluster: &str) {
        self.change_group(name, |group| group.tuning = Tuning { backs_fargate: true, ..Tuning::default() });
        let note = autoscaling::Command::Note {
            group: name.to_owned(),
            cluster: Some(cluster.into()),
            candidate: None,
        };
        self.machine.must_apply(note.into());
    }
}

#[test]
fn tasks_wait_and_are_placed_as_hosts_arrive() {
    let mut world = World::provided(5, A);
    world.host(9, "b", 10);
    // The first plan only begins the deployment.
    world.step();
    let plan = world.step();
    assert!(plan.commands.iter().any(|command| command.level() == autoscaling::LEVEL));
    world.pass();
    let ids: Vec<_> = world.wanted().iter().map(|task| task.id).collect();
    assert!(world.wanted().iter().all(|task| task.observed.last_status == TaskStatus::Provisioning));
    assert_eq!((world.demand_on("a", CLUSTER), world.demand_on("b", CLUSTER)), (5, 0));
    assert_eq!(world.demand_on("a", "other"), 0, "machines of another cluster do not help");
    let state = &world.machine.state;
    assert_eq!(capacity_provider::rules_of(world.wanted()[0], state).constraints, [constraint("a")]);
    assert_eq!(
        task_count::of_service(state, world.service()).into_values().sum::<task_count::TaskCounts>().pending,
        5
    );
    let said = "(service web) is waiting for capacity from the capacity provider a. No Container Instances were found";
    assert_eq!(world.messages().iter().filter(|message| message.starts_with(said)).count(), 1);
    world.host(1, "a", 3);
    assert!(
        queue::plan(&world.machine.state, &CLUSTER.into(), world.machine.now, &mut world.ids)
            .has_no_commands()
    );
    world.step();
    assert_eq!((world.wanted_on(1), world.queued()), (3, 2));
    world.host(2, "a", 3);
    world.run_until_idle();
    assert_eq!(world.wanted().iter().map(|task| task.id).collect::<Vec<_>>(), ids);
    assert!(world.service().steady && world.service().refused.is_none());
}

#[test]
fn scale_in_and_deletion_stop_waiting_tasks_first() {
    let mut world = World::provided(8, &[("a", 0, 1), ("b", 0, 1)]);
    world.host(1, "a", 2);
    world.pass();
    world.scale(4);
    world.settle();
    assert!(world.stopping().is_empty());
    assert_eq!(
        (world.running_in(["a"]), world.demand_on("a", CLUSTER), world.demand_on("b", CLUSTER)),
        ([2], 0, 2)
    );
    world.machine.must_apply(Command::DeleteService(service_key("web")));
    world.pass();
    assert_eq!(world.service().status, ServiceStatus::Inactive);
    assert_eq!(world.machine.state.queues().count(), 0);
}

#[test]
fn a_deployment_stops_nothing_while_its_tasks_wait_and_keeps_its_maximum() {
    for (minimum, maximum, waiting) in [(100, 200, 4), (50, 200, 4), (0, 150, 2)] {
        let mut world = World::provided_with(4, A, |service| service.bounds = percent(minimum, maximum));
        world.host(1, "a", 4);
        world.run_until_idle();
        let new = world.deploy(|_| {});
        world.pass();
        assert_eq!((world.running_in(["a"]), world.queued()), ([4], waiting), "{minimum} to {maximum} %");
        assert_eq!(world.wanted().iter().filter(|task| task.deployment() == Some(new)).count(), waiting);
        world.host(2, "a", 4);
        world.run_until_idle();
        assert!(world.wanted().iter().all(|task| task.deployment() == Some(new)));
    }
}

#[test]
fn a_group_that_cannot_grow_deploys_within_the_percentages() {
    let mut world = World::provided_with(4, A, |service| service.bounds = percent(50, 200));
    world.host(1, "a", 4);
    world.run_until_idle();
    world.change_group("a", |group| group.max = 0);
    let new = world.deploy(|_| {});
    world.run_until_idle();
    assert!(world.wanted().iter().all(|task| task.deployment() == Some(new)));
    assert!(world.has_event("The group a has reached its maximum size of 0."));
}

#[test]
fn a_new_deployment_stops_the_waiting_tasks_of_the_previous_one() {
    let mut world = World::provided(2, A);
    world.pass();
    let new = world.switch_to(&[("b", 0, 1)]);
    world.pass();
    assert_eq!((world.demand_on("a", CLUSTER), world.demand_on("b", CLUSTER)), (0, 2));
    assert_eq!(world.service().deployments.iter().map(|it| it.id).collect::<Vec<_>>(), [new]);
}

#[test]
fn a_drain_waits_for_the_replacements_and_can_be_cancelled() {
    let mut world = World::provided_with(2, A, |service| service.bounds = percent(0, 150));
    world.host(1, "a", 2);
    world.run_until_idle();
    for (status, waiting) in
        [(InstanceStatus::Draining, 1), (InstanceStatus::Active, 0), (InstanceStatus::Draining, 1)]
    {
        world.set_status(1, status);
        world.pass();
        assert_eq!((world.wanted_on(1), world.queued()), (2, waiting));
    }
    world.host(2, "a", 2);
    world.run_until_idle();
    assert_eq!(world.wanted_on(2), 2);
}

#[test]
fn a_task_fails_after_its_waiting_time_and_counts_for_the_circuit_breaker() {
    let breaker =
        CircuitBreaker { rollback: true, reset_on_healthy_task: true, threshold: Threshold::Count(2) };
    let mut world = World::provided_with(1, A, |service| service.settings.breaker = Some(breaker));
    world.host(1, "a", 1);
    world.run_until_idle();
    let new = world.deploy(|definition| definition.facts.containers[0].memory_mib = 200);
    world.pass();
    assert_eq!(world.service().primary().map(|it| (it.id, it.rollout)), Some((new, Rollout::InProgress)));
    let first =
        world.wanted().iter().find(|task| task.is_queued()).expect("a task is queued for a larger host").id;
    world.wait(CAPACITY_TIMEOUT);
    world.pass();
    let stop = world.task(first).stop_reason().expect("the task has stopped");
    assert_eq!(stop.code, StopCode::TaskFailedToStart);
    assert!(stop.reason.contains("insufficient memory"), "{}", stop.reason);
    assert_eq!((world.queued(), world.service().primary().map(|it| it.failed_tasks)), (1, Some(1)));
    world.wait(CAPACITY_TIMEOUT);
    world.pass();
    assert!(
        world.has_event("waited 30 minutes") && world.has_event("rolling back"),
        "{:?}",
        world.messages()
    );
    assert_eq!((world.running_in(["a"]), world.queued()), ([1], 0));
}

#[test]
fn a_failed_deployment_stops_requesting_hosts() {
    let breaker =
        CircuitBreaker { rollback: false, reset_on_healthy_task: true, threshold: Threshold::Count(1) };
    let mut world = World::provided_with(1, A, |service| service.settings.breaker = Some(breaker));
    world.pass();
    world.scale(2);
    world.pass();
    world.wait(CAPACITY_TIMEOUT - Duration::from_secs(90));
    world.pass();
    assert!(world.service().primary().is_some_and(|it| it.trouble.halted));
    assert_eq!(world.queued(), 0);
}

#[test]
fn at_most_one_task_runs_until_its_replacement_has_a_host() {
    let fenced = |world: &mut World, number| {
        let mut host = instance(number, "zone", 100, 100);
        host.attributes.put(ATTRIBUTE, Some("a"));
        host.attributes.put(lease::CAPABILITY, None);
        world.machine.register(host);
    };
    let mut world = World::provided_with(1, A, |service| service.settings.at_most_one = true);
    world.pass();
    fenced(&mut world, 1);
    world.run_until_idle();
    for (status, waiting) in
        [(InstanceStatus::Draining, 1), (InstanceStatus::Active, 0), (InstanceStatus::Draining, 1)]
    {
        world.set_status(1, status);
        world.pass();
        assert_eq!((world.wanted_on(1), world.queued()), (1, waiting));
    }
    fenced(&mut world, 2);
    world.settle();
    assert_eq!((world.stopping().len(), world.queued()), (1, 1), "the old task has not exited yet");
    world.run_until_idle();
    assert_eq!((world.wanted_on(2), world.wanted().len()), (1, 1));
}

#[test]
fn a_task_whose_volume_is_on_a_host_does_not_wait_for_another() {
    let mut world = World::provided(1, A);
    world.deploy(|definition| {
        let source = Source::Docker("data".into());
        definition.facts.volumes = vec![Claim { name: "data".into(), source, is_writable: true }];
    });
    world.pass();
    assert_eq!(world.demand_on("a", CLUSTER), 1, "a new volume can be anywhere");
    world.host(1, "a", 1);
    world.run_until_idle();
    let volume = world.machine.state.volume(&CLUSTER.into(), "data").expect("the volume was created");
    assert_eq!(volume.host, Some(InstanceId::new(1)));
    world.set_status(1, InstanceStatus::Draining);
    world.pass();
    assert_eq!((world.wanted_on(1), world.queued()), (1, 0));
    world.set_connected(1, false);
    world.pass();
    assert_eq!(world.queued(), 0);
    assert!(world.has_event("is waiting for a volume"));
}

#[test]
fn the_task_of_a_hook_waits_for_a_host_of_the_provider() {
    let hook = Hook {
        target_arn: String::new(),
        target: HookTarget::Task { definition: None, overrides: None },
        stages: vec![Stage::PreScaleUp],
        timeout: Duration::from_secs(3600),
        on_timeout: HookAction::RollBack,
        details: None,
    };
    let settings = DeploymentSettings { hooks: vec![hook], ..Default::default() };
    let mut world = World::provided_with(1, A, |service| service.settings = settings);
    world.host(1, "", 5);
    world.pass();
    assert_eq!((world.demand_on("a", CLUSTER), world.wanted().len()), (1, 0));
    world.host(2, "a", 5);
    for command in
        queue::plan(&world.machine.state, &CLUSTER.into(), world.machine.now, &mut world.ids).commands
    {
        world.machine.must_apply(command);
    }
    assert_eq!(world.machine.state.tasks_on(InstanceId::new(2)).count(), 1);
}

#[test]
fn fargate_tasks_wait_for_one_backing_group_even_in_another_cluster() {
    let mut world =
        World::provided_with(2, &[("FARGATE_SPOT", 0, 1)], |service| service.placement = fargate::rules());
    world.pass();
    assert_eq!(world.queued(), 0, "nothing backs Fargate");
    let shared = ClusterName::new("shared");
    world.machine.must_apply(Command::CreateCluster(Cluster { name: shared.clone(), ..cluster() }));
    world.back_fargate("a", "shared");
    world.pass();
    assert_eq!(world.demand_on("a", "shared"), 2);
    assert!(world.has_event("is waiting for capacity from the Auto Scaling group a."));
    let mut host = ContainerInstance { cluster: shared, ..instance(1, "zone", 100, 100) };
    host.attributes.put(isolation::SHARED, None);
    world.machine.register(host);
    world.pass();
    assert_eq!((world.running_in(["FARGATE_SPOT"]), world.queued()), ([1], 1));
    world.back_fargate("b", CLUSTER);
    assert_eq!((world.demand_on("a", "shared"), world.demand_on("b", CLUSTER)), (0, 1));
    world.host(2, "b", 1);
    world.run_until_idle();
    assert_eq!(world.running_in(["FARGATE_SPOT"]), [2]);
}

#[test]
fn an_exclusive_task_is_replaced_at_the_quota_and_kept_above_it() {
    let mut world = World::provided_with(1, A, |service| service.settings.at_most_one = true);
    let mut host = instance(1, "zone", 100, 100);
    host.attributes.put(ATTRIBUTE, Some("a"));
    host.attributes.put(lease::CAPABILITY, None);
    world.machine.register(host);
    world.limit_tasks(1);
    world.run_until_idle();
    let second = world.deploy(|_| {});
    world.run_until_idle();
    world.limit_tasks(0);
    world.deploy(|_| {});
    world.settle();
    assert_eq!((world.task_ids_of(second).len(), world.quota_events()), (1, 1));
}
