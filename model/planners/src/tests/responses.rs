//! Responses on Service Connect ports, from the routing table to the trial.

use core::net::Ipv4Addr;

use berth_proto::ecs::v1 as ecs;
use berth_proto::traffic::v1 as wire;
use berth_state::command::Command;
use berth_state::elbv2::view::members::Members;
use berth_state::elbv2::view::routes::{Routes, Subscriber};
use berth_state::fixture::{self, Machine, START};
use berth_types::core::wire::Wire;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::trial::BakePolicy;
use berth_types::ecs::task_definition::TaskDefinition;
use berth_types::servicediscovery::{self, Change, CloudMapService, Kind, Namespace};

use crate::elbv2::responses::Responses;

const PORT_NAME: &str = "http";

fn definition() -> TaskDefinition {
    let port = ecs::PortMapping {
        container_port: Some(8000),
        name: Some(PORT_NAME.to_owned()),
        ..Default::default()
    };
    let container = ecs::ContainerDefinition {
        name: Some("app".to_owned()),
        port_mappings: vec![port],
        ..Default::default()
    };
    let message = ecs::TaskDefinition { container_definitions: vec![container], ..Default::default() };
    TaskDefinition { definition: Wire::new(message), ..fixture::definition("web", 1, 1, 1) }
}

fn service(bake_policy: Option<BakePolicy>) -> Service {
    let port = ecs::ServiceConnectService { port_name: Some(PORT_NAME.to_owned()), ..Default::default() };
    let connect =
        ecs::ServiceConnectConfiguration { enabled: Some(true), services: vec![port], ..Default::default() };
    let mut service = fixture::service("web", 1, &definition().key);
    service.spec =
        Wire::new(ecs::Service { service_connect_configuration: Some(connect), ..Default::default() });
    service.records.bake_policy = bake_policy;
    service.begin_trial(START);
    service
}

fn register_name(machine: &mut Machine, service: &Service) {
    let namespace = Namespace {
        id: "ns-1".to_owned(),
        name: "shop".to_owned(),
        kind: Kind::Http,
        description: String::new(),
        request_id: String::new(),
        ttl_s: 0,
        created_at: START,
        tags: Default::default(),
        generation: 1,
    };
    let name = CloudMapService {
        id: "srv-1".to_owned(),
        name: PORT_NAME.to_owned(),
        namespace: namespace.id.clone(),
        generation: 1,
        owner: Some(service.key.clone()),
        endpoint: Some(Ipv4Addr::new(169, 254, 176, 2)),
        ..CloudMapService::default()
    };
    for change in [Change::PutNamespace(Box::new(namespace)), Change::PutName(Box::new(name))] {
        machine
            .must_apply(Command::Discovery(Box::new(servicediscovery::Command { change, operation: None })));
    }
}

/// Runs one task of the service, and returns the state with the target group that a proxy gets for its port.
fn deploy(service: &Service) -> (Machine, wire::TargetGroup) {
    let mut machine = Machine::new();
    machine.register(fixture::instance(1, "a", 1_000, 1_000));
    machine.define(&definition());
    machine.create(service);
    register_name(&mut machine, service);
    let task = fixture::service_task(1, 1, &definition(), service, service.deployments[0].id);
    machine.start(vec![task.clone()]);
    machine.observe(task.id, |observed| observed.address = Some(Ipv4Addr::new(10, 0, 0, 2)));
    machine.run(task.id);
    let mut routes = Routes::default();
    routes.update(&machine.state, START, &|_| String::new());
    let proxy = Subscriber { host: routes.host("h1"), ..Subscriber::default() };
    let mut table = wire::Table::default();
    routes.table().fill(&proxy, &mut table);
    (machine, table.target_groups.remove(0))
}

#[test]
fn the_service_connect_group_of_a_project_differs_only_in_reporting_responses() {
    let (_, plain) = deploy(&service(None));
    let (_, of_project) = deploy(&service(Some(BakePolicy::default())));
    assert!(!plain.verifies_targets);
    assert_eq!(of_project, wire::TargetGroup { verifies_targets: true, ..plain });
}

#[test]
fn server_errors_on_a_service_connect_port_count_against_the_version_on_trial() {
    let service = service(Some(BakePolicy::default()));
    let (mut machine, group) = deploy(&service);
    let mut members = Members::default();
    members.update(&machine.state);
    let counted = wire::TargetResponses { address: group.targets[0].clone(), responses: 10, errors: 10 };
    let report = wire::TargetGroupReport { arn: group.arn, targets: vec![counted], ..Default::default() };
    let mut responses = Responses::default();
    responses.add(&members, &report);
    for command in responses.plan(&machine.state, START) {
        machine.must_apply(command);
    }
    let trial = machine.state.service(&service.key).unwrap().open_trial().unwrap();
    assert!(trial.has_failed_requests);
}
