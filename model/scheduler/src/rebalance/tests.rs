//! Tests that rebalancing makes only moves that improve the spread, and that it terminates.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_planners::{Plan, Policy};
use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture::{CLUSTER, Machine, SeededRng, definition, instance, service, service_key};
use berth_types::core::id::{ClusterName, Ids, TaskId};
use berth_types::core::wire::Wire;
use berth_types::ecs::command::TaskProtection;
use berth_types::ecs::placement::{Constraint, PackField, PlacementRules, SpreadField, Strategy};
use berth_types::ecs::service::{DeploymentBounds, Service};
use berth_types::ecs::task::{DesiredStatus, Task, TaskStatus};
use proptest::prelude::*;

use super::{Scope, ineligibility_reason, plan, propose};

struct World {
    machine: Machine,
    ids: Ids,
    policy: Policy,
    /// If true, replacement tasks stop instead of reaching RUNNING.
    successors_fail: bool,
}

fn rebalanced(name: &str, desired: u32, bounds: DeploymentBounds) -> Service {
    let spec = Wire::new(pb::Service {
        availability_zone_rebalancing: Some(pb::AvailabilityZoneRebalancing::Enabled.into()),
        ..pb::Service::default()
    });
    Service { bounds, spec, ..service(name, desired, &definition("web", 1, 10, 10).key) }
}

impl World {
    fn new(instances: &[(u128, &str)]) -> Self {
        let mut machine = Machine::new();
        for (number, zone) in instances {
            machine.register(instance(*number, zone, 1000, 1000));
        }
        machine.define(&definition("web", 1, 10, 10));
        Self { machine, ids: Ids::from_seed(3), policy: Policy::default(), successors_fail: false }
    }

    fn create(&mut self, desired: u32) {
        self.machine.create(&rebalanced("web", desired, DeploymentBounds::default()));
    }

    fn plan(&mut self) -> Plan {
        let cluster = ClusterName::new(CLUSTER);
        plan(&self.machine.state, &cluster, self.machine.now, &self.policy, &mut self.ids)
    }

    fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.machine.state.tasks().map(|task| &**task).filter(|task| !task.is_stopped())
    }

    fn running(&self) -> usize {
        self.tasks().filter(|task| task.is_running()).count()
    }

    /// Counts the tasks with desired status RUNNING on each instance.
    fn by_instance(&self) -> BTreeMap<u128, usize> {
        let mut counts = BTreeMap::new();
        for task in self.tasks().filter(|task| task.desired == DesiredStatus::Running) {
            *counts.entry(task.instance.number()).or_default() += 1;
        }
        counts
    }

    /// Simulates the agents: brings each reachable task to its desired status.
    fn simulate_agents(&mut self) {
        let tasks: Vec<(TaskId, DesiredStatus, TaskStatus, bool)> = self
            .tasks()
            .filter(|task| self.machine.state.is_reachable(task))
            .map(|task| {
                (task.id, task.desired, task.observed.last_status, task.scheduling.replaces.is_some())
            })
            .collect();
        for (id, desired, status, moves) in tasks {
            match desired {
                DesiredStatus::Stopped => self.machine.end(id),
                DesiredStatus::Running if moves && self.successors_fail => self.machine.end(id),
                DesiredStatus::Running if status < TaskStatus::Running => self.machine.run(id),
                DesiredStatus::Running => {}
            }
        }
    }

    /// Simulates one second, and returns the number of task moves that rebalancing started.
    fn second(&mut self) -> usize {
        let key = service_key("web");
        let (now, policy) = (self.machine.now, self.policy.clone());
        let plan = crate::service::plan(&self.machine.state, &key, now, &policy, &mut self.ids);
        for command in plan.commands {
            self.machine.must_apply(command);
        }
        let plan = self.plan();
        let moves = plan.notes.len();
        for command in plan.commands {
            self.machine.must_apply(command);
        }
        self.simulate_agents();
        self.machine.now = self.machine.now.plus(Duration::from_secs(1));
        moves
    }

    /// Simulates `seconds` seconds. Returns the number of moves that started, and the lowest number of running tasks at
    /// any time.
    fn run(&mut self, seconds: u32) -> (usize, usize) {
        let (mut moves, mut least) = (0, usize::MAX);
        for _ in 0..seconds {
            moves += self.second();
            least = least.min(self.running());
        }
        (moves, least)
    }
}

#[test]
fn a_new_host_gets_its_share_without_a_drop_in_running_tasks() {
    let mut world = World::new(&[(1, "a"), (2, "a")]);
    world.create(6);
    world.run(30);
    assert_eq!(world.by_instance(), BTreeMap::from([(1, 3), (2, 3)]));
    world.machine.register(instance(3, "a", 1000, 1000));
    let (moves, least) = world.run(120);
    assert_eq!(world.by_instance(), BTreeMap::from([(1, 2), (2, 2), (3, 2)]));
    assert_eq!((moves, least), (2, 6), "start before stop, and no more than it takes");
    assert_eq!(world.run(300).0, 0, "quiet when satisfied");
}

