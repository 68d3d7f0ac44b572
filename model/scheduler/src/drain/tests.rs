//! Tests of drain deadlines, drain progress, and the reasons reported for blocking tasks.

use std::time::Duration;

use berth_state::command::Command;
use berth_state::fixture::{Machine, definition, instance, service, service_task, task};
use berth_types::core::id::{DeploymentId, InstanceId, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::{NewDeployment, ServiceUpdate, SetInstanceStatus, TaskProtection};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::service::{DeploymentBounds, Service};
use berth_types::ecs::task::DesiredStatus;

use super::{Phase, progress};
use crate::service::stops_at_deadlines;

/// Returns a state machine whose instance 1 runs task 1 of the service `web` and the standalone task 2.
fn machine(bounds: DeploymentBounds) -> Machine {
    let mut machine = Machine::new();
    machine.register(instance(1, "a", 1000, 1000));
    let web = definition("web", 1, 100, 100);
    machine.define(&web);
    let owner = Service { bounds, ..service("web", 1, &web.key) };
    machine.create(&owner);
    machine.start(vec![service_task(1, 1, &web, &owner, DeploymentId::new(1))]);
    machine.start(vec![task(2, 1, &web, "g")]);
    for id in [1, 2] {
        machine.run(TaskId::new(id));
    }
    machine
}

fn drain(machine: &mut Machine, deadline: Option<Timestamp>, stop_standalone: bool) {
    machine.must_apply(Command::SetInstanceStatus(SetInstanceStatus {
        ids: vec![InstanceId::new(1)],
        status: InstanceStatus::Draining,
        deadline,
        stop_standalone,
    }));
}

fn wanted(machine: &Machine) -> Vec<u128> {
    let tasks = machine.state.tasks().filter(|task| task.desired == DesiredStatus::Running);
    tasks.map(|task| task.id.number()).collect()
}

fn plan(view: &berth_state::state::State, now: Timestamp) -> berth_planners::Plan {
    let mut plan = super::plan(view, now);
    plan.merge(stops_at_deadlines(view, now));
    plan
}

fn apply_plan(machine: &mut Machine) {
    for command in plan(&machine.state, machine.now).commands {
        machine.must_apply(command);
    }
}

#[test]
fn remaining_tasks_stop_at_the_deadline_and_not_before() {
    for (stop_standalone, left) in [(false, vec![2]), (true, vec![])] {
        let mut machine = machine(DeploymentBounds::default());
        let deadline = machine.now.plus(Duration::from_secs(60));
        drain(&mut machine, Some(deadline), stop_standalone);
        let early = plan(&machine.state, machine.now);
        assert!(early.has_no_commands());
        assert_eq!(early.next_wake, Some(deadline));
        machine.now = deadline;
        apply_plan(&mut machine);
        assert_eq!(wanted(&machine), left);
        assert!(plan(&machine.state, machine.now).has_no_commands(), "it is said once");
    }
    let mut machine = machine(DeploymentBounds::default());
    drain(&mut machine, None, true);
    machine.now = machine.now.plus(Duration::from_secs(1_000_000));
    apply_plan(&mut machine);
    assert_eq!(wanted(&machine), [1, 2], "without a deadline there is none");
}

#[test]
fn progress_reports_why_each_task_blocks_the_drain() {
    let reasons = |machine: &Machine| {
        let instance = machine.state.instance(InstanceId::new(1)).expect("the instance is registered");
        let progress = progress(&machine.state, instance, machine.now);
        let reasons: Vec<String> = progress.blockers.into_iter().map(|blocker| blocker.reason).collect();
        (progress.phase, reasons)
    };
    let mut machine = machine(DeploymentBounds { minimum_healthy_percent: 100, maximum_percent: 100 });
    assert_eq!(reasons(&machine), (Phase::NotDraining, vec![]));
    drain(&mut machine, None, false);
    let (phase, reported) = reasons(&machine);
    assert_eq!(phase, Phase::Draining);
    assert_eq!(
        reported,
        [
            "its service must have at least 1 healthy tasks and at most 1 tasks: change its deployment \
             configuration",
            "it does not belong to a service and runs until it ends"
        ]
    );
    machine.end(TaskId::new(1));
    machine.must_apply(Command::SetInstanceConnected { id: InstanceId::new(1), connected: false });
    let (phase, reported) = reasons(&machine);
    assert_eq!(phase, Phase::Lost, "a dead agent does not hang it");
    assert_eq!(reported, ["its agent is not connected, so its status is unknown"]);
    machine.must_apply(Command::SetInstanceConnected { id: InstanceId::new(1), connected: true });
    machine.end(TaskId::new(2));
    assert_eq!(reasons(&machine), (Phase::Done, vec![]));
}

#[test]
fn draining_again_updates_the_deadline_and_reactivating_ends_the_drain() {
    let mut machine = machine(DeploymentBounds::default());
    let at = |seconds| Some(machine.now.plus(Duration::from_secs(seconds)));
    let (first, second) = (at(60), at(5));
    drain(&mut machine, first, false);
    let began = machine.now;
    machine.now = machine.now.plus(Duration::from_secs(1));
    drain(&mut machine, second, true);
    let known = machine.state.instance(InstanceId::new(1)).expect("the instance is registered").drain.clone();
    let known = known.expect("the instance is draining");
    assert_eq!(
        (known.started_at, known.deadline, known.stop_standalone, known.tasks),
        (began, second, true, 2)
    );
    machine.must_apply(Command::SetInstanceStatus(SetInstanceStatus {
        ids: vec![InstanceId::new(1)],
        status: InstanceStatus::Active,
        deadline: None,
        stop_standalone: false,
    }));
    assert_eq!(machine.state.instance(InstanceId::new(1)).expect("the instance is registered").drain, None);
}

#[test]
fn progress_reports_scale_in_protection_that_blocks_the_drain() {
    let mut machine = machine(DeploymentBounds::default());
    let until = Some(machine.now.plus(Duration::from_secs(90)));
    machine.must_apply(Command::ProtectTasks(TaskProtection { tasks: vec![TaskId::new(1)], until }));
    drain(&mut machine, None, false);
    let reason = |machine: &Machine| {
        let instance = machine.state.instance(InstanceId::new(1)).expect("the instance is registered");
        let blockers = progress(&machine.state, instance, machine.now).blockers;
        blockers
            .into_iter()
            .find(|blocker| blocker.task == TaskId::new(1))
            .expect("task 1 blocks the drain")
            .reason
    };
    assert!(!reason(&machine).contains("protected"), "nothing protects a task of the deployment that stays");
    let web = definition("web", 2, 100, 100);
    machine.define(&web);
    let key = service("web", 1, &web.key).key;
    let generation = machine.state.service(&key).expect("the service exists").generation;
    machine.must_apply(Command::UpdateService(Box::new(ServiceUpdate {
        key,
        generation,
        desired_count: None,
        bounds: None,
        placement: None,
        spec: None,
        deployment: Some(NewDeployment { id: DeploymentId::new(2), task_definition: web.key, record: None }),
        settings: None,
    })));
    assert_eq!(
        reason(&machine),
        "it is protected from scale-in for another 90 s, so its deployment cannot stop it"
    );
    machine.now = machine.now.plus(Duration::from_secs(90));
    assert!(!reason(&machine).contains("protected"));
}
