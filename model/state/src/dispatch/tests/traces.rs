//! Tests which commands begin and end the trace of a service.

use berth_types::core::id::DeploymentId;
use berth_types::ecs::command::{AdvanceService, NewDeployment, RolloutStep, ServiceUpdate};
use berth_types::ecs::service::rollout::ServiceDeploymentStatus;
use berth_types::ecs::service::trace::{LEVEL, LONGEST};

use crate::command::{Command, Envelope};
use crate::fixture::{Machine, definition, service, service_key};

const FIRST: &str = "00-0af7651916cd43dd8448eb211c80319c-1111111111111111-01";
const SECOND: &str = "00-0af7651916cd43dd8448eb211c80319c-2222222222222222-03";
const UNSAMPLED: &str = "00-0af7651916cd43dd8448eb211c80319c-3333333333333333-00";

fn created(level: u32) -> Machine {
    let (mut machine, definition) = (Machine::new(), definition("web", 1, 1, 1));
    machine.state.level = level;
    machine.define(&definition);
    apply(&mut machine, FIRST, Command::CreateService(Box::new(service("web", 1, &definition.key))));
    machine
}

fn apply(machine: &mut Machine, traceparent: &str, command: Command) {
    machine.revision += 1;
    let envelope = Envelope { command, issued_at: machine.now, traceparent: Some(traceparent.to_owned()) };
    machine.state.apply(machine.revision, &envelope).reply.unwrap();
}

fn update(machine: &mut Machine, traceparent: &str, deployment: Option<u64>) {
    let service = machine.state.service(&service_key("web")).unwrap();
    let deployment = deployment.map(|id| NewDeployment {
        id: DeploymentId::new(id),
        task_definition: service.task_definition.clone(),
        record: None,
    });
    let update = ServiceUpdate {
        key: service.key.clone(),
        generation: service.generation,
        desired_count: Some(2),
        bounds: None,
        placement: None,
        spec: None,
        deployment,
        settings: None,
    };
    apply(machine, traceparent, Command::UpdateService(Box::new(update)));
}

fn advance(machine: &mut Machine, steady: bool, steps: Vec<RolloutStep>) {
    let key = service_key("web");
    machine.must_apply(Command::AdvanceService(AdvanceService {
        generation: machine.state.service(&key).unwrap().generation,
        key,
        rollouts: Vec::new(),
        ended: Vec::new(),
        steady,
        retire: false,
        events: Vec::new(),
        desired_count: None,
        steps,
    }));
}

fn parent(machine: &Machine) -> Option<&str> {
    machine.state.service(&service_key("web")).unwrap().trace(machine.now).map(|it| &*it.parent)
}

#[test]
fn no_trace_is_stored_while_an_older_controller_would_not_store_it() {
    assert_eq!(parent(&created(LEVEL - 1)), None);
}

#[test]
fn a_new_deployment_replaces_the_trace_but_a_new_count_does_not() {
    let mut machine = created(LEVEL);
    update(&mut machine, SECOND, None);
    assert_eq!(parent(&machine), Some(FIRST));
    update(&mut machine, SECOND, Some(2));
    assert_eq!(parent(&machine), Some(SECOND));
    update(&mut machine, UNSAMPLED, Some(3));
    assert_eq!(parent(&machine), None);
}

#[test]
fn a_trace_ends_with_a_steady_state_a_failure_or_its_age() {
    let mut machine = created(LEVEL);
    advance(&mut machine, false, Vec::new());
    assert_eq!(parent(&machine), Some(FIRST));
    advance(&mut machine, true, Vec::new());
    assert_eq!(parent(&machine), None);

    update(&mut machine, SECOND, None);
    assert_eq!(parent(&machine), Some(SECOND));
    let end = RolloutStep::End { status: ServiceDeploymentStatus::Stopped, reason: String::new() };
    advance(&mut machine, false, vec![end]);
    assert_eq!(parent(&machine), None);

    update(&mut machine, FIRST, None);
    assert_eq!(parent(&machine), Some(FIRST));
    machine.now = machine.now.plus(LONGEST);
    assert_eq!(parent(&machine), None);
}
