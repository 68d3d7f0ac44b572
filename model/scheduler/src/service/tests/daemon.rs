//! Tests DAEMON services, which run one task on every matching instance and are the first to start and the last to
//! stop.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture::{CLUSTER, Machine, definition, instance, service, service_key, task};
use berth_state::state::State;
use berth_types::core::id::{ClusterName, InstanceId, TaskId};
use berth_types::core::wire::Wire;
use berth_types::ecs::attribute::Attributes;
use berth_types::ecs::command::StopTasks;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::placement::rejection::Reason;
use berth_types::ecs::placement::{Constraint, PlacementRules};
use berth_types::ecs::service::{DeploymentBounds, Rollout, Service};
use berth_types::ecs::task::{StopCode, TaskStatus};

use super::{World, percent};
use crate::placement::{CountScope, Placer, Request};

fn spec() -> Wire<pb::Service> {
    Wire::new(pb::Service {
        scheduling_strategy: Some(pb::SchedulingStrategy::Daemon.into()),
        ..pb::Service::default()
    })
}

/// Creates the DAEMON service `web` in a cluster of three instances.
fn world(bounds: DeploymentBounds) -> World {
    let mut machine = Machine::new();
    for number in 1..=3 {
        machine.register(instance(number, "a", 1000, 1000));
    }
    let web = definition("web", 1, 100, 100);
    machine.define(&web);
    machine.create(&Service { bounds, spec: spec(), ..service("web", 0, &web.key) });
    World {
        machine,
        ids: berth_types::core::id::Ids::from_seed(1),
        policy: berth_planners::Policy::default(),
        definitions: 1,
    }
}

fn running(world: &World) -> usize {
    world.wanted().iter().filter(|task| task.observed.last_status == TaskStatus::Running).count()
}

#[test]
fn a_daemon_follows_instances_that_join_and_leave() {
    let mut world = world(percent(0, 100));
    world.run_until_idle();
    assert_eq!([1, 2, 3].map(|number| world.wanted_on(number)), [1, 1, 1]);
    assert_eq!(world.service().desired_count, 3);
    assert!(world.service().steady);
    assert_eq!(world.service().deployments[0].rollout, Rollout::Completed);

    world.machine.register(instance(4, "b", 1000, 1000));
    assert!(!world.service().steady, "it has something to do again");
    world.run_until_idle();
    assert_eq!(world.wanted_on(4), 1);
    assert_eq!(world.service().desired_count, 4);

    world.machine.must_apply(Command::DeregisterInstance { id: InstanceId::new(4), force: true });
    world.run_until_idle();
    assert_eq!(world.service().desired_count, 3);
}

#[test]
fn a_lost_instance_keeps_its_daemon_task_when_it_returns() {
    let mut world = world(percent(0, 100));
    world.run_until_idle();
    let before: Vec<TaskId> = world.wanted().iter().map(|task| task.id).collect();
    world.set_connected(2, false);
    world.run_until_idle();
    world.set_connected(2, true);
    world.run_until_idle();
    let after: Vec<TaskId> = world.wanted().iter().map(|task| task.id).collect();
    assert_eq!(before, after, "nothing was taken down");
}

#[test]
fn leaves_instances_that_no_longer_match() {
    let mut world = world(percent(0, 100));
    let gpu = |number: u128| {
        let attributes = Attributes::from_iter([("kind", Some("gpu"))]);
        Command::PutAttributes(vec![(InstanceId::new(number), attributes)])
    };
    world.machine.must_apply(gpu(1));
    world.machine.must_apply(gpu(2));
    let constraints = vec![Constraint::MemberOf("attribute:kind == gpu".into())];
    let rules = PlacementRules { constraints, ..PlacementRules::default() };
    world.update(|update| update.placement = Some(rules));
    world.run_until_idle();
    assert_eq!([1, 2, 3].map(|number| world.wanted_on(number)), [1, 1, 0]);
    world.machine.must_apply(Command::DeleteAttributes(vec![(InstanceId::new(1), "kind".into())]));
    world.machine.must_apply(gpu(3));
    world.run_until_idle();
    assert_eq!([1, 2, 3].map(|number| world.wanted_on(number)), [0, 1, 1]);
}

#[test]
fn stops_last_on_a_draining_instance() {
    let mut world = world(percent(0, 100));
    world.run_until_idle();
    let other = definition("other", 1, 100, 100);
    world.machine.define(&other);
    world.machine.start(vec![task(900, 1, &other, "g")]);
    world.machine.run(TaskId::new(900));
    world.set_status(1, InstanceStatus::Draining);
    for _ in 0..5 {
        world.step();
        world.simulate_agents();
        world.wait(Duration::from_secs(5));
    }
    assert_eq!(world.wanted_on(1), 1, "a task is still there");
    world.machine.end(TaskId::new(900));
    world.run_until_idle();
    assert_eq!(world.wanted_on(1), 0);
    assert_eq!(world.service().desired_count, 2);
}

#[test]
fn a_deployment_stops_before_starting_and_keeps_the_minimum_healthy() {
    let mut world = world(percent(50, 100));
    world.run_until_idle();
    let id = world.deploy(|_| {});
    let mut least = usize::MAX;
    for _ in 0..60 {
        world.step();
        world.simulate_agents();
        for number in 1..=3 {
            assert!(world.wanted_on(number) <= 1, "never two on an instance");
        }
        least = least.min(running(&world));
        world.wait(Duration::from_secs(1));
    }
    assert!(least >= 2, "ceil(3 x 50 %) stay, {least} did");
    assert!(world.wanted().iter().all(|task| task.deployment() == Some(id)));
    assert!(world.service().steady);
}

