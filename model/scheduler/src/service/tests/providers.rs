//! Tests services with capacity provider strategies: where their tasks run, and how they move between providers.

use std::time::Duration;

use berth_planners::Policy;
use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::fargate;
use berth_state::fixture::{CLUSTER, Machine, definition, instance, service, service_key};
use berth_state::state::invariant;
use berth_types::autoscaling::{self, Group};
use berth_types::core::id::{DeploymentId, Ids, InstanceId};
use berth_types::core::wire::Wire;
use berth_types::ecs::capacity_provider::{ATTRIBUTE, CapacityProvider};
use berth_types::ecs::command::{ChangeTaskSets, RollBackService, TaskSetChange};
use berth_types::ecs::isolation;
use berth_types::ecs::service::settings::DeploymentSettings;
use berth_types::ecs::service::shifting::{ShiftStrategy, Steps};
use berth_types::ecs::service::task_set::{Controller, TaskSet, TaskSetStatus};
use berth_types::ecs::service::{Deployment, Service};

use super::{World, percent, record};
use crate::rebalance;

mod waiting;

/// A capacity provider strategy, as `(provider, base, weight)` items.
type Items<'a> = &'a [(&'a str, i32, i32)];

fn strategy(items: Items<'_>) -> Vec<pb::CapacityProviderStrategyItem> {
    let item = |(name, base, weight): &(&str, i32, i32)| pb::CapacityProviderStrategyItem {
        capacity_provider: Some((*name).to_owned()),
        base: Some(*base),
        weight: Some(*weight),
    };
    items.iter().map(item).collect()
}

fn spec(items: Items<'_>) -> Wire<pb::Service> {
    let launch_type = items.is_empty().then_some(pb::LaunchType::Ec2.into());
    Wire::new(pb::Service { capacity_provider_strategy: strategy(items), launch_type, ..Default::default() })
}

impl World {
    /// Creates a service in a cluster without hosts. The capacity providers `a` and `b` have managed scaling and Auto
    /// Scaling groups, and `fixed` has neither.
    fn provided(desired: u32, items: Items<'_>) -> Self {
        Self::provided_with(desired, items, |_| {})
    }

    fn provided_with(desired: u32, items: Items<'_>, change: impl FnOnce(&mut Service)) -> Self {
        let mut machine = Machine::new();
        for (name, is_scaling) in [("a", true), ("b", true), ("fixed", false)] {
            let status = is_scaling.then_some(pb::ManagedScalingStatus::Enabled.into());
            let group = pb::AutoScalingGroupProvider {
                auto_scaling_group_arn: Some(name.to_owned()),
                managed_scaling: Some(pb::ManagedScaling { status, ..Default::default() }),
                ..Default::default()
            };
            let spec = Wire::new(pb::CapacityProvider {
                auto_scaling_group_provider: Some(group),
                ..Default::default()
            });
            let provider =
                CapacityProvider { name: name.to_owned(), cluster: None, created_at: machine.now, spec };
            machine.must_apply(Command::PutCapacityProvider(Box::new(provider)));
            if is_scaling {
                let group = Group { name: name.to_owned(), max: 10, ..Group::default() };
                machine.must_apply(autoscaling::Command::PutGroup(Box::new(group)).into());
            }
        }
        let web = definition("web", 1, 100, 100);
        machine.define(&web);
        let mut service = Service { spec: spec(items), ..service("web", desired, &web.key) };
        change(&mut service);
        service.begin_record(&record(1), machine.now);
        machine.create(&service);
        Self { machine, ids: Ids::from_seed(1), policy: Policy::default(), definitions: 1 }
    }

    /// Adds a host with room for `tasks` tasks. An empty `provider` means no capacity provider.
    fn host(&mut self, number: u128, provider: &str, tasks: u32) {
        let mut host = instance(number, "zone", tasks * 100, tasks * 100);
        host.attributes.put(isolation::SHARED, None);
        if !provider.is_empty() {
            host.attributes.put(ATTRIBUTE, Some(provider));
        }
        self.machine.register(host);
    }

    /// Runs the planner and the simulated agents for a minute. Tasks may still be queued afterwards, which
    /// `run_until_idle` does not allow.
    fn pass(&mut self) {
        for _ in 0..30 {
            self.settle();
            self.simulate_agents();
            self.wait(Duration::from_secs(2));
        }
        self.settle();
        assert_eq!(invariant::check(&self.machine.state), Vec::<String>::new());
    }

    /// Counts the running tasks of each capacity provider, and checks that each task is on a host of its provider.
    fn running_in<const N: usize>(&self, providers: [&str; N]) -> [usize; N] {
        let running: Vec<_> = self.wanted().into_iter().filter(|task| task.is_running()).collect();
        for task in running.iter().filter(|task| task.pool().is_some()) {
            let host = self.machine.state.instance(task.instance).expect("the task's instance exists");
            assert_eq!(host.attribute(ATTRIBUTE), task.pool());
        }
        providers
            .map(|name| running.iter().filter(|task| task.provider().unwrap_or_default() == name).count())
    }

    fn queued(&self) -> usize {
        self.wanted().iter().filter(|task| task.is_queued()).count()
    }

    fn switch_to(&mut self, items: Items<'_>) -> DeploymentId {
        self.update(|update| update.spec = Some(spec(items)));
        self.deploy(|_| {})
    }

    fn roll_back_to(&mut self, revision: u64) {
        let back = RollBackService {
            key: service_key("web"),
            generation: self.service().generation,
            revision: DeploymentId::new(revision),
            deployment: DeploymentId::new(99),
            record: record(99),
        };
        self.machine.must_apply(Command::RollBackService(Box::new(back)));
    }

    fn has_event(&self, text: &str) -> bool {
        self.messages().iter().any(|message| message.contains(text))
    }
}

fn roomy(desired: u32, items: Items<'_>) -> World {
    let mut world = World::provided(desired, items);
    for (number, provider) in (1..).zip(["a", "b", "fixed", ""]) {
        world.host(number, provider, 40);
    }
    world.run_until_idle();
    world
}

#[test]
fn tasks_are_divided_by_the_strategy_at_every_desired_count() {
    let mut world = roomy(10, &[("a", 2, 1), ("b", 0, 3)]);
    assert_eq!(world.running_in(["a", "b"]), [4, 6]);
    for (desired, expected) in [(6, [3, 3]), (18, [6, 12]), (3, [3, 0]), (1, [1, 0]), (7, [4, 3])] {
        world.scale(desired);
        world.run_until_idle();
        assert_eq!(world.running_in(["a", "b"]), expected, "{desired} tasks");
    }
    assert!(world.wanted().iter().all(|task| !fargate::is_fargate_task(task)));
}

#[test]
fn a_lost_task_is_replaced_at_its_own_provider() {
    let mut world = roomy(4, &[("a", 0, 1), ("b", 0, 1)]);
    world.host(5, "a", 10);
    world.set_connected(1, false);
    world.run_until_idle();
    assert_eq!((world.wanted_on(5), world.wanted_on(2)), (2, 2));
}

#[test]
fn a_full_provider_without_managed_scaling_neither_queues_nor_overflows() {
    let mut world = World::provided(6, &[("fixed", 0, 1), ("a", 0, 1)]);
    world.host(1, "a", 10);
    world.pass();
    assert_eq!((world.running_in(["fixed", "a"]), world.queued()), ([0, 3], 0));
    assert!(world.has_event("Reason: No Container Instances were found in your capacity provider fixed."));
    world.host(2, "fixed", 2);
    world.pass();
    assert_eq!(world.running_in(["fixed", "a"]), [2, 3]);
}

#[test]
fn an_event_warns_that_a_service_without_a_strategy_never_scales_out() {
    let mut world = World::provided(1, &[]);
    let listed = pb::Cluster { capacity_providers: vec!["fixed".into(), "a".into()], ..Default::default() };
    let cluster =
        berth_types::ecs::cluster::Cluster { spec: Wire::new(listed), ..berth_state::fixture::cluster() };
    world.machine.must_apply(Command::UpdateCluster(cluster));
    world.pass();
    assert_eq!(world.queued(), 0);
    assert!(
        world.has_event("The capacity provider a does not scale out for tasks without"),
        "{:?}",
        world.messages()
    );
}

#[test]
fn a_service_moves_between_providers_and_a_rollback_moves_it_back() {
    let mut world = roomy(2, &[]);
    world.switch_to(&[("a", 0, 1)]);
    world.run_until_idle();
    assert_eq!(world.running_in(["", "a", "b"]), [0, 2, 0]);
    world.switch_to(&[("b", 0, 1)]);
    world.run_until_idle();
    assert_eq!(world.running_in(["", "a", "b"]), [0, 0, 2]);
    for (revision, expected) in [(2, [0, 2, 0]), (1, [2, 0, 0])] {
        let mut world = World {
            machine: world.machine.clone(),
            ids: Ids::from_seed(2),
            policy: Policy::default(),
            ..world
        };
        world.roll_back_to(revision);
        world.run_until_idle();
        assert_eq!(world.running_in(["", "a", "b"]), expected);
        assert_eq!(world.service().spec.launch_type.is_some(), revision == 1);
    }
}

#[test]
fn a_rollback_to_fargate_restores_its_placement_rules() {
    let mut world =
        World::provided_with(1, &[("FARGATE", 0, 1)], |service| service.placement = fargate::rules());
    world.host(1, "a", 10);
    world.run_until_idle();
    world.update(|update| update.placement = Some(Default::default()));
    world.switch_to(&[("a", 0, 1)]);
    world.run_until_idle();
    assert!(!fargate::is_fargate_task(world.wanted()[0]));
    world.roll_back_to(1);
    world.run_until_idle();
    assert!(fargate::is_fargate_task(world.wanted()[0]));
    assert_eq!(world.service().placement, fargate::rules());
}

#[test]
fn the_blue_revision_stays_on_its_provider_while_green_waits() {
    let mut world = World::provided(2, &[("a", 0, 1)]);
    world.host(1, "a", 2);
    world.run_until_idle();
    let shifting = Some(ShiftStrategy { steps: Steps::AtOnce, bake: Duration::ZERO });
    world.update(|update| update.settings = Some(DeploymentSettings { shifting, ..Default::default() }));
    world.switch_to(&[("b", 0, 1)]);
    world.pass();
    let blue = world
        .wanted()
        .iter()
        .find(|task| task.is_running())
        .expect("a task of the blue revision is running")
        .id;
    world.machine.end(blue);
    world.pass();
    assert_eq!((world.running_in(["a", "b"]), world.queued()), ([2, 0], 2));
    world.host(2, "b", 2);
    world.run_until_idle();
    assert_eq!(world.running_in(["a", "b"]), [0, 2]);
}

#[test]
fn each_task_set_has_its_own_strategy() {
    let mut world = World::provided_with(2, &[], |service| {
        (service.controller, service.deployments) = (Controller::External, Vec::new());
    });
    let change = |world: &mut World, change| {
        let (key, generation) = (service_key("web"), world.service().generation);
        world.machine.must_apply(Command::ChangeTaskSets(Box::new(ChangeTaskSets {
            key,
            generation,
            change,
        })));
    };
    for (number, provider) in [(1, "a"), (2, "b")] {
        let now = world.machine.now;
        let spec =
            pb::TaskSet { capacity_provider_strategy: strategy(&[(provider, 0, 1)]), ..Default::default() };
        let set = TaskSet {
            deployment: Deployment::new(DeploymentId::new(number), definition("web", 1, 100, 100).key, now),
            status: TaskSetStatus::Active,
            scale_basis_points: 10_000,
            stable: false,
            stable_at: now,
            client_token: None,
            spec: Wire::new(spec),
        };
        change(&mut world, TaskSetChange::Create(Box::new(set)));
    }
    world.pass();
    assert_eq!(world.queued(), 4);
    world.host(1, "b", 10);
    world.pass();
    assert_eq!((world.running_in(["a", "b"]), world.queued()), ([0, 2], 2));
    change(&mut world, TaskSetChange::Delete(DeploymentId::new(1)));
    world.pass();
    assert_eq!((world.queued(), world.service().task_sets.len()), (0, 1));
}

#[test]
fn rebalancing_stays_within_a_provider() {
    let mut world =
        World::provided_with(6, &[("a", 0, 2), ("b", 0, 1)], |service| service.bounds = percent(100, 200));
    world.host(1, "a", 10);
    world.host(2, "b", 10);
    world.run_until_idle();
    world.host(3, "", 10);
    let moves = |world: &World| {
        let (state, scope) = (&world.machine.state, rebalance::Scope::Requested(None));
        rebalance::propose(state, &CLUSTER.into(), scope, world.machine.now, &world.policy).moves
    };
    assert!(moves(&world).is_empty(), "the empty host has no provider");
    world.host(4, "b", 10);
    let moves = moves(&world);
    assert_eq!(
        moves.iter().map(|it| (it.from, it.to)).collect::<Vec<_>>(),
        [(InstanceId::new(2), InstanceId::new(4))]
    );
    for command in rebalance::commands(&world.machine.state, &moves, world.machine.now, &mut world.ids) {
        world.machine.must_apply(command);
    }
    world.run_until_idle();
    assert_eq!((world.running_in(["a", "b"]), world.wanted_on(4)), ([4, 2], 1));
}
