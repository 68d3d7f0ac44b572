//! Tests of where the requests for a domain's paths go, and of the number of services behind a gateway.

use std::sync::Arc;

use berth_proto::admin::v1 as pb;
use berth_proto::traffic::v1::Part;
use berth_proto::traffic::v1::rule::Action;
use berth_state::elbv2::view::table::table;
use berth_types::core::pattern::matches_wildcard;
use berth_types::ecs::limits::GATEWAY_SERVICES_PER_CLUSTER;
use berth_types::iam::login::Provider;

use super::*;
use crate::ecs::domain;

/// Returns a world in which `web` has the domain `a.test`, and `api` is behind no gateway. Both have the ports 80 and 81.
fn world(has_login: bool) -> (World, [ServiceKey; 2]) {
    let mut world = World::new();
    let ports = json!([{"containerPort": 80, "name": "http"}, {"containerPort": 81, "name": "socket"}]);
    let container = json!({"name": "web", "image": "nginx", "memory": 100, "portMappings": ports});
    world.register(&json!({"family": "web", "networkMode": "awsvpc", "containerDefinitions": [container]}));
    create_gateway(&mut world, json!({})).unwrap();
    associate(&mut world, "edge");
    world.state.logins.provider = Some(Arc::new(Provider { sealed_secret: vec![1], ..Provider::default() }));
    let connector = json!({"portName": "http", "login": {"enabled": has_login}});
    let web = create(&mut world, "web", json!({"gatewayConnectors": [connector]})).unwrap();
    let api = create(&mut world, "api", json!({"gatewayConnectors": []})).unwrap();
    add(&mut world, "a.test", "").unwrap();
    (world, [web, api])
}

fn add(world: &mut World, name: &str, to: &str) -> Result<(), ApiError> {
    let request = pb::AddDomainsRequest {
        service: "web".into(),
        names: vec![name.into()],
        redirect_to: Some(to.into()),
        ..Default::default()
    };
    let mut admission = world.admission();
    let command = domain::add(&request, &world.state, &mut admission)?.1.unwrap();
    world.apply(command);
    Ok(())
}

/// Returns whether the request changed anything.
fn set(world: &mut World, paths: &[(&str, &str, u32)], rest: pb::DomainRouting) -> Result<bool, ApiError> {
    let paths = paths
        .iter()
        .map(|&(path, service, port)| (path.into(), pb::PathTarget { service: service.into(), port }));
    let routing = Some(pb::DomainRouting { paths: paths.collect(), ..rest });
    let request = pb::UpdateDomainRoutingRequest { service: "web".into(), routing, ..Default::default() };
    let mut admission = world.admission();
    Ok(domain::update_routing(&request, &world.state, &mut admission)?
        .1
        .map(|command| world.apply(command))
        .is_some())
}

/// Describes what the first matching rule does with a request.
fn request(world: &World, port: u32, host: &str, path: &str) -> String {
    let rules = table(&world.state).listeners.into_iter().find(|it| it.port == port).unwrap().rules;
    let rule = rules.iter().find(|rule| {
        rule.conditions.iter().all(|it| {
            it.part() != Part::Header
                && it
                    .patterns
                    .iter()
                    .any(|one| matches_wildcard(if it.part() == Part::Host { host } else { path }, one))
        })
    });
    let rule = rule.unwrap();
    match rule.action.as_ref().unwrap() {
        _ if rule.login.is_some() => "login".to_owned(),
        Action::Reply(reply) => reply.status.to_string(),
        Action::Redirect(to) => format!("to {}", to.host),
        Action::Forward(to) => {
            let (key, route) = world
                .state
                .gateways()
                .routes()
                .find(|(_, it)| it.groups()[0] == to.shares[0].target_group)
                .unwrap();
            format!("{}:{} {}s", key.name, route.balancer.container_port(), rule.idle_timeout_s)
        }
    }
}

#[test]
fn maintenance_covers_all_paths_of_a_domain_and_spares_the_generated_name() {
    let (mut world, [web, api]) = world(false);
    set(&mut world, &[("/api", "api", 80)], Default::default()).unwrap();
    finish(&mut world, &api);
    let generated = route(&world, &web).host;
    for (enabled, expected) in [(true, ["503", "503"]), (false, ["web:80 0s", "api:80 0s"])] {
        let change =
            pb::UpdateDomainMaintenanceRequest { service: "web".into(), enabled, ..Default::default() };
        let mut admission = world.admission();
        let command = domain::update_maintenance(&change, &world.state, &mut admission).unwrap().1.unwrap();
        world.apply(command);
        assert_eq!(["/", "/api"].map(|path| request(&world, 443, "a.test", path)), expected);
        assert_eq!(request(&world, 80, &generated, "/"), "web:80 0s");
    }
}

