//! Tests of request validation for load balancers, and for the ECS services behind them.

use std::sync::Arc;

use berth_proto::elb::v2 as pb;
use berth_proto::traffic::v1 as wire;
use berth_state::command::Outcome;
use berth_state::elbv2::view::table::table;
use berth_state::fixture;
use berth_state::servicediscovery::view::dns::Names;
use berth_state::state::State;
use berth_types::elbv2::address::Pool;
use serde_json::{Value as Json, json};

use crate::ecs::{service, task_set};
use crate::tests::json::message;
use crate::tests::world::{World, verdict, with};
use crate::{Admission, MaybeAccepted, elbv2 as validate};

mod classic;
mod ipv6;
mod network;
mod regions;
mod routes;
pub(crate) mod rules;
mod target_health;

/// Creates a load balancer `web` whose port 80 forwards to a target group `web`. Returns the target group's ARN.
pub(crate) fn create_web_balancer(world: &mut World) -> String {
    let group = pb::CreateTargetGroupRequest {
        name: Some("web".into()),
        protocol: Some("HTTP".into()),
        port: Some(80),
        target_type: Some("ip".into()),
        ..Default::default()
    };
    let name = commit(world, |state, admission| validate::target_group::create(&group, state, admission));
    let arn = world
        .state
        .elb()
        .groups()
        .find(|group| group.name == name)
        .expect("the target group was created")
        .arn(world.state.scope());
    commit(world, |state, admission| validate::create_balancer(&balancer("web"), state, admission));
    let listener = listener(world, "web", &arn);
    commit(world, |state, admission| validate::listener::create(&listener, state, admission));
    arn
}

fn balancer(name: &str) -> pb::CreateLoadBalancerRequest {
    pb::CreateLoadBalancerRequest { name: Some(name.into()), ..Default::default() }
}

