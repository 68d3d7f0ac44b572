//! Tests of request validation for gateways, and for the services that connect to them.

use berth_proto::admin::v1::DescribeNamesRequest;
use berth_proto::agent::v1::Name;
use berth_state::command::{Command, Outcome};
use berth_state::servicediscovery::view::dns::Names;
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_types::ecs::command::AdvanceService;
use berth_types::ecs::gateway::Route;
use berth_types::elbv2::{self, LoadBalancer};
use berth_types::servicediscovery::connect_network;
use serde_json::{Value as Json, json};

use crate::ecs::{gateway, service, service_deployment};
use crate::servicediscovery::describe::describe;
use crate::tests::json::message;
use crate::tests::world::{World, verdict, with};

mod domain;
mod login;
mod routing;

/// Returns a test world with the task definition `web`, which maps one TCP port and one UDP port.
fn world_with_definition() -> World {
    let mut world = World::new();
    register(&mut world, 8080);
    world
}

fn register(world: &mut World, port: u16) {
    let ports = json!([
        {"containerPort": port, "name": "http"},
        {"containerPort": 53, "name": "names", "protocol": "udp"},
    ]);
    world.register(&json!({
        "family": "web", "networkMode": "awsvpc",
        "containerDefinitions": [{"name": "web", "image": "nginx", "memory": 100, "portMappings": ports}],
    }));
}

fn create_gateway(world: &mut World, changes: Json) -> Result<String, ApiError> {
    let request = json!({
        "name": "edge", "infrastructureRoleArn": "arn:aws:iam::000000000000:role/infra",
        "configuration": {"hostSharedAlb": {}},
    });
    let mut admission = world.admission();
    let (name, command) = gateway::create(&message(&with(&request, changes)), &world.state, &mut admission)?;
    command.map(|command| world.apply(command));
    Ok(name)
}

fn associate(world: &mut World, name: &str) {
    let request = message(&json!({"gateway": name, "cluster": "default"}));
    let (_, command) = gateway::associate(&request, &world.state).expect("the request is valid");
    world.apply(command.expect("a change"));
}

fn create(world: &mut World, name: &str, changes: Json) -> Result<ServiceKey, ApiError> {
    let request = json!({
        "serviceName": name, "taskDefinition": "web", "desiredCount": 1,
        "networkConfiguration": {"awsvpcConfiguration": {"subnets": ["subnet-1"]}},
        "gatewayConnectors": [{"portName": "http"}],
    });
    let mut admission = world.admission();
    let (key, command) = service::create(&message(&with(&request, changes)), &world.state, &mut admission)?;
    world.apply(command);
    Ok(key)
}

fn update(world: &mut World, changes: Json) {
    let request = with(&json!({"service": "web"}), changes);
    let mut admission = world.admission();
    let (_, command) =
        service::update(&message(&request), &world.state, &mut admission).expect("the request is valid");
    world.apply(command);
}

/// Applies the command that the planner proposes once a deleted service, or its replaced deployments, have no tasks
/// left.
fn finish(world: &mut World, key: &ServiceKey) {
    let service = world.state.service(key).expect("a service");
    let ended = service.deployments.iter().skip(1).map(|deployment| deployment.id).collect();
    let advance = AdvanceService {
        key: key.clone(),
        generation: service.generation,
        rollouts: Vec::new(),
        ended,
        steady: true,
        retire: service.desired_count == 0,
        events: Vec::new(),
        desired_count: None,
        steps: Vec::new(),
    };
    assert_eq!(world.apply(Command::AdvanceService(advance)), Outcome::Applied);
}

fn delete(world: &mut World, key: &ServiceKey) {
    world.apply(Command::DeleteService(key.clone()));
    finish(world, key);
}

fn route(world: &World, key: &ServiceKey) -> Route {
    let mut routes = world.state.gateways().routes_of(key);
    let found = routes.next().expect("a route").clone();
    assert!(routes.next().is_none());
    found
}

fn balancers(world: &World) -> Vec<&LoadBalancer> {
    world.state.elb().balancers().collect()
}

