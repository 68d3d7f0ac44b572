//! Berth makes room, evens out hosts, and otherwise leaves tasks alone.

use std::sync::Arc;
use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_scheduler::rebalance::{self, Scope};
use berth_state::command::Command;
use berth_state::fixture::{self, CLUSTER, service_key};
use berth_types::core::id::InstanceId;
use berth_types::core::tag::Tag;
use berth_types::core::wire::Wire;
use berth_types::ecs::command::{QueueTasks, TaskProtection};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::priority;
use berth_types::ecs::task::Queueing;

use crate::agent::Behaviour;
use crate::fleet::{CHECKED, PLAIN, Setting, WITH_VOLUME, shop_beside};
use crate::world::World;

/// Returns the stop reasons that name the shop's newest task.
fn reasons(world: &World) -> Vec<String> {
    let shop = world
        .state
        .tasks_of(&service_key("shop0"))
        .max_by_key(|task| task.created_at)
        .expect("the shop has had a task")
        .id;
    let all = world.state.tasks().filter_map(|task| Some(task.stop.as_ref()?.reason.to_string()));
    all.filter(|it| it.contains(&format!("(task {shop}) of (service shop0)"))).collect()
}

#[test]
fn one_move_brings_production_back_and_nothing_goes_down() {
    for priority in [0, -100] {
        let mut world = shop_beside(8, priority, PLAIN);
        world.cut_power(1, 1000);
        assert_eq!(world.fewest_during(30, "other"), 8);
        assert_eq!(world.running("shop"), 1);
        assert!(matches!(&reasons(&world)[..], [only] if only.starts_with("Moved")), "{:?}", reasons(&world));
    }
}

#[test]
fn previews_stop_for_production_and_return_with_the_host() {
    for setting in [PLAIN, WITH_VOLUME] {
        let mut world = shop_beside(16, -100, setting);
        world.cut_power(1, 100);
        assert_eq!(world.fewest_during(25, "other"), 11);
        assert_eq!(reasons(&world).len(), 5);
        assert_eq!(world.fewest_during(140, "shop"), 1);
        assert_eq!(world.running("other"), 16);
    }
}

#[test]
fn nothing_leaves_in_vain_or_without_its_data() {
    let host_path: Setting = |_, definition| {
        let host = Some(pb::HostVolumeProperties { source_path: Some("/srv".into()) });
        let volumes = vec![pb::Volume { host, ..Default::default() }];
        definition.definition = Wire::new(pb::TaskDefinition { volumes, ..Default::default() });
    };
    let no_surge: Setting = |service, _| service.bounds.maximum_percent = 100;
    for (others, priority, setting) in
        [(12, 0, PLAIN), (8, 1, PLAIN), (8, 0, WITH_VOLUME), (8, 0, no_surge), (8, -1, host_path)]
    {
        let mut world = shop_beside(others, priority, setting);
        let before = world.tasks_ever();
        world.cut_power(1, 1000);
        assert_eq!(world.fewest_during(60, "other"), others as usize);
        assert_eq!(world.tasks_ever(), before);
    }
}

#[test]
fn protected_tasks_stay() {
    let mut world = shop_beside(8, -100, PLAIN);
    let (tasks, until) =
        (world.state.tasks().map(|it| it.id).collect(), Some(world.now.plus(Duration::from_secs(60))));
    world.must_apply(Command::ProtectTasks(TaskProtection { tasks, until }));
    world.cut_power(1, 1000);
    world.pass(55);
    assert_eq!(world.spread(""), [0, 4, 4]);
    world.pass(30);
    assert_eq!(world.running("shop"), 1);
}

#[test]
fn a_move_that_fails_keeps_its_task_and_is_not_repeated() {
    let mut world = shop_beside(8, 0, PLAIN);
    behave(&mut world, Behaviour::FailsToStart);
    let before = world.tasks_ever();
    world.cut_power(1, 1000);
    assert_eq!(world.fewest_during(300, "other"), 8);
    assert_eq!(world.tasks_ever(), before + 8);
}