fn listener(world: &World, balancer: &str, group: &str) -> pb::CreateListenerRequest {
    let found = world
        .state
        .elb()
        .balancers()
        .find(|known| known.name == balancer)
        .expect("the load balancer was created");
    pb::CreateListenerRequest {
        load_balancer_arn: Some(found.arn(world.state.scope())),
        protocol: Some("HTTP".into()),
        port: Some(80),
        default_actions: vec![pb::Action {
            r#type: Some("forward".into()),
            target_group_arn: Some(group.into()),
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub(crate) fn commit<T>(
    world: &mut World,
    decide: impl FnOnce(&State, &mut Admission) -> MaybeAccepted<T>,
) -> T {
    let mut admission = world.admission();
    let (subject, command) = decide(&world.state, &mut admission).expect("the request is valid");
    assert_eq!(world.apply(command.expect("the request yields a command")), Outcome::Applied);
    subject
}

fn vpc(world: &mut World) -> berth_types::core::id::TaskDefinitionKey {
    world.register(&json!({
        "family": "web", "networkMode": "awsvpc",
        "containerDefinitions": [
            {"name": "web", "image": "nginx", "memory": 100, "portMappings": [{"containerPort": 8080}]},
        ],
    }))
}

fn create(
    world: &mut World,
    balancer: &Json,
) -> Result<berth_types::core::id::ServiceKey, berth_types::core::error::ApiError> {
    let network = json!({"awsvpcConfiguration": {"subnets": ["subnet-1"]}});
    let request = json!({
        "serviceName": "web", "taskDefinition": "web", "desiredCount": 1,
        "networkConfiguration": network, "loadBalancers": [balancer],
    });
    let mut admission = world.admission();
    let (key, command) = service::create(&message(&request), &world.state, &mut admission)?;
    assert_eq!(command.level(), 3);
    world.apply(command);
    Ok(key)
}

#[test]
fn a_service_must_name_an_existing_target_group_and_container_port() {
    let mut world = World::new();
    vpc(&mut world);
    let group = create_web_balancer(&mut world);
    let good = json!({"targetGroupArn": group, "containerName": "web", "containerPort": 8080});
    let rows = [
        (json!({"targetGroupArn": "arn:x"}), "InvalidParameterException: Target groups 'arn:x' not found"),
        (
            json!({"containerName": "log"}),
            "InvalidParameterException: The container log does not exist in the task definition.",
        ),
        (
            json!({"containerPort": 81}),
            "InvalidParameterException: The container web did not have a container port 81 defined.",
        ),
        (
            json!({"loadBalancerName": "old"}),
            "InvalidParameterException: loadBalancerName names a Classic Load Balancer, and cannot be specified with \
             targetGroupArn or advancedConfiguration.",
        ),
        (json!({}), "ok"),
    ];
    for (change, expected) in rows {
        assert_eq!(verdict(create(&mut world, &with(&good, change))), expected);
    }
}

#[test]
fn creation_is_idempotent_and_groups_and_ports_in_use_are_protected() {
    let mut world = World::new();
    let group = create_web_balancer(&mut world);
    let mut admission = world.admission();
    let again = validate::listener::create(&listener(&world, "web", &group), &world.state, &mut admission);
    assert_eq!(again.expect("the request is valid").1, None);
    let in_use = validate::target_group::delete(
        &pb::DeleteTargetGroupRequest { target_group_arn: Some(group.clone()) },
        &world.state,
    );
    assert!(verdict(in_use).contains("is currently in use by a listener or a rule"));
    commit(&mut world, |state, admission| validate::create_balancer(&balancer("other"), state, admission));
    let taken = validate::listener::create(&listener(&world, "other", &group), &world.state, &mut admission);
    assert!(verdict(taken).contains("Port 80 is in use by load balancer 'web'"));
}

#[test]
fn a_task_stays_behind_the_load_balancers_of_its_revision() {
    let mut world = World::new();
    let key = vpc(&mut world);
    let group = create_web_balancer(&mut world);
    create(&mut world, &json!({"targetGroupArn": group, "containerName": "web", "containerPort": 8080}))
        .expect("the service is created");
    let service = |world: &World| Arc::clone(world.state.services().next().expect("the service was created"));
    let definition = Arc::clone(world.state.task_definition(&key).expect("registered"));
    let before = service(&world);
    let task = fixture::service_task(
        1,
        1,
        &definition,
        &before,
        before.primary().expect("a new service has a primary deployment").id,
    );
    let request = message(&json!({"service": "web", "loadBalancers": []}));
    let mut admission = world.admission();
    let (_, command) = service::update(&request, &world.state, &mut admission).expect("the request is valid");
    world.apply(command);
    let after = service(&world);
    assert_eq!(after.deployments.len(), 2, "the others come with a deployment");
    assert_eq!((after.spec.load_balancers.len(), after.balancers_of(&task).count()), (0, 1));
    assert!(after.is_balanced(), "as long as one of its tasks may be");
}

#[test]
fn target_health_reads_only_the_services_of_its_group() {
    let mut world = World::new();
    vpc(&mut world);
    let group = create_web_balancer(&mut world);
    create(&mut world, &json!({"targetGroupArn": group, "containerName": "web", "containerPort": 8080}))
        .unwrap();
    let other = pb::CreateTargetGroupRequest {
        name: Some("other".into()),
        protocol: Some("HTTP".into()),
        port: Some(80),
        ..Default::default()
    };
    commit(&mut world, |state, admission| validate::target_group::create(&other, state, admission));
    let count = |group| validate::target::candidate_services(group, &world.state).count();
    let counts: Vec<_> = world.state.elb().groups().map(|it| (it.name.as_str(), count(it))).collect();
    assert_eq!(counts, [("other", 0), ("web", 1)]);
}

#[test]
fn a_task_is_behind_the_load_balancers_of_its_task_set() {
    let mut world = World::new();
    let key = vpc(&mut world);
    let group = create_web_balancer(&mut world);
    let behind = json!([{"targetGroupArn": group, "containerName": "web", "containerPort": 8080}]);
    let own = json!({"serviceName": "web", "desiredCount": 1, "deploymentController": {"type": "EXTERNAL"}});
    let mut admission = world.admission();
    let theirs = message(&with(&own, json!({"loadBalancers": behind})));
    let refused = verdict(service::create(&theirs, &world.state, &mut admission));
    assert!(refused.contains("on the task sets"), "{refused}");
    let (_, command) =
        service::create(&message(&own), &world.state, &mut admission).expect("the request is valid");
    world.apply(command);
    let request = message(&json!({
        "cluster": "default", "service": "web", "taskDefinition": "web", "loadBalancers": behind,
        "networkConfiguration": {"awsvpcConfiguration": {"subnets": ["subnet-1"]}},
    }));
    let (_, set) = commit(&mut world, |state, admission| task_set::create(&request, state, admission));
    let service = Arc::clone(world.state.services().next().expect("the service was created"));
    let definition = Arc::clone(world.state.task_definition(&key).expect("registered"));
    let task = fixture::service_task(1, 1, &definition, &service, set);
    assert!(service.is_balanced() && service.balancers_of(&task).count() == 1, "{service:?}");
}

#[test]
fn a_load_balancer_whose_port_is_taken_gets_a_virtual_ip() {
    let mut world = World::new();
    let group = create_web_balancer(&mut world);
    world.pool = Pool::new(vec!["127.1.0.0/24".parse().expect("a valid CIDR block")]);
    commit(&mut world, |state, admission| validate::create_balancer(&balancer("other"), state, admission));
    let requested = listener(&world, "other", &group);
    commit(&mut world, |state, admission| validate::listener::create(&requested, state, admission));
    let address = |world: &World, name: &str| {
        let found = world
            .state
            .elb()
            .balancers()
            .find(|known| known.name == name)
            .expect("the load balancer was created");
        found.address.map(|address| address.to_string())
    };
    assert_eq!((address(&world, "web"), address(&world, "other")), (None, Some("127.1.0.1".to_owned())));
    let reported: Vec<String> = table(&world.state).listeners.into_iter().map(|one| one.address).collect();
    assert_eq!(reported, ["127.1.0.1", ""]);
    world.pool = Pool::new(vec!["10.0.0.8/32".parse().expect("a valid CIDR block")]);
    commit(&mut world, |state, admission| validate::create_balancer(&balancer("third"), state, admission));
    assert_eq!(address(&world, "third").as_deref(), Some("10.0.0.8"));
    let names = Names::of(&world.state).with_balancers(&world.state, "example").snapshot().balancers;
    let reported = names.iter().map(|name| {
        let own = name.instances.first().map_or("", |instance| instance.address.as_str());
        (name.name.split('-').next().unwrap_or_default(), name.endpoint.as_str(), own)
    });
    assert_eq!(reported.collect::<Vec<_>>(), [("third", "", "10.0.0.8"), ("web", "169.254.176.0", "")]);
    let mut admission = world.admission();
    let none = verdict(validate::create_balancer(&balancer("fourth"), &world.state, &mut admission));
    assert!(none.contains("--traffic-addresses"), "{none}");
}

#[test]
fn the_second_of_two_concurrent_listeners_on_a_port_is_rejected() {
    let mut world = World::new();
    world.state.level = berth_state::level::SUPPORTED;
    let fixed = pb::FixedResponseConfig { status_code: Some("404".into()), ..Default::default() };
    let action = pb::Action {
        r#type: Some("fixed-response".into()),
        fixed_response_config: Some(fixed),
        ..Default::default()
    };
    for name in ["one", "two"] {
        commit(&mut world, |state, admission| validate::create_balancer(&balancer(name), state, admission));
    }
    let mut admission = world.admission();
    let [first, second] = ["one", "two"].map(|name| {
        let request =
            pb::CreateListenerRequest { default_actions: vec![action.clone()], ..listener(&world, name, "") };
        validate::listener::create(&request, &world.state, &mut admission).unwrap().1.unwrap()
    });
    world.apply(first);
    assert!(world.try_apply(second).is_err());
}

#[test]
fn a_target_group_is_in_use_while_any_listener_forwards_to_it() {
    let mut world = World::new();
    let group = create_web_balancer(&mut world);
    let second = pb::CreateListenerRequest { port: Some(81), ..listener(&world, "web", &group) };
    commit(&mut world, |state, admission| validate::listener::create(&second, state, admission));
    let elsewhere = |world: &World, port: u16| {
        let balancer = world.state.elb().balancers().next().expect("the load balancer was created");
        let found = balancer.listeners.iter().find(|one| one.port == port).expect("the listener was created");
        let fixed = pb::FixedResponseConfig { status_code: Some("404".into()), ..Default::default() };
        pb::ModifyListenerRequest {
            listener_arn: Some(balancer.listener_arn(found, world.state.scope())),
            default_actions: vec![pb::Action {
                r#type: Some("fixed-response".into()),
                fixed_response_config: Some(fixed),
                ..Default::default()
            }],
            ..Default::default()
        }
    };
    let users = |world: &World| world.state.elb().balancers_using(&group).count();
    for (port, left) in [(80, 1), (81, 0)] {
        let (_, command) =
            validate::listener::modify(&elsewhere(&world, port), &world.state).expect("the request is valid");
        world.apply(command);
        assert_eq!(users(&world), left, "after port {port}");
    }
}
