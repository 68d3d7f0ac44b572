//! Tests of container instances: the changes that instance commands publish to the change feed, and the resources held
//! on instances.

use std::time::Duration;

use berth_state::change::Change;
use berth_state::command::{Command, Envelope, Forget, Rejection};
use berth_state::fixture::{Machine, definition, instance, service, service_key, service_task, task};
use berth_types::core::error::Exception;
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::ecs::attribute::Attributes;
use berth_types::ecs::command::SetInstanceStatus;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::resource::PortSet;
use berth_types::ecs::task::{ContainerObservation, ContainerStatus, Health, PortBinding, TaskStatus};

use crate::ecs::instance::plan_reconnections;

/// Returns a state machine with instances 1 and 2, and a steady service `web` with task 1 on instance 1.
fn with_steady_service() -> Machine {
    let mut machine = Machine::new();
    let definition = definition("web", 1, 100, 100);
    let mut service = service("web", 1, &definition.key);
    service.steady = true;
    machine.register(instance(1, "a", 1000, 1000));
    machine.register(instance(2, "b", 1000, 1000));
    machine.define(&definition);
    machine.create(&service);
    let deployment = service.deployments[0].id;
    machine.start(vec![service_task(1, 1, &definition, &service, deployment)]);
    machine
}

fn changes(machine: &mut Machine, command: Command) -> Vec<Change> {
    machine.revision += 1;
    let envelope = Envelope { command, issued_at: machine.now, traceparent: None };
    machine.state.apply(machine.revision, &envelope).changes
}

#[test]
fn services_are_notified_when_their_instance_drains_is_lost_or_returns() {
    let id = InstanceId::new(1);
    let mut machine = with_steady_service();
    let woken = Change::Service(service_key("web"));
    let drain = SetInstanceStatus::new(vec![id], InstanceStatus::Draining);
    assert!(changes(&mut machine, Command::SetInstanceStatus(drain)).contains(&woken));
    assert!(changes(&mut machine, Command::SetInstanceConnected { id, connected: false }).contains(&woken));
    let again = Command::RegisterInstance(Box::new(instance(1, "a", 1000, 1000)));
    assert!(changes(&mut machine, again).contains(&woken));
    assert!(changes(&mut machine, Command::DeregisterInstance { id, force: true }).contains(&woken));
}

#[test]
fn an_instance_whose_agent_exited_keeps_its_tasks_but_gets_no_new_ones() {
    let id = InstanceId::new(1);
    let mut machine = with_steady_service();
    machine.must_apply(Command::EndAgent(id));
    let known = machine.state.instance(id).unwrap().clone();
    assert_eq!((known.connected, known.has_agent(), known.takes_tasks()), (true, false, false));
    assert!(machine.state.tasks_on(id).all(|task| machine.state.is_reachable(task)));
    let ended_at = known.agent_ended_at.unwrap();
    let heard =
        |seconds| plan_reconnections(&machine.state, &[id], ended_at.plus(Duration::from_secs(seconds)));
    assert!(heard(2).is_empty(), "what was heard before it ended means nothing");
    assert_eq!(heard(20), [Command::SetInstanceConnected { id, connected: true }]);
    for back in [
        Command::SetInstanceConnected { id, connected: true },
        Command::RegisterInstance(Box::new(instance(1, "a", 1000, 1000))),
    ] {
        machine.must_apply(Command::EndAgent(id));
        machine.must_apply(back);
        assert!(machine.state.instance(id).unwrap().takes_tasks());
    }
}

#[test]
fn offers_more_is_set_only_when_an_instance_gains_capacity() {
    let id = InstanceId::new(2);
    let mut machine = with_steady_service();
    let offers = |changes: Vec<Change>| {
        changes.iter().find_map(|change| match change {
            Change::Instance { offers_more, .. } => Some(*offers_more),
            _ => None,
        })
    };
    let lost = changes(&mut machine, Command::SetInstanceConnected { id, connected: false });
    assert_eq!(offers(lost), Some(false));
    let back = changes(&mut machine, Command::SetInstanceConnected { id, connected: true });
    assert_eq!(offers(back), Some(true));
    let gone = changes(&mut machine, Command::DeregisterInstance { id, force: false });
    assert_eq!(offers(gone), Some(false));
}