#[test]
fn production_does_not_wait_for_the_slow_move_of_a_preview() {
    let mut world = shop_beside(8, -100, PLAIN);
    behave(&mut world, Behaviour::SlowPull);
    world.cut_power(1, 1000);
    world.pass(32);
    assert_eq!((world.running("shop"), world.running("other")), (1, 7));
    world.pass(20);
    assert_eq!(world.running("other"), 8);
}

fn behave(world: &mut World, behaviour: Behaviour) {
    let others = world.state.services().filter(|it| it.key.name.as_str().starts_with("other"));
    world.behaviours.extend(others.map(|it| (it.task_definition.clone(), behaviour)));
}

#[test]
fn drains_and_deployments_get_room() {
    let changes: [fn(&mut World); 2] =
        [|it| it.mark(1, InstanceStatus::Draining), |it| it.resize("shop0", 3072)];
    for (change, others) in changes.into_iter().zip([11, 16]) {
        let mut world = shop_beside(16, -100, PLAIN);
        change(&mut world);
        assert_eq!(world.fewest_during(90, "shop"), 1);
        assert_eq!((world.spread("shop")[0], world.running("other")), (0, others));
    }
}

#[test]
fn the_previews_of_a_draining_host_leave_the_free_room_to_production() {
    let mut world = World::with_hosts(1, &[4096; 3]);
    world.launch("shop", 1, 2560, 0, PLAIN);
    world.launch("other", 14, 512, -100, PLAIN);
    assert_eq!(world.spread("other")[0], 3);
    world.mark(1, InstanceStatus::Draining);
    assert_eq!((world.fewest_during(60, "other"), world.spread("shop")[0]), (14, 0));
    assert_eq!(world.tasks_ever(), 16);
}

#[test]
fn a_database_grows_by_displacing_only_the_difference() {
    let mut world = World::with_hosts(1, &[4096]);
    world.launch("shop", 1, 2048, 0, WITH_VOLUME);
    world.launch("other", 4, 512, -100, PLAIN);
    world.resize("shop0", 2560);
    assert_eq!(world.fewest_during(60, "other"), 3);
    assert!(world.state.service(&service_key("shop0")).unwrap().steady);
    assert_eq!(reasons(&world).len(), 1);
}

#[test]
fn only_a_job_with_a_lower_priority_stops_and_it_runs_again() {
    for (tag, stops) in [(None, false), (Some("5"), false), (Some("0"), true)] {
        let mut world = World::with_hosts(1, &[4096]);
        let definition = fixture::definition("job", 1, 0, 3072);
        let mut job = fixture::task(1, 0, &definition, "jobs");
        job.scheduling.queue = Some(Queueing { priority: -9, deadline: None, claimed_at: None });
        job.tags.extend(tag.map(|value| Tag { key: priority::TAG.into(), value: value.into() }));
        world.must_apply(Command::RegisterTaskDefinition(Box::new(definition)));
        world.must_apply(Command::QueueTasks(QueueTasks { cluster: CLUSTER.into(), tasks: vec![job] }));
        world.pass(5);
        world.launch("shop", 1, 2048, 5, PLAIN);
        world.pass(10);
        assert_eq!((world.running("shop"), world.running("job")), (stops.into(), (!stops).into()));
        world.join(4096, 4096);
        world.pass(20);
        assert_eq!((world.running("shop"), world.running("job")), (1, 1));
    }
}

#[test]
fn the_tasks_of_another_cluster_stay() {
    let mut world = shop_beside(16, -100, PLAIN);
    assert!(!world.without(1).steps.is_empty());
    for mut task in
        world.state.tasks().filter(|it| it.instance != InstanceId::new(1)).cloned().collect::<Vec<_>>()
    {
        let task = Arc::make_mut(&mut task);
        task.cluster = "team".into();
        task.owner = fixture::task(1, 0, &fixture::definition("job", 1, 0, 1), "jobs").owner;
        task.scheduling.queue = Some(Queueing { priority: 0, deadline: None, claimed_at: None });
        task.tags.push(Tag { key: priority::TAG.into(), value: "-100".into() });
        world.state.put_task(task.clone());
    }
    assert_eq!(world.without(1).steps, []);
}

