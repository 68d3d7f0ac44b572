//! Tests of domains: their derived rules, their lifetime, and the ACME settings that they follow.

use berth_proto::admin::v1 as pb;
use berth_proto::traffic::v1 as wire;
use berth_state::elbv2::view::table::table;
use berth_state::elbv2::view::weight::Weights;

use super::*;
use crate::acm::settings::{self, SealedSecrets};
use crate::ecs::domain;

/// Returns a world with the services `web` and `blog` behind a gateway.
fn world() -> (World, [ServiceKey; 2]) {
    let mut world = world_with_definition();
    create_gateway(&mut world, json!({})).unwrap();
    associate(&mut world, "edge");
    let keys = ["web", "blog"].map(|name| create(&mut world, name, json!({})).unwrap());
    (world, keys)
}

fn decide(world: &mut World, service: &str, name: &str) -> Result<Option<Command>, ApiError> {
    let request =
        pb::AddDomainsRequest { service: service.into(), names: vec![name.into()], ..Default::default() };
    let mut admission = world.admission();
    Ok(domain::add(&request, &world.state, &mut admission)?.1)
}

fn add(world: &mut World, service: &str, name: &str) {
    let command = decide(world, service, name).unwrap().unwrap();
    world.apply(command);
}

fn status(world: &mut World) -> String {
    let (now, request, state) = (world.admission().now, pb::ListDomainsRequest::default(), &world.state);
    domain::list(&request, (state, &**state), &state.acme(None), now).unwrap().0.remove(0).status
}

/// Returns the host name and the weights of each production rule on port 443.
fn rules(world: &World) -> Vec<String> {
    let listeners = table(&world.state).listeners.into_iter().filter(|listener| listener.port == 443);
    let describe = |rule: wire::Rule| {
        let ([host], Some(wire::rule::Action::Forward(to))) = (&rule.conditions[..], &rule.action) else {
            return None;
        };
        Some(format!("{} {}/{}", host.patterns[0], to.shares[0].weight, to.shares[1].weight))
    };
    listeners.flat_map(|listener| listener.rules).filter_map(describe).collect()
}

#[test]
fn a_domain_follows_the_weights_of_its_route_and_precedes_wildcards() {
    let (mut world, [web, _]) = world();
    add(&mut world, "blog", "*.example.test");
    add(&mut world, "web", "A.example.test");
    assert_eq!(decide(&mut world, "web", "a.example.test").unwrap(), None);
    let (route, mut weights) = (route(&world, &web), Weights::new(&world.state));
    weights.set(route.rules()[0], route.groups(), 100);
    let shift = Command::Together(weights.commands());
    world.apply(shift);
    assert_eq!(rules(&world), ["a.example.test 90/10", "*.example.test 100/0"]);
}

#[test]
fn domains_go_with_their_service_and_the_last_frees_port_443() {
    let (mut world, [web, blog]) = world();
    add(&mut world, "web", "a.test");
    add(&mut world, "blog", "b.test");
    world.apply(Command::DeleteService(web));
    assert_eq!(rules(&world), ["b.test 100/0"]);
    assert_eq!(world.state.certificates().count(), 1);
    world.apply(Command::DeleteService(blog));
    assert_eq!([80, 443].map(|port| balancers(&world)[0].has_port(port)), [true, false]);
    assert_eq!(world.state.certificates().count(), 0);
}

#[test]
fn a_domain_that_lost_its_route_says_so_and_can_be_added_again() {
    let (mut world, [web, blog]) = world();
    add(&mut world, "web", "a.test");
    delete(&mut world, &blog);
    update(&mut world, json!({"gatewayConnectors": []}));
    finish(&mut world, &web);
    assert_eq!(status(&mut world), "NO_ROUTE");
    add(&mut world, "web", "a.test");
    assert_eq!(status(&mut world), "PENDING");
    assert_eq!(rules(&world), ["a.test 100/0"]);
}

