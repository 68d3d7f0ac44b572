//! Tests that the login of a service fails closed, and that a key rotation covers the sealed values of logins.

use std::sync::Arc;

use berth_proto::admin::v1::AddDomainsRequest;
use berth_proto::traffic::v1::rule::Action;
use berth_state::elbv2::view::table::table;
use berth_state::host::view::sealed_values;
use berth_types::iam::login::Provider;

use super::*;
use crate::elbv2::{login, rule, target_group};

fn connector(login: &Json) -> Json {
    json!({"gatewayConnectors": [{"portName": "http", "login": login}]})
}

/// Returns a world in which `web` has a login and a domain.
fn world() -> World {
    let mut world = world_with_definition();
    create_gateway(&mut world, json!({})).unwrap();
    associate(&mut world, "edge");
    let request = connector(&json!({"enabled": true}));
    world.state.logins.provider = Some(Arc::default());
    assert!(create(&mut world, "web", request.clone()).unwrap_err().message.contains("client secret"));
    world.state.logins.provider = Some(Arc::new(Provider { sealed_secret: vec![1], ..Provider::default() }));
    create(&mut world, "web", request).unwrap();
    let request =
        AddDomainsRequest { service: "web".into(), names: vec!["a.test".into()], ..Default::default() };
    let mut admission = world.admission();
    let (_, command) = crate::ecs::domain::add(&request, &world.state, &mut admission).unwrap();
    world.apply(command.unwrap());
    world
}

/// Returns the numbers of rules that forward without a login, as any version of the proxy reads them, and with one.
fn forwarding(world: &World) -> (usize, usize) {
    let rules = || table(&world.state).listeners.into_iter().flat_map(|listener| listener.rules);
    let open = rules().filter(|rule| matches!(rule.action, Some(Action::Forward(_))));
    (open.count(), rules().filter(|rule| rule.login.is_some()).count())
}

#[test]
fn no_rule_forwards_without_the_login_until_it_is_disabled() {
    let mut world = world();
    assert_eq!(forwarding(&world), (0, 2));
    world.state.logins.provider = None;
    update(&mut world, json!({"gatewayConnectors": [{"portName": "http"}], "forceNewDeployment": true}));
    assert_eq!(forwarding(&world), (0, 2));
    update(&mut world, connector(&json!({"enabled": false})));
    assert_eq!(forwarding(&world), (4, 0));
}

#[test]
fn a_service_with_a_login_has_no_other_load_balancer() {
    let mut world = world();
    let mut admission = world.admission();
    let request = message(&json!({"Name": "open", "Protocol": "HTTP", "Port": 80, "TargetType": "ip"}));
    let (_, command) = target_group::create(&request, &world.state, &mut admission).unwrap();
    world.apply(command.unwrap());
    let arn = world.state.elb().groups["open"].arn(world.state.scope());
    let other =
        json!({"loadBalancers": [{"targetGroupArn": arn, "containerName": "web", "containerPort": 8080}]});
    let request = message(&with(&other, json!({"service": "web"})));
    let updated = service::update(&request, &world.state, &mut admission).unwrap_err();
    let created = create(&mut world, "blog", with(&other, connector(&json!({"enabled": true})))).unwrap_err();
    assert!(updated.message.contains("bypass") && created.message.contains("bypass"), "{updated} {created}");
}

#[test]
fn client_secrets_and_the_key_are_sealed_values() {
    let mut world = world();
    let mut admission = world.admission();
    let balancer = world.state.elb().balancers().next().unwrap();
    let listener = balancer.listeners.iter().find(|it| it.port == 443).unwrap();
    let url = "https://id.test";
    let mut request: berth_proto::elb::v2::CreateRuleRequest = message(&json!({
        "ListenerArn": balancer.listener_arn(listener, world.state.scope()), "Priority": 1,
        "Conditions": [{"Field": "path-pattern", "Values": ["/"]}],
        "Actions": [
            {"Type": "authenticate-oidc", "AuthenticateOidcConfig": {
                "Issuer": url, "AuthorizationEndpoint": url, "TokenEndpoint": url, "UserInfoEndpoint": url,
                "ClientId": "a", "ClientSecret": "b",
            }},
            {"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "200"}},
        ],
    }));
    login::seal_secrets(&mut request.actions, |_| vec![2]).unwrap();
    let (_, command) = rule::create(&request, &world.state, &mut admission).unwrap();
    assert_eq!(command.level(), elbv2::login::LEVEL);
    world.apply(command);
    world.apply(Command::Elb(elbv2::Command::CreateLoginKey(vec![3])));
    world.apply(Command::Elb(elbv2::Command::CreateLoginKey(vec![4])));
    let sealed: Vec<u8> = sealed_values(&world.state, &world.state).map(|value| value.sealed[0]).collect();
    assert_eq!(sealed, [1, 2, 3]);
}