#[test]
fn a_flapping_host_causes_a_bounded_number_of_moves() {
    let partition = |world: &mut World| {
        world.agents.get_mut(&InstanceId::new(1)).unwrap().partitioned_until =
            world.now.plus(Duration::from_secs(40));
    };
    let faults: [fn(&mut World); 2] = [|it| it.cut_power(1, 40), partition];
    for fault in faults {
        let mut world = shop_beside(8, -100, PLAIN);
        world.declare("web", [3, 0, 256], 0, PLAIN);
        world.pass(20);
        let flap = |_| {
            fault(&mut world);
            world.pass(120);
            world.tasks_ever()
        };
        let counts: Vec<_> = (0..10).map(flap).collect();
        assert_eq!(counts[4], counts[9], "{counts:?}");
        world.pass(1900);
        assert_eq!(world.spread("web"), [1, 1, 1]);
    }
}

fn after_drains(reboots: bool) -> World {
    let mut world = World::with_hosts(1, &[8192; 3]);
    world.launch("app", 18, 512, 0, CHECKED);
    assert_eq!(world.spread(""), [6, 6, 6]);
    for host in 1..=3 {
        world.mark(host, InstanceStatus::Draining);
        world.pass(30);
        if reboots {
            let mut instance = Arc::unwrap_or_clone(
                world.state.instance(InstanceId::new(host)).expect("the host exists").clone(),
            );
            instance.boot.booted_at = world.now;
            world.state.put_instance(instance);
        }
        world.mark(host, InstanceStatus::Active);
    }
    assert_eq!(world.spread("")[2], 0);
    world
}

#[test]
fn hosts_even_out_after_reboots_and_then_stay_as_they_are() {
    let mut world = after_drains(true);
    assert_eq!(world.fewest_during(120, "app"), 18);
    let before = world.tasks_ever();
    world.pass(120);
    assert_eq!((world.spread(""), world.tasks_ever()), (vec![6, 6, 6], before));
}

#[test]
fn hosts_that_have_not_rebooted_even_out_only_on_request() {
    let mut world = after_drains(false);
    world.pass(120);
    assert_eq!(world.spread("")[2], 0);
    let moves =
        rebalance::propose(&world.state, &CLUSTER.into(), Scope::Requested(None), world.now, &world.policy)
            .moves;
    rebalance::commands(&world.state, &moves, world.now, world.rng.ids())
        .into_iter()
        .for_each(|it| world.must_apply(it));
    assert_eq!(world.fewest_during(30, "app"), 18);
    assert_eq!(world.spread(""), [6, 6, 6]);
}

#[test]
fn the_default_leaves_room_for_a_large_task_and_spreads_default_reservations() {
    let mut world = World::with_hosts(1, &[4096; 4]);
    world.launch("large", 1, 3584, 0, PLAIN);
    world.launch("small", 9, 512, 0, PLAIN);
    assert_eq!(world.spread("small"), [1, 6, 1, 1]);
    world.launch("unsized", 6, 128, 0, PLAIN);
    assert_eq!(world.spread("unsized"), [0, 0, 3, 3]);
}

#[test]
fn plain_tasks_leave_room_beside_free_gpus() {
    let mut world = World::with_hosts(1, &[4096]);
    let mut host = fixture::instance(2, "a", 4096, 4096);
    host.capacity.gpu_ids = vec!["gpu".into()];
    world.agents.insert(host.id, crate::agent::Agent::new(host));
    world.launch("single", 2, 256, 0, PLAIN);
    world.declare("web", [11, 0, 512], 0, PLAIN);
    world.pass(10);
    assert_eq!((world.spread("single"), world.spread("web")), (vec![2, 0], vec![7, 4]));
}