#[test]
fn a_wildcard_does_not_answer_for_a_domain_that_lost_its_route() {
    let (mut world, [web, _]) = world();
    add(&mut world, "blog", "*.example.test");
    add(&mut world, "web", "a.example.test");
    update(&mut world, json!({"gatewayConnectors": []}));
    finish(&mut world, &web);
    let first = table(&world.state).listeners.into_iter().find(|it| it.port == 443).unwrap().rules.remove(0);
    assert_eq!(first.conditions[0].patterns, ["a.example.test"]);
    assert!(matches!(first.action, Some(wire::rule::Action::Reply(wire::Reply { status: 503, .. }))));
}

#[test]
fn a_concurrent_request_gets_neither_a_taken_name_nor_a_deleted_service() {
    let (mut world, [web, _]) = world();
    let [first, second] = ["web", "blog"].map(|name| decide(&mut world, name, "a.test").unwrap().unwrap());
    assert_eq!(first.level(), 21);
    world.apply(first);
    assert!(world.try_apply(second).is_err());
    let late = decide(&mut world, "web", "b.test").unwrap().unwrap();
    world.apply(Command::DeleteService(web));
    assert!(world.try_apply(late).is_err());
}

#[test]
fn only_domain_names_are_accepted() {
    let (mut world, [_, blog]) = world();
    let generated = route(&world, &blog).host;
    for name in
        ["", "shop", "https://a.test", "a.test:443", "a.*.test", "*.test", "192.0.2.1", generated.as_str()]
    {
        assert!(decide(&mut world, "web", name).is_err(), "{name}");
    }
}

#[test]
fn stored_settings_begin_with_the_flag_and_then_override_it() {
    let (mut world, flag) = (World::new(), Some("https://acme.test/dir"));
    world.has_issuer = true;
    for enabled in [None, Some(false)] {
        let request = pb::UpdateAcmeSettingsRequest { enabled, ..Default::default() };
        let ((), command) =
            settings::update(&request, &SealedSecrets::default(), flag, &world.state).unwrap();
        world.apply(command);
        assert_eq!(settings::is_enabled(&world.admission()), enabled.is_none());
        assert_eq!(world.state.acme(Some("https://other.test")).directory, "https://acme.test/dir");
    }
}

#[test]
fn a_dns_program_is_a_file_name() {
    for name in ["provider.sh", "/opt/provider", "../provider", "..", "a/b", "a b", ""] {
        let (dns_zone, dns_program) = (Some("example.test".into()), Some(name.into()));
        let request = pb::UpdateAcmeSettingsRequest { dns_zone, dns_program, ..Default::default() };
        let result = settings::update(&request, &SealedSecrets::default(), None, &World::new().state);
        assert_eq!(result.is_ok(), name == "provider.sh", "{name}");
    }
}

#[test]
fn a_public_address_is_wrong_only_if_the_right_ones_are_known() {
    for (host, found, status) in [
        ("10.0.0.1", "", "MISSING"),
        ("10.0.0.1", "10.0.0.1", "FOUND"),
        ("10.0.0.1", "192.0.2.1", "FOUND"),
        ("10.0.0.1", "10.0.0.2", "DIFFERENT"),
        ("192.0.2.1", "192.0.2.1 192.0.2.2", "DIFFERENT"),
    ] {
        let mut record = pb::DomainRecord { r#type: "A".into(), ..Default::default() };
        domain::judge(
            &mut record,
            found.split_whitespace().map(str::to_owned).collect(),
            &[host.to_owned()].into(),
        );
        assert_eq!(record.status, status, "{host} {found}");
    }
}

#[test]
fn an_aaaa_record_is_wrong_if_the_gateway_has_no_ipv6() {
    for (balancer, status) in [("", "FOUND"), ("arn", "DIFFERENT")] {
        let mut record = pb::DomainRecord {
            r#type: "AAAA".into(),
            ipv4_only_load_balancer: balancer.into(),
            ..Default::default()
        };
        assert!(!domain::is_relevant(&record));
        domain::judge(&mut record, vec!["2001:db8::1".into()], &["192.0.2.1".to_owned()].into());
        assert!(record.status == status && domain::is_relevant(&record), "{record:?}");
    }
}
