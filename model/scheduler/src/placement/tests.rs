//! Tests that the placer chooses the same instances as a full scan for any fleet and rules, and that its rejection
//! reasons are true.

use std::collections::{BTreeMap, BTreeSet};

use berth_state::fixture::{
    CLUSTER, Machine, SeededRng, definition, instance, service, service_key, service_task, task,
};
use berth_state::state::State;
use berth_types::core::id::{ClusterName, DeploymentId, InstanceId, TaskId};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::limits::TASKS_PER_INSTANCE;
use berth_types::ecs::placement::{Constraint, Decision, PackField, PlacementRules, SpreadField, Strategy};
use berth_types::ecs::resource::{Requirements, Shortage, fits};
use berth_types::ecs::task::{DesiredStatus, Owner, StopCode, Task};
use berth_types::ecs::task_definition::TaskDefinition;
use proptest::prelude::*;

use super::Packing;
use super::{CountScope, Placer, Reason, Request, effective_strategies, interval};

mod explain;
mod strategy;

/// A test case: a fleet with existing tasks, and the task definitions and rules to place with.
struct Case {
    machine: Machine,
    rules: PlacementRules,
    definitions: [TaskDefinition; 2],
    leaving: BTreeSet<TaskId>,
    zone: Option<&'static str>,
    /// True to place tasks of the service `web`, false to place standalone tasks of the group `g`.
    of_service: bool,
}

const SEED: u64 = 7;

const ARCHITECTURES: [&str; 2] = ["x86_64", "arm64"];

/// A predicate that says whether an instance matches a `memberOf` expression.
type InstancePredicate = fn(&State, &ContainerInstance) -> bool;

/// `memberOf` expressions, each with an equivalent predicate.
const EXPRESSIONS: [(&str, InstancePredicate); 5] = [
    ("attribute:rack == 1", |_, instance| instance.attribute("rack") == Some("1")),
    ("attribute:rack != 1", |_, instance| instance.attribute("rack") != Some("1")),
    ("attribute:ecs.availability-zone in [a, b] or attribute:ssd exists", |_, instance| {
        ["a", "b"].contains(&instance.zone()) || instance.has_attribute("ssd")
    }),
    ("not(task:group == other)", |state, instance| !has_group(state, instance, "other")),
    ("task:group == g || task:group == 'service:web'", |state, instance| {
        has_group(state, instance, "g") || has_group(state, instance, "service:web")
    }),
];

fn has_group(state: &State, instance: &ContainerInstance, group: &str) -> bool {
    state.tasks_on(instance.id).any(|task| !task.is_stopped() && &*task.group == group)
}

fn case(seeded_rng: &mut SeededRng) -> Case {
    let mut machine = Machine::new();
    let mut definitions = ["web", "batch"].map(|family| {
        let mut definition = definition(family, 1, seeded_rng.small(400), seeded_rng.small(400));
        if seeded_rng.percent(25) {
            definition.facts.containers[0].tcp_ports = [8000].into_iter().collect();
        }
        if seeded_rng.percent(25) {
            definition.facts.required_attributes = vec!["ssd".into()];
        }
        if seeded_rng.percent(15) {
            definition.facts.cpu_architecture = Some((*seeded_rng.pick(&ARCHITECTURES)).into());
        }
        definition.facts.containers[0].gpus =
            if seeded_rng.percent(15) { 1 + seeded_rng.small(2) } else { 0 };
        definition
    });
    // The same placer handles both task definitions, but reads the required attributes and CPU architecture from only
    // one. The two definitions may therefore differ only in their resource requirements.
    let first = definitions[0].facts.clone();
    definitions[1].facts.required_attributes = first.required_attributes;
    definitions[1].facts.cpu_architecture = first.cpu_architecture;
    definitions.iter().for_each(|definition| machine.define(definition));
    machine.create(&service("web", 1, &definitions[0].key));
    let hosts = seeded_rng.below(14);
    for number in 1..=hosts {
        machine.register(host(u128::from(number), seeded_rng));
    }
    let leaving = populate(&mut machine, hosts, &definitions, seeded_rng);
    for number in 1..=hosts {
        let id = InstanceId::new(u128::from(number));
        if seeded_rng.percent(10) {
            let command =
                berth_types::ecs::command::SetInstanceStatus::new(vec![id], InstanceStatus::Draining);
            machine.must_apply(berth_state::command::Command::SetInstanceStatus(command));
        }
        if seeded_rng.percent(10) {
            machine.must_apply(berth_state::command::Command::SetInstanceConnected { id, connected: false });
        }
    }
    let rules = rules(seeded_rng);
    let zone = seeded_rng.percent(20).then_some("b");
    Case { machine, rules, definitions, leaving, zone, of_service: seeded_rng.percent(50) }
}

