//! Tests that a command for one service cannot affect another service, or a later service with the same name.

use berth_types::core::id::{DeploymentId, TaskId};
use berth_types::ecs::command::{AdvanceService, NewDeployment, ServiceUpdate, StartTasks, StopTasks};
use berth_types::ecs::service::{DeploymentStatus, ServiceStatus};
use berth_types::ecs::task::StopCode;

use crate::command::{Command, Rejection};
use crate::fixture::{Machine, definition, instance, service, service_key, service_task, task};

/// Returns a state machine with two services, `web` and `api`, and capacity for their tasks.
fn two_services() -> Machine {
    let mut machine = Machine::new();
    let definition = definition("web", 1, 1, 1);
    machine.register(instance(1, "a", 10_000, 10_000));
    machine.define(&definition);
    machine.create(&service("web", 1, &definition.key));
    machine.create(&service("api", 1, &definition.key));
    machine
}

fn generation(machine: &Machine, name: &str) -> u64 {
    machine.state.service(&service_key(name)).expect("the service exists").generation
}

#[test]
fn a_new_service_must_be_active_and_have_one_primary_deployment() {
    let mut machine = two_services();
    let definition = definition("web", 1, 1, 1);
    let fresh = service("new", 1, &definition.key);
    let mut without = fresh.clone();
    without.deployments.clear();
    let mut replaced = fresh.clone();
    replaced.deployments[0].status = DeploymentStatus::Active;
    let mut draining = fresh.clone();
    draining.status = ServiceStatus::Draining;
    for malformed in [without, replaced, draining] {
        let reply = machine.apply(Command::CreateService(Box::new(malformed)));
        assert!(matches!(reply, Err(Rejection::Malformed(_))), "{reply:?}");
    }
    machine.create(&fresh);
}

#[test]
fn a_recreated_service_rejects_commands_planned_for_its_predecessor() {
    let mut machine = two_services();
    let key = service_key("web");
    machine.must_apply(Command::DeleteService(key.clone()));
    let before = generation(&machine, "web");
    let retire = AdvanceService {
        key: key.clone(),
        generation: before,
        rollouts: Vec::new(),
        ended: Vec::new(),
        steady: false,
        retire: true,
        events: Vec::new(),
        desired_count: None,
        steps: Vec::new(),
    };
    machine.must_apply(Command::AdvanceService(retire));
    machine.create(&service("web", 1, &definition("web", 1, 1, 1).key));
    assert!(generation(&machine, "web") > before);
    let stale = StartTasks { service: Some((key, before)), tasks: Vec::new() };
    assert!(matches!(machine.apply(Command::StartTasks(stale)), Err(Rejection::Stale { .. })));
}

#[test]
fn a_deployment_id_cannot_be_reused() {
    let mut machine = two_services();
    let update = ServiceUpdate {
        key: service_key("web"),
        generation: generation(&machine, "web"),
        desired_count: None,
        bounds: None,
        placement: None,
        spec: None,
        deployment: Some(NewDeployment {
            id: DeploymentId::new(1),
            task_definition: definition("web", 1, 1, 1).key,
            record: None,
        }),
        settings: None,
    };
    let reply = machine.apply(Command::UpdateService(Box::new(update)));
    assert!(matches!(reply, Err(Rejection::Malformed(_))), "{reply:?}");
}

#[test]
fn a_service_starts_and_stops_its_own_tasks_only() {
    let mut machine = two_services();
    let web = definition("web", 1, 1, 1);
    let owner = machine.state.service(&service_key("web")).expect("the service exists").clone();
    let theirs = service_task(1, 1, &web, &owner, DeploymentId::new(1));
    let api = Some((service_key("api"), generation(&machine, "api")));
    for tasks in [vec![theirs.clone()], vec![task(2, 1, &web, "g")]] {
        let reply = machine.apply(Command::StartTasks(StartTasks { service: api.clone(), tasks }));
        assert!(matches!(reply, Err(Rejection::Malformed(_))), "{reply:?}");
    }
    machine.start(vec![theirs]);
    let stop = StopTasks {
        service: api,
        tasks: vec![TaskId::new(1)],
        code: StopCode::ServiceSchedulerInitiated,
        reason: "not yours".into(),
    };
    machine.must_apply(Command::StopTasks(stop));
    assert!(machine.state.task(TaskId::new(1)).is_some_and(|task| task.stop.is_none()));
}

#[test]
fn a_new_task_is_pending_whatever_status_the_command_gives_it() {
    let mut machine = two_services();
    let web = definition("web", 1, 1, 1);
    let mut strange = task(1, 1, &web, "g");
    strange.observed.last_status = berth_types::ecs::task::TaskStatus::Stopped;
    strange.desired = berth_types::ecs::task::DesiredStatus::Stopped;
    machine.start(vec![strange]);
    let known = machine.state.task(TaskId::new(1)).expect("the task was started");
    assert!(known.is_pending());
}

#[test]
fn an_event_lists_a_few_tasks_and_counts_the_rest() {
    let mut machine = two_services();
    let web = definition("web", 1, 1, 1);
    let owner = machine.state.service(&service_key("web")).expect("the service exists").clone();
    let many = (1..=120).map(|id| service_task(id, 1, &web, &owner, DeploymentId::new(1)));
    machine.start(many.collect());
    let service = machine.state.service(&service_key("web")).expect("the service exists");
    let message = &service.events.back().expect("an event was recorded").message;
    assert!(message.starts_with("(service web) has started 120 tasks: (task 0000"), "{message}");
    assert!(message.ends_with(" and 100 more."), "{message}");
}
