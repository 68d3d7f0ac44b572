//! Which tasks give way to a higher priority, and when. Each test is one case that the random fleets of `rivals` draw rarely.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture::{CLUSTER, service_key};
use berth_types::core::id::InstanceId;
use berth_types::core::wire::Wire;
use berth_types::ecs::command::TaskProtection;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::quota::{QuotaResource, UpdateQuota};
use berth_types::ecs::service::settings::{CircuitBreaker, Threshold};
use berth_types::ecs::service::shifting::{ShiftStrategy, Steps};
use berth_types::ecs::service::{Rollout, Service};

use crate::agent::Behaviour;
use crate::fleet::{CHECKED, DAEMON, PLAIN, Setting, WITH_VOLUME, shop_beside};
use crate::world::World;

const PREVIEW: i32 = -100;

impl World {
    fn service(&self, name: &str) -> &Service {
        self.state.service(&service_key(name)).expect("the service exists")
    }

    /// Sets how the tasks of a service's newest revision behave.
    fn set_behaviour(&mut self, name: &str, behaviour: Behaviour) {
        self.behaviours.insert(self.service(name).task_definition.clone(), behaviour);
    }
}

/// One full host with `web0`, of priority 100, and `count` tasks of `other`.
fn web_beside(count: u32, priority: i32, setting: Setting) -> World {
    let mut world = World::with_hosts(1, &[1024 * (1 + count)]);
    world.launch("web", 1, 1024, 100, PLAIN);
    world.declare("other", [count, 0, 1024], priority, setting);
    world.pass(12);
    world
}

#[test]
fn a_deployment_takes_only_what_others_can_spare() {
    let half: Setting = |service, _| service.bounds.minimum_healthy_percent = 50;
    let none: Setting = |service, _| service.bounds.minimum_healthy_percent = 0;
    for (count, priority, setting, left) in
        [(1, 0, WITH_VOLUME, 1), (2, 0, PLAIN, 2), (1, 0, none, 1), (2, 0, half, 1), (1, PREVIEW, PLAIN, 0)]
    {
        let mut world = web_beside(count, priority, setting);
        world.resize("web0", 1024);
        assert_eq!(world.fewest_during(60, "other"), left);
        assert_eq!(world.service("web0").steady, left < count as usize);
        let rule = "Service other has a lower priority, but is at its minimum";
        assert_eq!(world.explain("web0").contains(rule), left == count as usize);
        assert_eq!(world.running("other"), count as usize);
    }
}

#[test]
fn nothing_gives_way_to_a_missing_image() {
    let mut world = web_beside(2, PREVIEW, PLAIN);
    world.resize("web0", 1024);
    world.set_behaviour("web0", Behaviour::FailsToStart);
    world.declare("new", [1, 0, 1024], 0, PLAIN);
    world.set_behaviour("new", Behaviour::FailsToStart);
    assert_eq!(world.fewest_during(700, "other"), 2);
}

#[test]
fn a_task_gives_way_only_after_the_pull_and_only_if_it_still_has_to() {
    for gets_host in [false, true] {
        let mut world = web_beside(1, 0, PLAIN);
        world.declare("new", [1, 0, 1024], 1, PLAIN);
        world.set_behaviour("new", Behaviour::SlowPull);
        assert_eq!(world.fewest_during(25, "other"), 1);
        if gets_host {
            world.join(4096, 1024);
        }
        assert_eq!(world.fewest_during(50, "other"), usize::from(gets_host));
        assert_eq!(world.running("new"), 1);
    }
}

#[test]
fn a_service_does_not_stop_its_own_project() {
    let of_shop: Setting = |service, _| {
        let mut spec = service.spec.to_owned_message();
        spec.tags.push(pb::Tag { key: Some("berth:manifest".into()), value: Some("shop".into()) });
        service.spec = Wire::new(spec);
    };
    let mut world = web_beside(1, 0, of_shop);
    world.declare("new", [1, 0, 1024], 1, of_shop);
    assert_eq!(world.fewest_during(60, "other"), 1);
    let explanation = world.explain("new");
    let rules = "Service other has a lower priority, but belongs to the same project. \
                 Service web0 has a higher priority (100, against 1).";
    assert!(explanation.ends_with(rules), "{explanation}");
}

