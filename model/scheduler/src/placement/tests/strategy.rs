//! Tests each placement strategy on a small fleet.

use super::*;

fn web() -> TaskDefinition {
    definition("web", 1, 100, 100)
}

/// Places `count` tasks of an empty service, and returns the number placed on each instance.
fn spread_out(machine: &Machine, strategy: Vec<Strategy>, count: usize) -> BTreeMap<u128, usize> {
    let rules = PlacementRules { constraints: Vec::new(), strategy };
    let (facts, key, cluster) = (web().facts, service_key("web"), ClusterName::new(CLUSTER));
    let leaving = BTreeSet::new();
    let mut placer = Placer::new(&Request {
        view: &machine.state,
        cluster: &cluster,
        is_fargate: false,
        rules: &rules,
        facts: &facts,
        images: Default::default(),
        counted: CountScope::Service { key: &key, leaving: &leaving },
        zone: None,
        seed: SEED,
    });
    let mut counts = BTreeMap::new();
    for _ in 0..count {
        let chosen = placer.place(&facts.requirements()).expect("the fleet has room for the task");
        *counts.entry(chosen.number()).or_default() += 1;
    }
    counts
}

fn three_zones() -> Machine {
    let mut machine = Machine::new();
    for (number, zone) in [(1, "a"), (2, "a"), (3, "b"), (4, "c")] {
        machine.register(instance(number, zone, 1000, 1000));
    }
    machine
}

#[test]
fn spreads_over_zones_then_hosts_by_default() {
    let counts = spread_out(&three_zones(), Vec::new(), 12);
    assert_eq!(counts, BTreeMap::from([(1, 2), (2, 2), (3, 4), (4, 4)]));
}

#[test]
fn the_least_loaded_instance_wins_a_tie() {
    let mut machine = Machine::new();
    let other = definition("other", 1, 500, 10);
    machine.define(&other);
    for number in 1..=3 {
        machine.register(instance(number, "a", 1000, 1000));
    }
    machine.start(vec![task(1, 1, &other, "other"), task(2, 2, &other, "other")]);
    machine.end(TaskId::new(2));
    machine.start(vec![task(3, 2, &definition("other", 1, 500, 10), "other")]);
    assert_eq!(spread_out(&machine, Vec::new(), 1), BTreeMap::from([(3, 1)]));
}

#[test]
fn binpack_fills_one_instance_before_the_next() {
    let counts = spread_out(&three_zones(), vec![Strategy::Binpack(PackField::Memory)], 12);
    assert_eq!(counts, BTreeMap::from([(1, 10), (2, 2)]));
}

#[test]
fn random_is_the_same_for_a_seed_and_uses_the_whole_fleet() {
    let counts = spread_out(&three_zones(), vec![Strategy::Random], 24);
    assert_eq!(counts, spread_out(&three_zones(), vec![Strategy::Random], 24));
    assert_eq!(counts.len(), 4, "{counts:?}");
}

#[test]
fn a_full_zone_does_not_block_placement_in_other_zones() {
    let mut machine = three_zones();
    machine.register(instance(3, "b", 100, 100));
    let counts = spread_out(&machine, Vec::new(), 10);
    assert_eq!(counts[&3], 1);
    assert_eq!(counts[&1] + counts[&2], counts[&4] + 1, "{counts:?}");
}

#[test]
fn the_task_limit_per_instance_applies_to_tasks_of_any_size() {
    let mut machine = Machine::new();
    machine.register(instance(1, "a", 0, 0));
    let (rules, facts, cluster) =
        (PlacementRules::default(), definition("web", 1, 0, 0).facts, ClusterName::new(CLUSTER));
    let mut placer = Placer::new(&Request {
        view: &machine.state,
        cluster: &cluster,
        is_fargate: false,
        rules: &rules,
        facts: &facts,
        images: Default::default(),
        counted: CountScope::Group("g"),
        zone: None,
        seed: SEED,
    });
    for _ in 0..TASKS_PER_INSTANCE {
        placer.place(&facts.requirements()).expect("the task needs no resources");
    }
    let refusals = placer.place(&facts.requirements()).expect_err("the instance is at its task limit");
    assert_eq!(refusals.failures()[0].reason, "RESOURCE:TASKS");
}

#[test]
fn place_on_considers_only_the_named_instance() {
    let machine = three_zones();
    let (rules, facts, cluster) = (PlacementRules::default(), web().facts, ClusterName::new(CLUSTER));
    let mut placer = Placer::new(&Request {
        view: &machine.state,
        cluster: &cluster,
        is_fargate: false,
        rules: &rules,
        facts: &facts,
        images: Default::default(),
        counted: CountScope::Group("g"),
        zone: None,
        seed: SEED,
    });
    let needs = Requirements { cpu_units: 600, ..facts.requirements() };
    assert_eq!(placer.place_on(InstanceId::new(1), &needs), Ok(()));
    let rejection = placer.place_on(InstanceId::new(1), &needs).expect_err("only 400 CPU units are left");
    assert_eq!(rejection.reasons, vec![Reason::Short(Shortage::Cpu { needed: 600, free: 400 })]);
    assert_eq!(rejection.failure().reason, "RESOURCE:CPU");
    let rejection = placer.place_on(InstanceId::new(77), &needs).expect_err("the instance does not exist");
    assert_eq!(rejection.failure().reason, "MISSING");
}