#[test]
fn crash_backoff_applies_only_to_the_instance_of_the_crash() {
    let mut world = world(percent(0, 100));
    world.run_until_idle();
    let crashing = world.wanted()[0].id;
    let on = world.task(crashing).instance;
    for _ in 0..3 {
        let ids: Vec<TaskId> =
            world.wanted().iter().filter(|task| task.instance == on).map(|task| task.id).collect();
        ids.into_iter().for_each(|id| world.machine.end(id));
        world.step();
    }
    world.settle();
    assert_eq!(world.wanted_on(on.number()), 0, "its successor waits");
    world.machine.register(instance(7, "a", 1000, 1000));
    world.settle();
    assert_eq!(world.wanted_on(7), 1, "a new instance does not");
}

/// Returns the instance that the placer would choose for a task of the service `app`, or the rejection reasons.
fn place_app(view: &State, cpu_units: u32) -> Result<InstanceId, Vec<Reason>> {
    let (key, cluster) = (service_key("app"), ClusterName::new(CLUSTER));
    let (rules, leaving) = (PlacementRules::default(), std::collections::BTreeSet::new());
    let app = definition("app", 1, cpu_units, 10);
    let mut placer = Placer::new(&Request {
        view,
        cluster: &cluster,
        is_fargate: false,
        rules: &rules,
        facts: &app.facts,
        images: Default::default(),
        counted: CountScope::Service { key: &key, leaving: &leaving },
        zone: None,
        seed: 0,
    });
    let refused = |refusals: crate::placement::Rejections| {
        refusals.iter().flat_map(|rejection| rejection.reasons.clone()).collect()
    };
    placer.place(&app.facts.requirements()).map_err(refused)
}

#[test]
fn a_daemon_starts_first_and_its_resources_are_reserved() {
    let mut world = world(percent(0, 100));
    world.run_until_idle();
    for number in 1..=3 {
        world.set_status(number, InstanceStatus::Draining);
    }
    world.machine.register(instance(9, "a", 1000, 1000));
    let awaits = Reason::AwaitsDaemon(service_key("web").name);
    let refused = place_app(&world.machine.state, 10).expect_err("the daemon must be placed first");
    assert!(refused.contains(&awaits), "{refused:?}");
    world.settle();
    assert_eq!(world.wanted_on(9), 1);
    assert_eq!(place_app(&world.machine.state, 900), Ok(InstanceId::new(9)));

    // While the daemon's task is being replaced, other tasks cannot take its resources.
    let id = world
        .wanted()
        .iter()
        .find(|task| task.instance == InstanceId::new(9))
        .expect("instance 9 has a daemon task")
        .id;
    world.machine.run(id);
    world.machine.must_apply(Command::StopTasks(StopTasks {
        service: None,
        tasks: vec![id],
        code: StopCode::UserInitiated,
        reason: String::new(),
    }));
    world.machine.end(id);
    let refused =
        place_app(&world.machine.state, 901).expect_err("100 CPU units are reserved for the daemon");
    assert!(refused.iter().any(|reason| reason.shortage().is_some()), "{refused:?}");
    assert_eq!(place_app(&world.machine.state, 900), Ok(InstanceId::new(9)));
}

#[test]
fn reports_which_instance_has_no_room() {
    let mut world = world(percent(0, 100));
    let big = definition("big", 1, 950, 10);
    world.machine.define(&big);
    world.machine.start(vec![task(900, 1, &big, "g")]);
    world.settle();
    assert_eq!([1, 2, 3].map(|number| world.wanted_on(number)), [0, 1, 1]);
    let refused = world.service().refused.clone().expect("the placement failure is stored");
    assert_eq!(refused.groups, [("cpu".to_owned(), 1)]);
    assert_eq!(refused.closest, Some((InstanceId::new(1), "cpu 100 needed, 50 free".to_owned())));
    assert!(world.messages().iter().any(|text| text.contains("has insufficient CPU units available")));
    world.machine.end(TaskId::new(900));
    world.run_until_idle();
    assert_eq!(world.wanted_on(1), 1);
    assert_eq!(world.service().refused, None);
}

#[test]
fn a_lost_instance_does_not_count_towards_the_desired_count() {
    let mut world = world(percent(0, 100));
    world.run_until_idle();
    world.lose(3);
    world.run_until_idle();
    assert_eq!((world.reported_counts(), world.service().desired_count), ((2, 0, 1), 2));
}

#[test]
fn a_deployment_skips_an_impaired_instance_until_it_recovers() {
    let mut world = world(percent(0, 100));
    world.run_until_idle();
    world.set_health(1, super::impaired::HUNG_RUNTIME);
    let new = Some(world.deploy(|_| {}));
    let updated = |world: &World| world.wanted().iter().filter(|task| task.deployment() == new).count();
    world.run_until_idle();
    assert_eq!((running(&world), updated(&world), world.service().steady), (3, 2, true));
    world.set_health(1, berth_types::ecs::instance_health::Checks::default());
    world.run_until_idle();
    assert_eq!((running(&world), updated(&world)), (3, 3));
}

#[test]
fn a_daemon_obeys_the_quota_and_keeps_tasks_that_it_could_not_replace() {
    let mut world = world(percent(0, 100));
    world.limit_tasks(2);
    world.settle();
    world.simulate_agents();
    assert_eq!((running(&world), world.quota_events()), (2, 1));
    world.limit_tasks(0);
    world.deploy(|_| {});
    world.settle();
    assert_eq!(running(&world), 2);
}