fn host(number: u128, seeded_rng: &mut SeededRng) -> ContainerInstance {
    let zone = *seeded_rng.pick(&["a", "b", "c"]);
    let mut host = instance(number, zone, seeded_rng.small(2000), seeded_rng.small(2000));
    if seeded_rng.percent(10) {
        host.attributes.remove(berth_types::ecs::attribute::AVAILABILITY_ZONE);
    }
    if seeded_rng.percent(80) {
        host.attributes
            .put(berth_types::ecs::attribute::CPU_ARCHITECTURE, Some(*seeded_rng.pick(&ARCHITECTURES)));
    }
    host.capacity.gpu_ids = (0..seeded_rng.below(4)).map(|number| format!("gpu-{number}")).collect();
    for name in ["rack", "ssd"] {
        if seeded_rng.percent(60) {
            host.attributes.put(name, Some(*seeded_rng.pick(&["1", "2"])));
        }
    }
    host
}

/// Starts tasks on random hosts, for the service, the task group `g` and another task group. Returns the ids of the
/// tasks that placement should treat as about to leave their hosts.
fn populate(
    machine: &mut Machine,
    hosts: u64,
    definitions: &[TaskDefinition; 2],
    dice: &mut SeededRng,
) -> BTreeSet<TaskId> {
    let owner = machine.state.service(&service_key("web")).expect("the service was created").clone();
    let mut leaving = BTreeSet::new();
    for number in 1..=2 * hosts {
        let (id, on) = (u128::from(number), 1 + u128::from(dice.below(hosts)));
        let definition = dice.pick(definitions);
        let task = match dice.below(3) {
            0 => service_task(id, on, definition, &owner, DeploymentId::new(1)),
            1 => task(id, on, definition, "g"),
            _ => task(id, on, definition, "other"),
        };
        let service = task.service().map(|key| (key, owner.generation));
        let tasks = vec![task];
        machine.must_apply(berth_state::command::Command::StartTasks(
            berth_types::ecs::command::StartTasks { service, tasks },
        ));
        let id = TaskId::new(id);
        if machine.state.task(id).is_none() {
            continue;
        }
        match dice.below(6) {
            0 => machine.run(id),
            1 => machine.end(id),
            2 => {
                leaving.insert(id);
            }
            3 => {
                machine.must_apply(berth_state::command::Command::StopTasks(
                    berth_types::ecs::command::StopTasks {
                        service: None,
                        tasks: vec![id],
                        code: StopCode::UserInitiated,
                        reason: String::new(),
                    },
                ));
            }
            _ => {}
        }
    }
    leaving
}

fn rules(seeded_rng: &mut SeededRng) -> PlacementRules {
    let all = [
        Strategy::Spread(SpreadField::Instance),
        Strategy::Spread(SpreadField::Attribute(berth_types::ecs::attribute::AVAILABILITY_ZONE.into())),
        Strategy::Spread(SpreadField::Attribute("rack".into())),
        Strategy::Binpack(PackField::Cpu),
        Strategy::Binpack(PackField::Memory),
        Strategy::Random,
    ];
    let strategy = (0..seeded_rng.below(6)).map(|_| seeded_rng.pick(&all).clone()).collect();
    let mut constraints =
        if seeded_rng.percent(20) { vec![Constraint::DistinctInstance] } else { Vec::new() };
    if seeded_rng.percent(30) {
        let (text, _) = *seeded_rng.pick(&EXPRESSIONS);
        constraints.push(Constraint::MemberOf(text.into()));
    }
    PlacementRules { constraints, strategy }
}

// The reference implementation. It favours correctness over speed, and shares only `fits`, `Packing` and the hash function with
// the placer.

impl Case {
    fn is_counted(&self, task: &Task) -> bool {
        match (&task.owner, self.of_service) {
            (Owner::Service { name, .. }, true) => name.as_str() == "web",
            (Owner::Standalone | Owner::Hook { .. }, false) => &*task.group == "g",
            (Owner::Service { .. }, false) | (Owner::Standalone | Owner::Hook { .. }, true) => false,
        }
    }