#[test]
fn a_spare_task_gives_way_before_a_last_one() {
    let mut world = web_beside(2, 0, |service, _| service.bounds.minimum_healthy_percent = 50);
    world.join(4096, 1024);
    world.launch("only", 1, 1024, 0, PLAIN);
    world.declare("new", [1, 0, 1024], 1, PLAIN);
    assert_eq!(world.fewest_during(60, "only"), 1);
    assert_eq!((world.running("new"), world.running("other")), (1, 1));
}

#[test]
fn open_connections_hold_up_a_deployment_but_not_a_service_that_is_down() {
    for is_down in [true, false] {
        let mut world = web_beside(1, PREVIEW, PLAIN);
        world.with_open_connections.insert(service_key("other"));
        if is_down {
            world.declare("new", [1, 0, 1024], 0, PLAIN);
        } else {
            world.resize("web0", 1024);
        }
        assert_eq!(world.fewest_during(25, "other"), usize::from(!is_down));
    }
}

#[test]
fn an_only_task_moves_only_with_a_check_and_not_against_its_setting() {
    let opted_out: Setting = |service, definition| {
        CHECKED(service, definition);
        let availability_zone_rebalancing = Some(pb::AvailabilityZoneRebalancing::Disabled.into());
        service.spec = Wire::new(pb::Service { availability_zone_rebalancing, ..Default::default() });
    };
    for (setting, moves) in [(CHECKED, true), (PLAIN, false), (opted_out, false)] {
        let mut world = World::with_hosts(1, &[4096]);
        world.launch("search", 1, 1024, 0, setting);
        world.join(4096, 2048);
        world.declare("report", [1, 0, 3584], 0, PLAIN);
        assert_eq!(world.fewest_during(60, "search"), 1);
        assert_eq!(world.running("report"), usize::from(moves));
    }
}

#[test]
fn protection_calls_off_a_move() {
    let mut world = World::with_hosts(1, &[4096]);
    world.launch("worker", 1, 1024, 0, CHECKED);
    let worker = world.state.tasks().next().unwrap().id;
    world.join(4096, 2048);
    world.set_behaviour("worker0", Behaviour::SlowPull);
    world.declare("report", [1, 0, 3584], 0, PLAIN);
    world.pass(10);
    assert_eq!(world.tasks_ever(), 2);
    let until = Some(world.now.plus(Duration::from_secs(3_600)));
    world.must_apply(Command::ProtectTasks(TaskProtection { tasks: vec![worker], until }));
    world.pass(90);
    assert_eq!(world.spread("worker"), [1, 0]);
    assert!(world.state.task(worker).unwrap().is_running());
}

#[test]
fn spreading_does_not_repeat_a_move_that_has_failed() {
    let mut world = World::with_hosts(1, &[4096]);
    world.declare("web", [2, 0, 512], 0, PLAIN);
    world.pass(12);
    world.set_behaviour("web", Behaviour::FailsToStart);
    world.join(4096, 4096);
    assert_eq!(world.fewest_during(300, "web"), 2);
    assert_eq!(world.tasks_ever(), 4);
}

#[test]
fn a_reboot_waits_for_the_room_that_is_being_made() {
    let mut world = shop_beside(8, 0, PLAIN);
    world.request_reboot(1);
    assert_eq!(world.fewest_during(150, "shop"), 1);
    assert_eq!(world.spread("shop")[0], 0);
}

#[test]
fn a_drain_takes_no_service_down() {
    let mut world = shop_beside(16, -1, PLAIN);
    world.mark(1, InstanceStatus::Draining);
    assert_eq!((world.fewest_during(60, "other"), world.spread("shop")[0]), (16, 1));
}

#[test]
fn previews_give_way_to_a_daemon() {
    for (priority, daemons) in [(PREVIEW, 1), (0, 0)] {
        let mut world = web_beside(2, priority, PLAIN);
        world.declare("logs", [0, 0, 64], 0, DAEMON);
        world.pass(30);
        assert_eq!((world.running("logs"), world.running("other")), (daemons, 2 - daemons));
    }
}

#[test]
fn previews_give_way_under_a_quota() {
    for (priority, is_deployed) in [(PREVIEW, true), (0, false)] {
        let mut world = World::with_hosts(1, &[4096; 3]);
        world.launch("web", 1, 1024, 0, PLAIN);
        world.launch("other", 4, 512, priority, PLAIN);
        let limits = vec![(QuotaResource::Memory, Some(3072))];
        world.must_apply(Command::UpdateQuota(UpdateQuota { cluster: CLUSTER.into(), limits }));
        world.resize("web0", 1024);
        assert_eq!(world.fewest_during(60, "other"), if is_deployed { 2 } else { 4 });
        assert_eq!((world.service("web0").steady, world.running("other")), (is_deployed, 4));
    }
}