#[test]
fn the_longest_path_wins_and_its_service_has_no_other_entrance() {
    let (mut world, [web, api]) = world(false);
    let (paths, rest) = (
        [("/api", "api", 80), ("/api/live", "", 81)],
        pb::DomainRouting { timeout_seconds: 300, ..Default::default() },
    );
    assert!(set(&mut world, &paths, rest.clone()).unwrap());
    assert!(!set(&mut world, &paths, rest).unwrap());
    update(&mut world, json!({"forceNewDeployment": true}));
    finish(&mut world, &web);
    let found =
        ["/", "/api", "/api/a", "/apiary", "/api/live/a"].map(|path| request(&world, 443, "a.test", path));
    assert_eq!(found, ["web:80 300s", "api:80 300s", "api:80 300s", "web:80 300s", "web:81 300s"]);
    assert_eq!(request(&world, 80, &route(&world, &api).host, "/"), "404");

    set(&mut world, &[], Default::default()).unwrap();
    finish(&mut world, &web);
    finish(&mut world, &api);
    assert_eq!((world.state.gateways().routes().count(), world.state.gateways().routing.len()), (1, 0));
}

#[test]
fn a_path_without_its_service_gets_503_and_says_why() {
    let (mut world, [web, api]) = world(false);
    set(&mut world, &[("/api", "api", 80)], Default::default()).unwrap();
    delete(&mut world, &api);
    assert_eq!(request(&world, 443, "a.test", "/api"), "503");
    let problem =
        domain::render::unrouted_path(world.state.gateways().domain("a.test").unwrap(), &world.state);
    assert!(problem.unwrap().contains("api is not deployed"));
    delete(&mut world, &web);
    assert!(world.state.gateways().routing.is_empty());
}

#[test]
fn a_login_covers_all_paths_but_the_public_ones() {
    let (mut world, [web, _]) = world(true);
    let rest = pb::DomainRouting {
        public_paths: vec!["/hooks".into(), "/api/ping".into()],
        allow_http: true,
        ..Default::default()
    };
    set(&mut world, &[("/api", "api", 80)], rest).unwrap();
    let found =
        ["/", "/hooks/a", "/hooksmith", "/api", "/api/ping"].map(|path| request(&world, 443, "a.test", path));
    assert_eq!(found, ["login", "web:80 0s", "login", "login", "api:80 0s"]);
    assert_eq!(request(&world, 80, "a.test", "/api"), "to #{host}");
    update(&mut world, json!({"gatewayConnectors": []}));
    finish(&mut world, &web);
    assert_eq!(request(&world, 443, "a.test", "/api"), "503");
}

#[test]
fn redirects_take_one_step_and_cannot_loop() {
    let (mut world, _) = world(false);
    add(&mut world, "www.a.test", "a.test").unwrap();
    assert!(add(&mut world, "a.test", "www.a.test").unwrap_err().message.contains("redirects too"));
    set(&mut world, &[], pb::DomainRouting { allow_http: true, ..Default::default() }).unwrap();
    let found = [(80, "www.a.test"), (443, "www.a.test"), (80, "a.test")]
        .map(|(port, host)| request(&world, port, host, "/"));
    assert_eq!(found, ["to a.test", "to a.test", "web:80 0s"]);
}

#[test]
fn a_path_that_could_not_match_is_rejected() {
    let (mut world, _) = world(false);
    for path in ["", "/", "api", "/api/", "/api/*", "/a/../b", "/a%2fb", "/a?b"] {
        assert!(
            set(&mut world, &[(path, "api", 80)], Default::default())
                .unwrap_err()
                .message
                .contains("valid path"),
            "{path}"
        );
    }
}

#[test]
fn one_cluster_cannot_fill_a_gateway() {
    let (mut world, _) = world(false);
    for number in 1..GATEWAY_SERVICES_PER_CLUSTER {
        create(&mut world, &format!("preview-{number}"), json!({})).unwrap();
    }
    let message = create(&mut world, "last", json!({})).unwrap_err().message;
    assert!(
        message.starts_with("The cluster default") && message.contains("berth service delete"),
        "{message}"
    );
}