    fn admits(&self, state: &State, instance: &ContainerInstance, definition: &TaskDefinition) -> bool {
        let needs = definition.facts.requirements();
        let tasks = state
            .tasks_on(instance.id)
            .filter(|task| task.observed.last_status <= berth_types::ecs::task::TaskStatus::Running);
        let distinct = self.rules.constraints.contains(&Constraint::DistinctInstance);
        let has_one = state.tasks_on(instance.id).any(|task| !task.is_stopped() && self.is_counted(task));
        instance.takes_tasks()
            && tasks.count() < TASKS_PER_INSTANCE
            && self.rules.constraints.iter().all(|constraint| match constraint {
                Constraint::InSubnets(_) => unreachable!("no case has subnets"),
                Constraint::DistinctInstance => true,
                Constraint::MemberOf(text) => {
                    EXPRESSIONS.iter().any(|(known, means)| known == text && means(state, instance))
                }
            })
            && definition.facts.cpu_architecture.as_deref().is_none_or(|needed| {
                instance.attribute(berth_types::ecs::attribute::CPU_ARCHITECTURE) == Some(needed)
            })
            && definition.facts.required_attributes.iter().all(|name| instance.has_attribute(name))
            && fits(&needs, &instance.capacity, &instance.held).is_ok()
            && !(distinct && has_one)
    }

    /// Counts the tasks of the service or task group that will keep running. Only instances for which `shares` returns
    /// true are included.
    fn staying(&self, state: &State, shares: impl Fn(&ContainerInstance) -> bool) -> u64 {
        let stays = |task: &&std::sync::Arc<Task>| {
            let instance = state.instance(task.instance).expect("the task's instance exists");
            !task.is_stopped()
                && task.desired == DesiredStatus::Running
                && self.is_counted(task)
                && !(self.of_service && self.leaving.contains(&task.id))
                && instance.takes_tasks()
                && shares(instance)
        };
        u64::try_from(state.tasks().filter(stays).count()).expect("the count fits in u64")
    }

    fn ranks(&self, state: &State, instance: &ContainerInstance, placed: u32) -> Vec<u64> {
        let rank = |strategy: &Strategy| match strategy {
            Strategy::Spread(SpreadField::Instance) => self.staying(state, |other| other.id == instance.id),
            Strategy::Spread(SpreadField::Attribute(name)) => {
                self.staying(state, |other| other.attribute(name) == instance.attribute(name))
            }
            Strategy::Binpack(PackField::Cpu) => {
                u64::from(instance.capacity.cpu_units.saturating_sub(instance.held.cpu_units))
            }
            Strategy::Binpack(PackField::Memory) => {
                u64::from(instance.capacity.memory_mib.saturating_sub(instance.held.memory_mib))
            }
            Strategy::Random => (0..=placed).map(|turn| interval(SEED, instance.id, turn)).sum(),
        };
        effective_strategies(&self.rules.strategy).iter().map(rank).collect()
    }

    /// Returns the best instance, found by a full scan of the state after all earlier placements.
    fn scan(
        &self,
        state: &State,
        definition: &TaskDefinition,
        placed: &BTreeMap<InstanceId, u32>,
        packing: Option<&Packing>,
    ) -> Option<InstanceId> {
        let score = |instance: &ContainerInstance| {
            let elsewhere = self.zone.is_some_and(|zone| zone != instance.zone());
            let ranks = self.ranks(state, instance, placed.get(&instance.id).copied().unwrap_or(0));
            let load = |held: u32, offered: u32| u64::from(held) * 1_000_000 / u64::from(offered.max(1));
            let (held, capacity) = (&instance.held, &instance.capacity);
            let fullest =
                load(held.cpu_units, capacity.cpu_units).max(load(held.memory_mib, capacity.memory_mib));
            let has_failed = self.of_service
                && state.tasks_of(&service_key("web")).any(|task| {
                    let code = task.observed.stop.as_ref().map(|stop| stop.code);
                    task.instance == instance.id && code == Some(StopCode::TaskFailedToStart)
                });
            let (strands_gpus, tie) = packing
                .map_or((false, fullest), |it| it.rank(instance, held, &definition.facts.requirements()));
            (has_failed, elsewhere, strands_gpus, ranks, tie, instance.id)
        };
        let candidates = state.instances().filter(|instance| self.admits(state, instance, definition));
        candidates.min_by_key(|instance| score(instance)).map(|instance| instance.id)
    }