#[test]
fn a_writer_that_was_down_for_long_falls_back_from_a_missing_image() {
    let mut world = World::with_hosts(1, &[4096; 2]);
    world.policy.retention = Duration::from_secs(5);
    world.launch("db", 1, 1024, 0, WITH_VOLUME);
    world.cut_power(1, 30);
    world.pass(20);
    world.resize("db0", 1024);
    world.set_behaviour("db0", Behaviour::FailsToStart);
    world.pass(200);
    assert_eq!(world.running("db"), 1);
}

const HALTS: Setting = |service, _| {
    let threshold = Threshold::Count(1);
    service.settings.breaker =
        Some(CircuitBreaker { rollback: false, reset_on_healthy_task: false, threshold });
};

#[test]
fn previews_give_way_to_the_version_that_works_while_a_newer_one_fails() {
    for (setting, is_halted) in [(PLAIN, false), (HALTS, true)] {
        let mut world = World::with_hosts(1, &[1024]);
        world.launch("web", 1, 1024, 100, setting);
        world.pass(12);
        world.join(4096, 1024);
        world.declare("other", [1, 0, 1024], PREVIEW, PLAIN);
        world.pass(12);
        world.resize("web0", 1024);
        world.set_behaviour("web0", Behaviour::FailsToStart);
        assert_eq!(world.fewest_during(120, "other"), 1);
        assert_eq!(world.service("web0").primary().unwrap().trouble.halted, is_halted);

        world.cut_power(1, 3_600);
        world.pass(40);
        let mut tasks = world.state.tasks_on(InstanceId::new(2)).filter(|task| task.is_running());
        assert_eq!(tasks.next().map(|task| task.definition.to_string()).as_deref(), Some("web0:1"));
    }
}

#[test]
fn the_room_goes_back_when_the_breaker_halts_a_new_service() {
    let mut world = web_beside(1, 0, PLAIN);
    world.declare("new", [1, 0, 1024], 1, HALTS);
    world.set_behaviour("new", Behaviour::Crashes);
    assert_eq!(world.fewest_during(120, "other"), 0);
    assert!(world.service("new").deployments[0].trouble.halted);
    assert_eq!(world.running("other"), 1);
}

#[test]
fn nothing_gives_way_to_a_part_of_a_blue_green_deployment() {
    let blue_green: Setting = |service, _| {
        service.settings.shifting = Some(ShiftStrategy { steps: Steps::AtOnce, bake: Duration::ZERO });
    };
    for (previews, left) in [(1, 1), (2, 0)] {
        let mut world = World::with_hosts(1, &[1024 * (2 + previews)]);
        world.declare("web", [2, 0, 1024], 100, blue_green);
        world.declare("other", [previews, 0, 1024], PREVIEW, PLAIN);
        world.pass(30);
        world.resize("web", 1024);
        assert_eq!(world.fewest_during(60, "other"), left);
    }
}

#[test]
fn the_version_that_works_replaces_a_lost_task_while_a_newer_one_fits_nowhere() {
    let half: Setting = |service, _| service.bounds.minimum_healthy_percent = 50;
    // A deployment fails if its task would not even fit on an empty host, and otherwise waits.
    let sizes = [(8192, Rollout::Failed), (4096, Rollout::InProgress)];
    let services = [(1, PLAIN), (2, PLAIN), (2, half)];
    for ((memory_mib, rollout), (count, setting)) in
        sizes.into_iter().flat_map(|size| services.map(|service| (size, service)))
    {
        let mut world = World::with_hosts(1, &[4096; 3]);
        world.launch("db", 3, 512, 0, WITH_VOLUME);
        world.declare("web", [count, 0, 1024], 0, setting);
        world.pass(30);
        world.resize("web", memory_mib);
        world.pass(30);
        assert_eq!(world.service("web").primary().unwrap().rollout, rollout);
        let host = world.state.tasks_of(&service_key("web")).next().unwrap().instance;
        world.cut_power(host.number(), 3_600);
        world.pass(30);
        assert_eq!(world.fewest_during(120, "web"), count as usize);
        assert_eq!(world.state.tasks_of(&service_key("web")).count(), count as usize + 1);

        world.join(4096, 16_384);
        world.pass(60);
        assert_eq!(world.spread("web")[3], count as usize);
    }
}
