//! Tests of Cloud Map namespaces, services and instance discovery.

use std::sync::Arc;
use std::time::Duration;

use berth_planners::elbv2::target_health::Planner;
use berth_proto::discovery::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture;
use berth_state::servicediscovery::view::dns::Names;
use berth_state::servicediscovery::view::instances;
use berth_types::core::id::{InstanceId, ServiceKey, TaskId};
use berth_types::ecs::command::{StartTasks, StopTasks, TaskReport};
use berth_types::ecs::task::{DesiredStatus, Observed, StopCode, TaskStatus};
use berth_types::elbv2::{TaskTargetStatus, TaskTargetStatusUpdate};
use berth_types::servicediscovery::Kind;
use serde_json::{Value as Json, json};

use crate::ecs::service;
use crate::elbv2::tests::commit;
use crate::servicediscovery::{self as names, NewNamespace, instance, name};
use crate::tests::json::message;
use crate::tests::world::{World, verdict, with};

mod connect;

fn namespace(kind: Kind, name: &str) -> NewNamespace<'_> {
    NewNamespace { kind, name, request_id: "", description: "", tags: &[], properties: None }
}

/// Creates a namespace `prod` with the Cloud Map service `api`, and returns the service's id.
fn api(world: &mut World, records: &[&str]) -> String {
    commit(world, |state, admission| names::create(&namespace(Kind::Private, "prod"), state, admission));
    let id = world.state.discovery().namespaces().next().expect("the namespace was created").id.clone();
    let record = |kind: &&str| pb::DnsRecord { r#type: Some((*kind).into()), ttl: Some(60) };
    let request = pb::CreateServiceRequest {
        name: Some("api".into()),
        dns_config: Some(pb::DnsConfig {
            namespace_id: Some(id),
            dns_records: records.iter().map(record).collect(),
            ..Default::default()
        }),
        ..Default::default()
    };
    commit(world, |state, admission| name::create(&request, state, admission))
}

/// Creates an ECS service `web` whose tasks are registered under `api.prod`.
fn create_registered_service(
    world: &mut World,
    registry: Json,
) -> Result<ServiceKey, berth_types::core::error::ApiError> {
    let arn = world
        .state
        .discovery()
        .services()
        .next()
        .expect("the Cloud Map service was created")
        .arn(world.state.scope());
    let request = json!({
        "serviceName": "web", "taskDefinition": "web", "desiredCount": 1,
        "networkConfiguration": {"awsvpcConfiguration": {"subnets": ["subnet-1"]}},
        "serviceRegistries": [with(&json!({"registryArn": arn}), registry)],
    });
    let mut admission = world.admission();
    let (key, command) = service::create(&message(&request), &world.state, &mut admission)?;
    assert_eq!(command.level(), 7);
    world.apply(command);
    Ok(key)
}

fn vpc(world: &mut World) {
    let ports = json!([{"containerPort": 8080}, {"containerPort": 53, "protocol": "udp"}]);
    world.register(&json!({
        "family": "web", "networkMode": "awsvpc",
        "containerDefinitions": [{"name": "web", "image": "nginx", "memory": 100, "portMappings": ports}],
    }));
}

/// Starts a task of the ECS service and reports it as running at 10.0.0.7.
fn start_running_task(world: &mut World) -> (TaskId, InstanceId) {
    let host = world.instance("default");
    let service = Arc::clone(world.state.services().next().expect("the ECS service was created"));
    let definition = Arc::clone(
        world.state.task_definition(&service.task_definition).expect("the task definition is registered"),
    );
    let needed = definition.facts.required_attributes.iter().map(|name| (name.as_str(), None));
    world.apply(Command::PutAttributes(vec![(host, needed.collect())]));
    let deployment = service.primary().expect("a new service has a primary deployment").id;
    let task = fixture::service_task(1, host.number(), &definition, &service, deployment);
    let (id, by) = (task.id, Some((service.key.clone(), service.generation)));
    world.apply(Command::StartTasks(StartTasks { service: by, tasks: vec![task] }));
    let observed = fixture::observation(1, TaskStatus::Running, fixture::START);
    let observed = Observed { address: Some([10, 0, 0, 7].into()), ..observed };
    world.apply(Command::ReportTasks { instance: host, reports: vec![TaskReport { task: id, observed }] });
    (id, host)
}

fn stop(world: &mut World, id: TaskId) {
    let service = Arc::clone(world.state.services().next().expect("the ECS service was created"));
    let by = Some((service.key.clone(), service.generation));
    let (code, reason) = (StopCode::ServiceSchedulerInitiated, String::new());
    world.apply(Command::StopTasks(StopTasks { service: by, tasks: vec![id], code, reason }));
}

fn resolvable_names(world: &World) -> Vec<String> {
    let whole = Names::of(&world.state).snapshot();
    let instances = whole.names.iter().flat_map(|name| name.instances.iter().map(move |one| (name, one)));
    instances.map(|(name, one)| format!("{} {}:{}", name.name, one.address, one.port)).collect()
}

#[test]
fn a_task_is_discoverable_while_running_and_stops_after_the_dns_ttl() {
    let mut world = World::new();
    let id = api(&mut world, &["A", "SRV"]);
    vpc(&mut world);
    create_registered_service(&mut world, json!({"containerName": "web", "containerPort": 8080}))
        .expect("the ECS service is created");
    assert_eq!(resolvable_names(&world), Vec::<String>::new());
    let (task, _) = start_running_task(&mut world);
    assert_eq!(resolvable_names(&world), ["api.prod 10.0.0.7:8080"]);
    let awaited = instances::awaited_ports(&world.state, world.state.task(task).expect("the task exists"));
    assert_eq!(awaited, [8080], "before somebody listens it is not running");
    let delete = pb::DeleteServiceRequest { id: Some(id.clone()) };
    let in_use = "ResourceInUse: Service contains registered instances; delete the instances before deleting the service";
    assert_eq!(verdict(name::delete(&delete, &world.state)), in_use);

    let now = world.admission().now;
    let noted = |world: &World, after: u64| match Planner::default()
        .plan(&world.state, 0, now.plus(Duration::from_secs(after)))
        .commands
        .pop()
    {
        Some(Command::NoteStandings(notes)) => notes.first().map(|note| note.standing),
        _ => None,
    };
    assert_eq!(noted(&world, 0), Some(TaskTargetStatus::Healthy));
    world.apply(Command::NoteStandings(vec![TaskTargetStatusUpdate {
        task,
        standing: TaskTargetStatus::Healthy,
    }]));
    stop(&mut world, task);
    assert_eq!(resolvable_names(&world), Vec::<String>::new(), "it is gone from the names at once");
    assert_eq!(
        world.state.task(task).expect("the task exists").desired_for_agent(),
        DesiredStatus::Running,
        "and goes on"
    );
    assert_eq!((noted(&world, 5), noted(&world, 6)), (None, Some(TaskTargetStatus::Released)));
    assert_eq!(verdict(name::delete(&delete, &world.state)), "ok", "nobody has to wait for it");
}

#[test]
fn a_service_registry_must_exist_and_match_the_task_definition() {
    let mut world = World::new();
    api(&mut world, &["SRV"]);
    vpc(&mut world);
    let refused = |text: &str| format!("InvalidParameterException: {text}");
    let rows = [
        (json!({"registryArn": "arn:x"}), refused("The service registry arn:x does not exist.")),
        (
            json!({"containerPort": 8080}),
            refused("containerName and containerPort of a service registry must be specified together."),
        ),
        (
            json!({"containerName": "web", "containerPort": 81}),
            refused("The container web did not have a container port 81 defined."),
        ),
        (
            json!({"containerName": "web", "containerPort": 8080, "port": 1}),
            refused(
                "A service registry can have a port, or a containerName and a containerPort, but not both.",
            ),
        ),
        (json!({"port": 53}), "ok".to_owned()),
    ];
    for (change, expected) in rows {
        assert_eq!(verdict(create_registered_service(&mut world, change)), expected);
    }
    let (task, _) = start_running_task(&mut world);
    let awaited = instances::awaited_ports(&world.state, world.state.task(task).expect("the task exists"));
    assert_eq!(awaited, Vec::<u32>::new(), "nobody listens for datagrams");
}

#[test]
fn namespace_names_and_service_references_are_validated() {
    let mut world = World::new();
    let id = api(&mut world, &["A"]);
    let mut admission = world.admission();
    let again = names::create(&namespace(Kind::Private, "prod"), &world.state, &mut admission);
    assert!(verdict(again).starts_with("NamespaceAlreadyExists"));
    for (kind, name) in
        [(Kind::Private, "a b"), (Kind::Public, "prod"), (Kind::Http, ""), (Kind::Http, "arn:x")]
    {
        let made = names::create(&namespace(kind, name), &world.state, &mut admission);
        assert!(verdict(made).starts_with("InvalidInput"), "{name:?}");
    }
    let arn = world
        .state
        .discovery()
        .name(&id)
        .expect("the Cloud Map service was created")
        .arn(world.state.scope());
    let elsewhere = arn.replace("us-east-1", "eu-west-1");
    let rows =
        [(id, "ok"), (arn, "ok"), (elsewhere, "ServiceNotFound"), ("srv-x".to_owned(), "ServiceNotFound")];
    for (reference, expected) in rows {
        assert!(verdict(name::get(&reference, &world.state)).starts_with(expected), "{reference}");
    }
}

#[test]
fn manually_registered_instances_are_discovered_by_attribute() {
    let mut world = World::new();
    let id = api(&mut world, &["A"]);
    let register = |instance: &str, address: &str| pb::RegisterInstanceRequest {
        service_id: Some(id.clone()),
        instance_id: Some(instance.into()),
        attributes: [("AWS_INSTANCE_IPV4", address), ("stage", instance)]
            .map(|(k, v)| (k.into(), v.into()))
            .into(),
        ..Default::default()
    };
    for (instance, address, expected) in [
        ("old", "10.0.0.1", "ok"),
        ("new", "10.0.0.2", "ok"),
        ("bad", "10.0.0.300", "InvalidInput: AWS_INSTANCE_IPV4 cannot be \"10.0.0.300\"."),
    ] {
        let mut admission = world.admission();
        let made = instance::register(&register(instance, address), &world.state, &mut admission);
        let command = made.map(|(_, command)| world.apply(command));
        assert_eq!(verdict(command), expected);
    }
    assert_eq!(resolvable_names(&world), ["api.prod 10.0.0.2:0", "api.prod 10.0.0.1:0"]);
    let discover = |member: &str, value: &str| {
        let requested = message_of(member, value);
        let found = instance::discover(&requested, &world.state).expect("the Cloud Map service is found");
        found.instances.iter().map(|one| one.instance_id().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(discover("query", "old"), ["old"]);
    assert_eq!(discover("query", "none"), Vec::<String>::new());
    assert_eq!(discover("optional", "none"), ["new", "old"], "it counts where somebody has it");
    assert_eq!(discover("optional", "new"), ["new"]);
}

fn message_of(member: &str, value: &str) -> pb::DiscoverInstancesRequest {
    let wanted = [("stage".to_owned(), value.to_owned())].into();
    let (query_parameters, optional_parameters) =
        if member == "query" { (wanted, Default::default()) } else { (Default::default(), wanted) };
    pb::DiscoverInstancesRequest {
        namespace_name: Some("prod".into()),
        service_name: Some("api".into()),
        query_parameters,
        optional_parameters,
        ..Default::default()
    }
}
