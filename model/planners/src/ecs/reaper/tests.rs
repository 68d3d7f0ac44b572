//! Tests which finished resources the reaper removes, when, and in what order.

use std::time::Duration;

use berth_state::command::Command;
use berth_state::fixture::{Machine, definition, instance, service, service_key, task};
use berth_state::state::invariant::check;
use berth_types::core::id::{ClusterName, InstanceId, TaskId};
use berth_types::core::limits::TASKS_PER_COMMAND;

use super::{REMOVALS_PER_PLAN, plan};
use crate::{Plan, Policy};

fn step(machine: &mut Machine) -> Plan {
    let plan = plan(&machine.state, machine.now, &policy());
    for command in &plan.commands {
        machine.must_apply(command.clone());
    }
    assert_eq!(check(&machine.state), Vec::<String>::new());
    plan
}

fn policy() -> Policy {
    Policy { retention: Duration::from_secs(3600), ..Policy::default() }
}

#[test]
fn the_oldest_stopped_tasks_are_removed_early_when_over_the_limit() {
    let mut machine = Machine::new();
    machine.register(instance(1, "a", 1000, 1000));
    let web = definition("web", 1, 10, 10);
    machine.define(&web);
    for number in 1..=5 {
        machine.start(vec![task(number, 1, &web, "g")]);
        machine.now = machine.now.plus(Duration::from_secs(1));
        machine.end(TaskId::new(number));
    }
    let policy = Policy { stopped_tasks: 3, ..policy() };
    let plan = plan(&machine.state, machine.now, &policy);
    let [Command::Forget(forget)] = plan.commands.as_slice() else { panic!("{plan:?}") };
    assert_eq!(forget.tasks, [TaskId::new(1), TaskId::new(2)]);
}

#[test]
fn stopped_tasks_are_removed_after_the_retention_period() {
    let mut machine = Machine::new();
    let web = definition("web", 1, 1, 1);
    machine.define(&web);
    machine.register(instance(1, "a", 100, 100));
    machine.start(vec![task(1, 1, &web, "g"), task(2, 1, &web, "g")]);
    machine.end(TaskId::new(1));
    machine.now = machine.now.plus(Duration::from_secs(1800));
    machine.end(TaskId::new(2));

    let plan = step(&mut machine);
    assert!(plan.has_no_commands());
    assert_eq!(plan.next_wake, Some(machine.now.plus(Duration::from_secs(1800))));
    machine.now = machine.now.plus(Duration::from_secs(1800));
    step(&mut machine);
    assert!(machine.state.task(TaskId::new(1)).is_none());
    assert!(machine.state.task(TaskId::new(2)).is_some());
    assert!(step(&mut machine).has_no_commands());
}

#[test]
fn instances_and_clusters_are_removed_after_their_contents() {
    let mut machine = Machine::new();
    let web = definition("web", 1, 1, 1);
    machine.define(&web);
    machine.register(instance(1, "a", 100, 100));
    machine.start(vec![task(1, 1, &web, "g")]);
    machine.must_apply(Command::DeregisterInstance { id: InstanceId::new(1), force: true });
    machine.must_apply(Command::DeleteCluster(ClusterName::new(berth_state::fixture::CLUSTER)));
    machine.now = machine.now.plus(Duration::from_secs(3600));
    let mut gone = Vec::new();
    for _ in 0..4 {
        let plan = step(&mut machine);
        gone.push((
            machine.state.task_count(),
            machine.state.instances().count(),
            machine.state.clusters().count(),
        ));
        if let Some(at) = plan.next_wake {
            machine.now = at;
        }
    }
    assert_eq!(gone, [(0, 1, 1), (0, 0, 1), (0, 0, 0), (0, 0, 0)]);
}

#[test]
fn deleted_definitions_stay_as_long_as_anything_uses_them() {
    let mut machine = Machine::new();
    let web = definition("web", 1, 1, 1);
    machine.define(&web);
    machine.register(instance(1, "a", 100, 100));
    machine.create(&service("web", 0, &web.key));
    machine.start(vec![task(1, 1, &web, "g")]);
    machine.must_apply(Command::DeregisterTaskDefinition(web.key.clone()));
    machine.must_apply(Command::DeleteTaskDefinitions(vec![web.key.clone()]));
    assert!(step(&mut machine).has_no_commands());
    machine.end(TaskId::new(1));
    assert!(step(&mut machine).has_no_commands(), "the service uses it");
    machine.must_apply(Command::DeleteService(service_key("web")));
    assert!(step(&mut machine).has_no_commands());
    machine.must_apply(Command::AdvanceService(berth_types::ecs::command::AdvanceService {
        key: service_key("web"),
        generation: machine.state.service(&service_key("web")).unwrap().generation,
        retire: true,
        steady: false,
        desired_count: None,
        rollouts: Vec::new(),
        ended: Vec::new(),
        events: Vec::new(),
        steps: Vec::new(),
    }));
    step(&mut machine);
    assert!(machine.state.task_definition(&web.key).is_none());
}

#[test]
fn one_plan_removes_a_limited_number_of_resources() {
    let mut machine = Machine::new();
    let web = definition("web", 1, 0, 0);
    machine.define(&web);
    let count = REMOVALS_PER_PLAN + 10;
    for (number, ids) in (1..=count).collect::<Vec<usize>>().chunks(TASKS_PER_COMMAND).enumerate() {
        let host = u128::try_from(number + 1).expect("the number fits in u128");
        machine.register(instance(host, "a", 1, 1));
        let number = |id: &usize| u128::try_from(*id).expect("the id fits in u128");
        machine.start(ids.iter().map(|id| task(number(id), host, &web, "g")).collect());
        machine.must_apply(Command::DeregisterInstance { id: InstanceId::new(host), force: true });
    }
    machine.now = machine.now.plus(Duration::from_secs(3600));
    let first = step(&mut machine);
    assert_eq!(
        (first.commands.len(), first.next_wake),
        (REMOVALS_PER_PLAN / TASKS_PER_COMMAND, Some(machine.now))
    );
    assert_eq!(machine.state.task_count(), 10);
    step(&mut machine);
    assert_eq!(machine.state.task_count(), 0);
}