#[test]
fn gateway_resources_are_created_and_deleted_with_the_service() {
    let mut world = world_with_definition();
    create_gateway(&mut world, json!({})).expect("a gateway");
    assert!(balancers(&world).is_empty(), "nobody needs one yet");
    associate(&mut world, "edge");
    let (web, other) = (
        create(&mut world, "web", json!({})).expect("a service"),
        create(&mut world, "Other_one", json!({})).expect("a service"),
    );
    let found = route(&world, &web);
    assert!(found.url.starts_with("http://web-"), "{}", found.url);
    assert!(found.url.ends_with(".ecs.us-east-1.berth.example"), "{}", found.url);
    assert!(route(&world, &other).host.starts_with("other-one-"));
    let reported = Names::of(&world.state).with_balancers(&world.state, "berth.example").snapshot().balancers;
    let at_proxy = |name: &&Name| name.endpoint == connect_network::PROXY.to_string();
    assert_eq!(
        reported.iter().filter(at_proxy).count(),
        3,
        "tasks find both, and the load balancer: {reported:?}"
    );
    assert!(reported.iter().any(|name| name.name == found.host));
    let requested = DescribeNamesRequest { names: vec![found.host.clone()], ..Default::default() };
    let described = describe(&requested, &world.state, "berth.example").expect("the name exists");
    assert_eq!(described.names[0].services, ["default/web"]);
    let listener = |world: &World| balancers(world)[0].listeners[0].clone();
    assert_eq!((balancers(&world).len(), listener(&world).port, listener(&world).rules.len()), (1, 80, 4));
    let spec = &world.state.service(&web).expect("a service").spec.load_balancers;
    assert_eq!((spec.len(), spec[0].container_port()), (1, 8080));
    assert!(world.state.user_balancers(&web, spec).is_empty(), "the service did not name it");

    delete(&mut world, &other);
    assert_eq!((listener(&world).rules.len(), world.state.elb().groups().count()), (2, 2));
    let leave = message(&json!({"gateway": "edge", "cluster": "default"}));
    let (_, command) = gateway::disassociate(&leave, &world.state).expect("the request is valid");
    world.apply(command);
    assert_eq!(route(&world, &web), found, "it goes on");
    assert!(create(&mut world, "late", json!({})).is_err(), "and nobody else begins");
    delete(&mut world, &web);
    assert_eq!((balancers(&world).len(), world.state.elb().groups().count()), (0, 0));
    let gone = message(&json!({"gateway": "edge"}));
    assert!(gateway::delete(&gone, &world.state).is_err(), "it is protected");
    let unprotected = message(&json!({"gateway": "edge", "deletionProtection": false}));
    let mut admission = world.admission();
    let (_, command) =
        gateway::update(&unprotected, &world.state, &mut admission).expect("the request is valid");
    world.apply(command.expect("a change"));
    let (_, command) = gateway::delete(&gone, &world.state).expect("the request is valid");
    world.apply(command);
    assert!(world.state.gateways().is_empty());
}

#[test]
fn a_route_follows_service_updates_until_its_connector_is_removed() {
    let mut world = world_with_definition();
    create_gateway(&mut world, json!({})).expect("a gateway");
    associate(&mut world, "edge");
    let key = create(&mut world, "web", json!({})).expect("a service");
    let before = route(&world, &key);
    register(&mut world, 9090);
    update(&mut world, json!({"taskDefinition": "web"}));
    let after = route(&world, &key);
    assert_eq!((after.balancer.container_port(), &after.url), (9090, &before.url));
    let check = json!([{"portName": "http", "healthCheck": {"healthCheckPath": "/well"}}]);
    update(&mut world, json!({"gatewayConnectors": check}));
    assert!(world.state.elb().groups().all(|group| group.spec.health_check_path() == "/well"));
    let lost = balancers(&world)[0].name.clone();
    world.apply(Command::Elb(elbv2::Command::DeleteBalancer(lost)));
    update(&mut world, json!({"forceNewDeployment": true}));
    assert_eq!((balancers(&world)[0].listeners[0].rules.len(), &route(&world, &key).url), (2, &before.url));
    update(&mut world, json!({"desiredCount": 2}));
    assert_eq!(world.state.service(&key).expect("a service").spec.load_balancers.len(), 1);

    let revision = world.state.service(&key).expect("a service").primary().expect("a deployment").id;
    update(&mut world, json!({"gatewayConnectors": []}));
    assert!(world.state.service(&key).expect("a service").spec.load_balancers.is_empty());
    assert_eq!(balancers(&world).len(), 1, "tasks of before still get requests");
    finish(&mut world, &key);
    assert_eq!((balancers(&world).len(), world.state.elb().groups().count()), (0, 0));
    let (back, mut admission) = (revision.number().to_string(), world.admission());
    let refused = service_deployment::roll_back(None, Some("web"), Some(&back), &world.state, &mut admission);
    assert!(
        refused
            .expect_err("the rollback is rejected")
            .message
            .ends_with(" of the revision no longer exists.")
    );
}