    /// Checks that the recorded placement decision agrees with a full scan of the state.
    fn check_decision(
        &self,
        state: &State,
        definition: &TaskDefinition,
        decision: &Decision,
        chosen: InstanceId,
    ) -> Result<(), TestCaseError> {
        let fitting = state.instances().filter(|instance| self.admits(state, instance, definition)).count();
        prop_assert_eq!(decision.fitting, u32::try_from(fitting).expect("the count fits in u32"));
        prop_assert_eq!(
            decision.asked,
            u32::try_from(state.instances().count()).expect("the count fits in u32")
        );
        let filtered: u32 = decision.filtered.iter().map(|(_, instances)| instances).sum();
        let is_complete = decision.filtered.len() < berth_types::ecs::limits::DECISION_FILTERS;
        prop_assert!(!is_complete || decision.fitting + filtered == decision.asked, "{:?}", decision);
        let instance = state.instance(chosen).expect("the chosen instance exists");
        prop_assert_eq!(&*decision.zone, instance.zone());
        let strategies =
            effective_strategies(&self.rules.strategy).iter().zip(self.ranks(state, instance, 0));
        let expected: Vec<(Strategy, u64)> = strategies
            .filter(|(strategy, _)| **strategy != Strategy::Random)
            .map(|(strategy, rank)| (strategy.clone(), rank))
            .collect();
        prop_assert_eq!(&decision.terms, &expected);
        Ok(())
    }

    fn next_task(&self, number: u128, on: InstanceId, definition: &TaskDefinition) -> Task {
        let owner = self.machine.state.service(&service_key("web")).expect("the service was created");
        match self.of_service {
            true => service_task(number, on.number(), definition, owner, DeploymentId::new(1)),
            false => task(number, on.number(), definition, "g"),
        }
    }
}

fn is_true(reason: &Reason, instance: &ContainerInstance, needs: &Requirements) -> bool {
    match reason {
        Reason::Missing
        | Reason::ImagePlatform { .. }
        | Reason::BehindNat
        | Reason::GroupMember(_)
        | Reason::Quota(_) => false,
        Reason::NotActive(status) => *status == instance.status && *status != InstanceStatus::Active,
        Reason::Disconnected => !instance.connected,
        Reason::Impaired(_) => instance.health.checks.impairment().is_some(),
        Reason::Attribute(name) => !instance.has_attribute(name),
        Reason::MemberOf(_) | Reason::DistinctInstance | Reason::AwaitsDaemon(_) | Reason::Volume(..) => true,
        Reason::Architecture { needed, .. } => {
            instance.attribute(berth_types::ecs::attribute::CPU_ARCHITECTURE) != Some(needed)
        }
        Reason::Full(tasks) => {
            usize::try_from(*tasks).expect("the count fits in usize") >= TASKS_PER_INSTANCE
        }
        Reason::Short(shortage) => {
            let shortages = fits(needs, &instance.capacity, &instance.held).err().unwrap_or_default();
            shortages.contains(shortage)
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 320, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn places_where_a_full_scan_would(seed in any::<u64>()) {
        let mut dice = SeededRng::new(seed);
        let case = case(&mut dice);
        // The optimised placer reads the state only once. The full scan that it is compared with needs a copy of the
        // state to which every placement is applied.
        let mut applied = case.machine.clone();
        let key = service_key("web");
        let cluster = ClusterName::new(CLUSTER);
        let counted = match case.of_service {
            true => CountScope::Service { key: &key, leaving: &case.leaving },
            false => CountScope::Group("g"),
        };
        let definitions = &case.definitions;
        let mut placer = Placer::new(&Request {
            view: &case.machine.state,
            cluster: &cluster,
            is_fargate: false,
            rules: &case.rules,
            facts: &definitions[0].facts,
            images: Default::default(),
            counted,
            zone: case.zone,
            seed: SEED,
        });
        let mut placed: BTreeMap<InstanceId, u32> = BTreeMap::new();
        for number in 1000..1040 {
            let definition = &definitions[usize::from(dice.percent(20))];
            let needs = definition.facts.requirements();
            let expected = case.scan(&applied.state, definition, &placed, placer.packing.as_ref());
            match placer.decide(&needs) {
                Ok((chosen, decision)) => {
                    prop_assert_eq!(Some(chosen), expected, "no better candidate, task {}", number);
                    case.check_decision(&applied.state, definition, &decision, chosen)?;
                    *placed.entry(chosen).or_default() += 1;
                    applied.start(vec![case.next_task(number, chosen, definition)]);
                }
                Err(refusals) => {
                    prop_assert_eq!(expected, None, "the refusal is justified");
                    prop_assert_eq!(refusals.iter().count(), applied.state.instances().count());
                    for rejection in refusals.iter() {
                        let instance = applied.state.instance(rejection.instance).expect("the rejecting instance exists");
                        prop_assert!(!rejection.reasons.is_empty());
                        for reason in &rejection.reasons {
                            prop_assert!(is_true(reason, instance, &needs), "{:?} of {:?}", reason, instance);
                        }
                    }
                }
            }
        }
    }
}
