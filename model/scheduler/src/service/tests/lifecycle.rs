//! Tests the lifecycle of a service, from creation to deletion.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture::{definition, instance, service, service_key};
use berth_types::core::limits::TASKS_PER_COMMAND;
use berth_types::core::tag::Tag;
use berth_types::core::wire::Wire;
use berth_types::ecs::service::{Rollout, ServiceStatus};
use berth_types::ecs::task::{Owner, StopCode};

use super::World;

#[test]
fn starts_the_desired_tasks_and_reports_a_steady_state() {
    let mut world = World::new(3);
    world.settle();
    assert_eq!(world.wanted().len(), 3);
    world.simulate_agents();
    let plan = world.settle();
    assert_eq!(plan.next_wake, Some(world.machine.now.plus(world.policy.healthy_after)));
    assert!(!world.service().steady);

    world.wait(world.policy.healthy_after);
    world.settle();
    assert!(world.service().steady);
    assert_eq!(world.service().deployments[0].rollout, Rollout::Completed);
    let id = world.service().deployments[0].id;
    assert_eq!(world.service().deployments[0].rollout_reason, format!("ECS deployment {id} completed."));
    let messages = world.messages();
    assert!(messages[0].starts_with("(service web) has started 3 tasks: (task "), "{messages:?}");
    assert_eq!(messages[1], format!("(service web) (deployment {id}) deployment completed."));
    assert_eq!(messages[2], "(service web) has reached a steady state.");
}

#[test]
fn spreads_tasks_over_zones_and_sets_their_group_and_owner() {
    let mut world = World::new(6);
    world.settle();
    let service = world.service().clone();
    let mut zones: BTreeMap<String, u32> = BTreeMap::new();
    for task in world.wanted() {
        let zone = world
            .machine
            .state
            .instance(task.instance)
            .expect("the task's instance exists")
            .zone()
            .to_owned();
        *zones.entry(zone).or_default() += 1;
        assert_eq!(&*task.group, "service:web");
        assert_eq!(task.started_by.as_deref(), Some(service.deployments[0].id.to_string().as_str()));
        assert_eq!(
            task.owner,
            Owner::Service { name: service.key.name.clone(), deployment: service.deployments[0].id }
        );
        assert_eq!(task.created_at, world.machine.now);
    }
    assert!(zones.values().all(|count| *count == 2), "{zones:?}");
}

#[test]
fn plans_nothing_for_a_steady_service() {
    let mut world = World::new(4);
    world.run_until_idle();
    for _ in 0..3 {
        world.wait(Duration::from_secs(1000));
        let plan = world.plan();
        assert_eq!(plan, berth_planners::Plan::default());
    }
}

#[test]
fn follows_the_desired_count() {
    let mut world = World::new(2);
    world.run_until_idle();
    world.scale(5);
    world.run_until_idle();
    assert_eq!(world.wanted().len(), 5);
    world.scale(0);
    world.settle();
    assert_eq!(world.wanted().len(), 0);
    let reasons: Vec<_> = world.stopping().iter().filter_map(|task| task.stop_reason()).collect();
    let id = world.service().deployments[0].id;
    for stop in reasons {
        assert_eq!(stop.code, StopCode::ServiceSchedulerInitiated);
        assert_eq!(*stop.reason, *format!("Scaling activity initiated by (deployment {id})"));
    }
    world.run_until_idle();
    assert!(world.service().steady);
}

#[test]
fn a_task_stopped_by_a_user_is_replaced() {
    let mut world = World::new(2);
    world.run_until_idle();
    let victim = world.wanted()[0].id;
    world.machine.must_apply(Command::StopTasks(berth_types::ecs::command::StopTasks {
        service: None,
        tasks: vec![victim],
        code: StopCode::UserInitiated,
        reason: "Task stopped by user".into(),
    }));
    world.settle();
    assert_eq!(world.wanted().len(), 2);
    world.run_until_idle();
    assert_eq!(world.messages().last(), Some(&"(service web) has reached a steady state."));
}

#[test]
fn splits_a_large_scale_out_into_several_commands() {
    let mut world = World::new(0);
    let small = definition("small", 1, 0, 0);
    world.machine.define(&small);
    for number in 10..14 {
        world.machine.register(instance(number, "a", 1000, 1000));
    }
    let mut many = service("many", 1200, &small.key);
    many.deployments[0].id = berth_types::core::id::DeploymentId::new(99);
    world.machine.create(&many);
    let plan = super::plan(
        &world.machine.state,
        &service_key("many"),
        world.machine.now,
        &world.policy,
        &mut world.ids,
    );
    let sizes: Vec<usize> = plan
        .commands
        .iter()
        .filter_map(|command| match command {
            Command::StartTasks(start) => Some(start.tasks.len()),
            _ => None,
        })
        .collect();
    assert_eq!(sizes, [TASKS_PER_COMMAND, TASKS_PER_COMMAND, 200]);
}

#[test]
fn tasks_get_propagated_and_managed_tags() {
    let tag = |key: &str, value: &str| Tag { key: key.into(), value: value.into() };
    let own = pb::Tag { key: Some("team".into()), value: Some("web".into()) };
    let rows = [
        (None, false, vec![]),
        (Some(pb::PropagateTags::Service), false, vec![tag("team", "web")]),
        (Some(pb::PropagateTags::TaskDefinition), false, vec![tag("from", "definition")]),
        (None, true, vec![tag("aws:ecs:clusterName", "default"), tag("aws:ecs:serviceName", "web")]),
    ];
    for (propagate, managed, expected) in rows {
        let mut world = World::new(0);
        world.update(|update| {
            update.desired_count = Some(1);
            update.spec = Some(Wire::new(pb::Service {
                tags: vec![own.clone()],
                propagate_tags: propagate.map(i32::from),
                enable_ecs_managed_tags: Some(managed),
                ..pb::Service::default()
            }));
        });
        world.deploy(|definition| definition.tags = vec![tag("from", "definition")]);
        world.settle();
        assert_eq!(world.wanted()[0].tags, expected);
    }
}

#[test]
fn a_deleted_service_stops_its_tasks_and_retires() {
    let mut world = World::new(3);
    world.run_until_idle();
    world.machine.must_apply(Command::DeleteService(service_key("web")));
    world.settle();
    assert_eq!(world.service().status, ServiceStatus::Draining);
    assert_eq!((world.wanted().len(), world.stopping().len()), (0, 3));
    world.simulate_agents();
    world.settle();
    assert_eq!(world.service().status, ServiceStatus::Inactive);
    assert!(world.plan().has_no_commands());
}

#[test]
fn a_deleted_service_does_not_wait_for_lost_instances() {
    let mut world = World::new(6);
    world.run_until_idle();
    world.set_connected(1, false);
    world.machine.must_apply(Command::DeleteService(service_key("web")));
    world.settle();
    world.simulate_agents();
    world.settle();
    assert_eq!(world.service().status, ServiceStatus::Inactive);
    assert_eq!(world.stopping().len(), 1, "it stops when its instance is back");
}