#[test]
fn gateways_use_https_when_a_certificate_issuer_is_configured() {
    let mut world = world_with_definition();
    world.has_issuer = true;
    create_gateway(&mut world, json!({})).expect("a gateway");
    associate(&mut world, "edge");
    let (web, other) = (
        create(&mut world, "web", json!({})).expect("a service"),
        create(&mut world, "other", json!({})).expect("a service"),
    );
    let found = route(&world, &web);
    assert_eq!(found.url, format!("https://{}", found.host));
    let ports = |world: &World| balancers(world)[0].listeners.iter().map(|one| one.port).collect::<Vec<_>>();
    assert_eq!(ports(&world), [443, 80], "who issues asks there, and people who forget the s come there");
    let named = |world: &World| {
        balancers(world)[0].listeners[0].certificates().map(str::to_owned).collect::<Vec<_>>()
    };
    let certificates = [&web, &other].map(|key| route(&world, key).certificate.expect("a certificate"));
    assert_eq!(named(&world), certificates);
    delete(&mut world, &web);
    assert_eq!(named(&world), certificates[1..]);
    assert_eq!(world.state.certificates().count(), 1);
    delete(&mut world, &other);
    assert_eq!(world.state.certificates().count(), 0);
}

#[test]
fn invalid_gateways_and_connectors_are_rejected_up_front() {
    let own = |own: Json| json!({"configuration": {"hostSharedAlb": own}});
    let invalid = |text: &str| format!("InvalidParameterException: {text}");
    let rows = [
        (json!({"name": null}), invalid("name can not be blank.")),
        (json!({"infrastructureRoleArn": null}), invalid("infrastructureRoleArn can not be blank.")),
        (json!({"configuration": null}), invalid("configuration.hostSharedAlb can not be blank.")),
        (
            own(json!({"webACLArn": "arn"})),
            "UnsupportedFeatureException: A webACLArn is not supported yet.".to_owned(),
        ),
        (own(json!({"maxAlbCount": 0})), invalid("maxAlbCount must be at least 1, is 0.")),
        (
            own(json!({"protocol": "HTTPS"})),
            invalid(
                "The gateway edge uses HTTPS, but there is no certificate for \
                 any.ecs.us-east-1.berth.example: import one for *.ecs.us-east-1.berth.example, or \
                 set --traffic-domain and run `berth acme enable`.",
            ),
        ),
        (json!({}), "ok".to_owned()),
        (json!({}), invalid("A gateway with the name edge already exists.")),
        (json!({"name": "Edge"}), "ok".to_owned()),
    ];
    let mut world = world_with_definition();
    for (changes, expected) in rows {
        assert_eq!(verdict(create_gateway(&mut world, changes.clone())), expected, "{changes}");
    }
    assert_eq!(
        verdict(create(&mut world, "web", json!({}))),
        invalid(
            "No gateway is associated with the cluster default: create one with CreateGateway, then call \
             AssociateGatewayWithCluster."
        )
    );
    associate(&mut world, "edge");
    let rows = [
        (
            json!([{"portName": "web"}]),
            invalid("The portName \"web\" does not match any port mapping in the task definition."),
        ),
        (json!([{"portName": "names"}]), invalid("The port mapping names must be a single TCP port.")),
        (
            json!([{"portName": "http"}, {"portName": "http"}]),
            invalid("gatewayConnectors can have at most 1 item."),
        ),
        (
            json!([{"portName": "http", "deregistrationDelay": {"timeoutSeconds": 3_601}}]),
            invalid("timeoutSeconds of deregistrationDelay must be between 0 and 3600."),
        ),
        (
            json!([{"portName": "http", "filters": {"accessTypes": ["PRIVATE"]}}]),
            invalid(
                "No gateway with these accessTypes is associated with the cluster default: create one with \
                 CreateGateway, then call AssociateGatewayWithCluster.",
            ),
        ),
    ];
    for (connectors, expected) in rows {
        let created = create(&mut world, "web", json!({"gatewayConnectors": connectors}));
        assert_eq!(verdict(created), expected, "{connectors}");
    }
    assert!(balancers(&world).is_empty(), "what is refused leaves nothing behind");
}

#[test]
fn a_service_still_deploys_after_its_cluster_leaves_the_gateway() {
    let mut world = world_with_definition();
    create_gateway(&mut world, json!({})).expect("a gateway");
    associate(&mut world, "edge");
    let key = create(&mut world, "web", json!({})).expect("a service");
    let leave = message(&json!({"gateway": "edge", "cluster": "default"}));
    let (_, command) = gateway::disassociate(&leave, &world.state).expect("the request is valid");
    world.apply(command);
    update(&mut world, json!({"desiredCount": 2}));
    assert_eq!(world.state.service(&key).expect("a service").spec.load_balancers.len(), 1, "it goes on");
    update(&mut world, json!({"forceNewDeployment": true}));
    finish(&mut world, &key);
    assert!(balancers(&world).is_empty());
    let left = &world.state.gateways().gateway("edge").expect("a gateway").clusters;
    assert!(left.is_empty(), "{left:?}");
}