#[test]
fn a_cluster_lists_only_its_own_instances_in_id_order() {
    for (ours, theirs) in [(5, 1), (1, 5), (3, 3)] {
        let mut machine = Machine::new();
        let other =
            berth_types::ecs::cluster::Cluster { name: "other".into(), ..berth_state::fixture::cluster() };
        machine.must_apply(Command::CreateCluster(other.clone()));
        for number in 0..ours {
            machine.register(instance(2 * number, "a", 1, 1));
        }
        for number in 0..theirs {
            let mut host = instance(2 * number + 1, "a", 1, 1);
            host.cluster = other.name.clone();
            machine.register(host);
        }
        let listed = |name: &str| -> Vec<u128> {
            machine.state.instances_in(&name.into()).map(|instance| instance.id.number()).collect()
        };
        assert_eq!(
            listed(berth_state::fixture::CLUSTER),
            (0..ours).map(|number| 2 * number).collect::<Vec<_>>()
        );
        assert_eq!(listed("other"), (0..theirs).map(|number| 2 * number + 1).collect::<Vec<_>>());
    }
}

#[test]
fn attributes_in_one_command_count_together_towards_the_limit() {
    let mut machine = with_steady_service();
    let ten = |prefix: &str| {
        let mut attributes = Attributes::default();
        (0..6).for_each(|number| attributes.put(&format!("{prefix}{number}"), None));
        (InstanceId::new(1), attributes)
    };
    let reply = machine.apply(Command::PutAttributes(vec![ten("x"), ten("y")]));
    let Err(Rejection::Refused(error)) = reply else { panic!("twelve attributes were put: {reply:?}") };
    assert_eq!(error.exception, Exception::AttributeLimitExceeded);
    assert!(machine.apply(Command::PutAttributes(vec![ten("x"), ten("x")])).is_ok());
}

#[test]
fn only_deregistration_makes_an_instance_inactive() {
    let mut machine = with_steady_service();
    let set = SetInstanceStatus::new(vec![InstanceId::new(1)], InstanceStatus::Inactive);
    assert!(matches!(machine.apply(Command::SetInstanceStatus(set)), Err(Rejection::Malformed(_))));
    let mut offer = instance(9, "a", 1, 1);
    offer.status = InstanceStatus::Inactive;
    let reply = machine.apply(Command::RegisterInstance(Box::new(offer)));
    assert!(matches!(reply, Err(Rejection::Malformed(_))));
}

#[test]
fn forgetting_tasks_and_instances_announces_changes() {
    let mut machine = with_steady_service();
    let (task, id) = (TaskId::new(1), InstanceId::new(1));
    machine.must_apply(Command::DeregisterInstance { id, force: true });
    let forget = Forget { tasks: vec![task], instances: vec![id], ..Forget::default() };
    let changes = changes(&mut machine, Command::Forget(forget));
    assert!(changes.iter().any(|change| matches!(change, Change::Task { id, .. } if *id == task)));
    assert!(changes.iter().any(|change| matches!(change, Change::Instance { id: gone, .. } if *gone == id)));
    assert!(machine.state.instance(id).is_none());
}

#[test]
fn a_port_held_by_two_tasks_is_free_once_both_have_stopped() {
    let mut machine = with_steady_service();
    let batch = definition("batch", 1, 1, 1);
    machine.define(&batch);
    machine.start(vec![task(11, 2, &batch, "g"), task(12, 2, &batch, "g")]);
    let bound =
        PortBinding { bind_ip: String::new(), container_port: 80, host_port: 32768, udp: false, further: 0 };
    for id in [11, 12] {
        machine.observe(TaskId::new(id), |observed| {
            observed.last_status = TaskStatus::Running;
            observed.containers = vec![ContainerObservation {
                name: "app".into(),
                runtime_id: String::new(),
                image_digest: String::new(),
                last_status: ContainerStatus::Running,
                exit_code: None,
                reason: String::new(),
                bindings: vec![bound.clone()],
                health: Health::Unknown,
                last_log_lines: Vec::new(),
                evidence: None,
            }];
        });
    }
    let held = |machine: &Machine| -> PortSet {
        machine.state.instance(InstanceId::new(2)).expect("the instance is registered").held.tcp_ports.clone()
    };
    machine.end(TaskId::new(11));
    assert!(held(&machine).contains(32768), "task 12 still has it");
    machine.end(TaskId::new(12));
    assert!(held(&machine).is_empty());
}