#[test]
fn zones_are_evened_out_when_one_comes_back() {
    let mut world = World::new(&[(1, "a"), (2, "b")]);
    world.create(8);
    world.run(30);
    let id = berth_types::core::id::InstanceId::new(2);
    let connect = |connected| berth_state::command::Command::SetInstanceConnected { id, connected };
    world.machine.must_apply(connect(false));
    world.run(60);
    assert_eq!(world.by_instance()[&1], 8);
    // Simulate a reinstalled host: it reconnects without its earlier tasks.
    let lost: Vec<TaskId> = world.tasks().filter(|task| task.instance == id).map(|task| task.id).collect();
    world.machine.must_apply(connect(true));
    lost.into_iter().for_each(|task| world.machine.end(task));
    let (moves, least) = world.run(300);
    assert_eq!(world.by_instance(), BTreeMap::from([(1, 4), (2, 4)]));
    assert!(moves == 4 && least == 8, "{moves} {least}");
}

#[test]
fn protected_tasks_stay_where_they_are() {
    let mut world = World::new(&[(1, "a")]);
    world.create(6);
    world.run(60);
    let until = world.machine.now.plus(Duration::from_secs(3600));
    let tasks: Vec<TaskId> = world.tasks().map(|task| task.id).collect();
    world.machine.must_apply(Command::ProtectTasks(TaskProtection { tasks, until: Some(until) }));
    world.machine.register(instance(2, "b", 1000, 1000));
    world.run(120);
    assert_eq!(world.by_instance(), BTreeMap::from([(1, 6)]));
}

#[test]
fn a_task_keeps_running_if_its_replacement_fails() {
    let mut world = World::new(&[(1, "a"), (2, "a")]);
    world.create(4);
    world.run(30);
    world.machine.register(instance(3, "a", 1000, 1000));
    world.successors_fail = true;
    let (moves, least) = world.run(60);
    assert!(moves > 0 && least == 4, "{moves} {least}");
    assert_eq!(world.by_instance().values().sum::<usize>(), 4);
}

#[test]
fn automatic_rebalancing_waits_for_a_stable_period() {
    let mut world = World::new(&[(1, "a")]);
    world.create(4);
    world.run(30);
    world.machine.register(instance(2, "b", 1000, 1000));
    let joined = world.machine.now;
    let plan = world.plan();
    assert!(plan.has_no_commands());
    assert_eq!(plan.next_wake, Some(joined.plus(world.policy.rebalance_after)));
    let cluster = ClusterName::new(CLUSTER);
    let requested = propose(&world.machine.state, &cluster, Scope::Requested(None), joined, &world.policy);
    assert_eq!(requested.moves.len(), 1, "unless somebody asks");
    assert_eq!(requested.moves[0].reason, "ecs.availability-zone a has 4 tasks, b has 0");
}

#[test]
fn the_move_limit_applies_across_all_services_of_a_cluster() {
    let mut world = World::new(&[(1, "a")]);
    world.policy.rebalance_moves = 3;
    for number in 0..5 {
        world.machine.create(&rebalanced(&format!("s{number}"), 4, DeploymentBounds::default()));
    }
    for _ in 0..30 {
        for number in 0..5 {
            let key = service_key(&format!("s{number}"));
            let (now, policy) = (world.machine.now, world.policy.clone());
            let plan = crate::service::plan(&world.machine.state, &key, now, &policy, &mut world.ids);
            plan.commands.into_iter().for_each(|command| drop(world.machine.must_apply(command)));
        }
        world.simulate_agents();
        world.machine.now = world.machine.now.plus(Duration::from_secs(1));
    }
    world.machine.register(instance(2, "b", 1000, 1000));
    world.machine.now = world.machine.now.plus(Duration::from_secs(60));
    let plan = world.plan();
    assert_eq!(plan.notes.len(), 3);
    plan.commands.into_iter().for_each(|command| drop(world.machine.must_apply(command)));
    assert!(world.plan().has_no_commands(), "three are on the move");
}

#[test]
fn services_that_cannot_be_improved_take_turns_with_one_that_can() {
    let mut world = World::new(&[(1, "a")]);
    let here = vec![Constraint::MemberOf("attribute:elsewhere !exists".to_owned())];
    let stuck = (0..2 * super::SERVICES_PER_TURN).map(|number| {
        let placement = PlacementRules { constraints: here.clone(), ..PlacementRules::default() };
        Service { placement, ..rebalanced(&format!("s{number}"), 2, DeploymentBounds::default()) }
    });
    let definition = definition("web", 1, 10, 10);
    let all = stuck.chain([rebalanced("web", 2, DeploymentBounds::default())]);
    for (number, service) in (0..).zip(all) {
        for id in [2 * number, 2 * number + 1] {
            let mut task =
                berth_state::fixture::service_task(id, 1, &definition, &service, service.deployments[0].id);
            task.observed = berth_state::fixture::observation(1, TaskStatus::Running, world.machine.now);
            world.machine.state.put_task(task);
        }
        world.machine.state.put_service(Service { steady: true, ..service });
    }
    let mut elsewhere = instance(2, "b", 1000, 1000);
    elsewhere.attributes.put("elsewhere", None);
    world.machine.state.put_instance(elsewhere);
    world.machine.now = world.machine.now.plus(world.policy.rebalance_after);
    let turn = |_| {
        world.machine.now = world.machine.now.plus(Duration::from_secs(5));
        world.plan().notes.len()
    };
    let moves: Vec<usize> = (0..3).map(turn).collect();
    assert!(moves.contains(&0) && moves.contains(&1), "{moves:?}");
}

#[test]
fn some_service_settings_rule_out_rebalancing() {
    let strategy = |strategy: Vec<Strategy>| PlacementRules { strategy, ..PlacementRules::default() };
    let web = rebalanced("web", 4, DeploymentBounds::default());
    let bounds = DeploymentBounds { minimum_healthy_percent: 0, maximum_percent: 100 };
    let in_zone = Constraint::MemberOf("attribute:ecs.availability-zone == a".into());
    let of_kind = Constraint::MemberOf("attribute:kind == a".into());
    let constrained =
        |constraint| PlacementRules { constraints: vec![constraint], ..PlacementRules::default() };
    let rows = [
        (web.clone(), None),
        (Service { bounds, ..web.clone() }, Some("its maximumPercent is not above 100")),
        (
            Service { placement: strategy(vec![Strategy::Binpack(PackField::Cpu)]), ..web.clone() },
            Some("its first placement strategy is not spread"),
        ),
        (Service { placement: strategy(vec![Strategy::Spread(SpreadField::Instance)]), ..web.clone() }, None),
        (
            Service { placement: constrained(in_zone), ..web.clone() },
            Some("a placement constraint restricts its zones"),
        ),
        (Service { placement: constrained(of_kind), ..web }, None),
    ];
    for (service, expected) in rows {
        assert_eq!(ineligibility_reason(&service), expected, "{:?}", service.placement);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn ends_balanced_and_never_drops_below_the_desired_count(seed in any::<u64>()) {
        let mut dice = SeededRng::new(seed);
        let zones = ["a", "b", "c"];
        let first = 1 + dice.below(3);
        let fleet: Vec<(u128, &str)> =
            (1..=first).map(|number| (u128::from(number), *dice.pick(&zones))).collect();
        let mut world = World::new(&fleet);
        let desired = 1 + dice.small(12);
        world.create(desired);
        world.run(30);
        let more = dice.below(4);
        for number in 0..more {
            let zone: &str = dice.pick::<&str>(&zones);
            world.machine.register(instance(u128::from(100 + number), zone, 1000, 1000));
        }
        let (moves, least) = world.run(400);
        prop_assert!(least >= usize::try_from(desired).unwrap());
        prop_assert!(moves <= usize::try_from(2 * desired).unwrap(), "{} moves", moves);
        prop_assert_eq!(world.run(60).0, 0, "quiet when satisfied");
        let mut by_zone: BTreeMap<&str, usize> = BTreeMap::new();
        for instance in world.machine.state.instances() {
            *by_zone.entry(instance.zone()).or_default() +=
                world.by_instance().get(&instance.id.number()).copied().unwrap_or(0);
        }
        let most = by_zone.values().max().unwrap();
        let least = by_zone.values().min().unwrap();
        prop_assert!(most - least <= 1, "{:?}", by_zone);
    }
}

#[test]
fn a_task_is_not_moved_away_from_its_host_path() {
    let mut world = World::new(&[(1, "a")]);
    world.create(4);
    world.run(30);
    let stored = world.machine.state.task_definitions.get_mut(&definition("web", 1, 10, 10).key).unwrap();
    let mut message = stored.definition.to_owned_message();
    let host = pb::HostVolumeProperties { source_path: Some("/srv/uploads".into()) };
    message.volumes.push(pb::Volume { host: Some(host), ..Default::default() });
    std::sync::Arc::make_mut(stored).definition = Wire::new(message);
    world.machine.register(instance(2, "b", 1000, 1000));
    assert_eq!(world.run(120).0, 0);
    let World { machine, policy, .. } = &world;
    let asked =
        propose(&machine.state, &ClusterName::new(CLUSTER), Scope::Requested(None), machine.now, policy);
    assert!(asked.moves.is_empty() && asked.skipped[0].1.contains("keeps data"), "{asked:?}");
}
