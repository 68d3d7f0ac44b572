//! Tests of Service Connect.

use berth_state::command::{Command, Outcome, Rejection};
use berth_state::elbv2::view::table::table;
use berth_state::servicediscovery::view::dns::Names;
use berth_types::core::error::ApiError;
use berth_types::core::id::ServiceKey;
use berth_types::ecs::command::{AdvanceService, RolloutStep};
use berth_types::ecs::service::rollout::Stage;
use berth_types::elbv2::compatibility::downgrade_table;
use serde_json::{Value as Json, json};

use crate::ecs::{cluster, service};
use crate::elbv2::tests::rules::group_allowing;
use crate::tests::json::message;
use crate::tests::world::{World, verdict, with};

/// Creates a cluster with the default Service Connect namespace `shop`, and a web server's task definition.
fn world_with_namespace() -> World {
    let mut world = World::new();
    set_default_namespace(&mut world, "default", "shop");
    let ports = json!([
        {"containerPort": 8080, "name": "http", "appProtocol": "http"},
        {"containerPort": 53, "name": "names", "protocol": "udp"},
    ]);
    world.register(&json!({
        "family": "web", "networkMode": "awsvpc",
        "containerDefinitions": [{"name": "web", "image": "nginx", "memory": 100, "portMappings": ports}],
    }));
    world
}

fn set_default_namespace(world: &mut World, cluster: &str, namespace: &str) {
    let request = json!({"cluster": cluster, "serviceConnectDefaults": {"namespace": namespace}});
    let mut admission = world.admission();
    let (_, command) = cluster::update(&message(&request), &world.state, &mut admission)
        .expect("the cluster update is accepted");
    assert_eq!(world.apply(command), Outcome::Applied);
}

fn create(world: &mut World, name: &str, connected: &Json) -> Result<(ServiceKey, Command), ApiError> {
    let request = json!({
        "serviceName": name, "taskDefinition": "web", "desiredCount": 1,
        "networkConfiguration": {"awsvpcConfiguration": {"subnets": ["subnet-1"], "securityGroups": ["sg-1"]}},
        "serviceConnectConfiguration": with(&json!({"enabled": true}), connected.clone()),
    });
    let mut admission = world.admission();
    service::create(&message(&request), &world.state, &mut admission)
}

fn named(alias: Json) -> Json {
    json!({"services": [with(&json!({"portName": "http"}), alias)]})
}

/// Returns the DNS names that tasks can resolve, each with its virtual IP.
fn resolvable_names(world: &World) -> Vec<(String, String)> {
    let whole = Names::of(&world.state).snapshot();
    whole.names.into_iter().map(|name| (name.name, name.endpoint)).collect()
}

fn names(world: &World) -> Vec<String> {
    resolvable_names(world).into_iter().map(|(name, _)| name).collect()
}

#[test]
fn a_port_has_a_name_and_virtual_ip_until_its_service_is_deleted() {
    let mut world = world_with_namespace();
    let alias = json!({"clientAliases": [{"port": 80, "dnsName": "Web"}]});
    let (key, command) = create(&mut world, "web", &named(alias)).expect("the service is accepted");
    world.apply(command);
    let told = resolvable_names(&world);
    let [(plain, address), (full, same)] = told.as_slice() else { panic!("{told:?}") };
    assert_eq!((plain.as_str(), full.as_str(), address), ("web", "web.shop", same));

    let served = table(&world.state);
    let [listener] = served.listeners.as_slice() else { panic!("{served:?}") };
    assert_eq!((listener.port, &listener.address), (80, address));
    let http = listener.http.as_ref().expect("the listener has HTTP settings");
    assert_eq!((http.request_timeout_s, http.idle_timeout_s), (15, 300));
    assert_eq!(served.target_groups.len(), 1);
    let older = downgrade_table(served, 4, true);
    assert!(older.listeners.is_empty() && older.target_groups.is_empty(), "older proxies are not told");

    let request = json!({"cluster": "default", "service": key.name.to_string(), "force": true});
    let (_, command) = service::delete(&message(&request), &world.state).expect("the deletion is accepted");
    world.apply(command);
    assert_eq!(names(&world), Vec::<String>::new());
    assert!(table(&world.state).listeners.is_empty());
    let (_, command) = create(&mut world, "other", &named(json!({"discoveryName": "http"})))
        .expect("the discovery name is free again");
    world.apply(command);
    assert_eq!(names(&world), ["http.shop"]);
}

#[test]
fn a_tls_port_is_served_only_by_proxies_that_support_the_mtls_tunnel() {
    let mut world = world_with_namespace();
    let issuer = json!({"issuerCertificateAuthority": {"awsPcaAuthorityArn": world.state.scope().certificate_authority()}});
    let (_, command) =
        create(&mut world, "web", &named(json!({"tls": issuer}))).expect("the service is accepted");
    assert_eq!(command.level(), 11);
    world.apply(command);
    let served = table(&world.state);
    let [port, tunnel] = served.listeners.as_slice() else { panic!("{served:?}") };
    assert!(!port.is_passage && tunnel.is_passage && served.target_groups[0].is_secure);
    for older in [downgrade_table(served.clone(), 5, true), downgrade_table(served, 6, false)] {
        assert!(older.listeners.is_empty() && older.target_groups.is_empty(), "{older:?}");
    }
}

#[test]
fn after_a_restore_proxies_keep_the_targets_of_stateless_services_for_a_limited_time() {
    let at = |seconds: i64| berth_types::core::time::Timestamp::from_unix_ms(seconds * 1_000);
    let mut world = world_with_namespace();
    let (key, command) = create(&mut world, "web", &named(json!({}))).expect("the service is accepted");
    world.apply(command);
    let kept = |world: &World, seconds| {
        berth_state::elbv2::view::handover::target_groups(&world.state, at(seconds)).len()
    };
    assert_eq!(kept(&world, 1), 0, "nothing was restored");
    world.state.resume_at(1_000, at(0));
    assert_eq!([1, 119, 120].map(|seconds| kept(&world, seconds)), [1, 1, 0]);
    let mut single = (**world.state.service(&key).unwrap()).clone();
    single.bounds.maximum_percent = 100;
    assert!(!berth_state::elbv2::view::handover::is_in_progress(&world.state, &single, at(1)));
}

#[test]
fn invalid_or_unsupported_configurations_are_rejected() {
    let mut world = world_with_namespace();
    let one = |change: Json| named(change);
    let invalid = |text: &str| format!("InvalidParameterException: {text}");
    let later = |what: &str| format!("UnsupportedFeatureException: {what} is not supported yet.");
    let alias = |change: Json| named(json!({"clientAliases": [with(&json!({"port": 80}), change)]}));
    let rows = [
        (one(json!({})), "ok".to_owned()),
        (json!({}), "ok".to_owned()),
        (json!({"namespace": "none"}), "NamespaceNotFoundException: Namespace not found: none.".to_owned()),
        (
            one(json!({"portName": "web"})),
            invalid("The portName \"web\" does not match any port mapping in the task definition."),
        ),
        (one(json!({"portName": "names"})), invalid("The port mapping names must be a single TCP port.")),
        (
            one(json!({"discoveryName": "a b"})),
            invalid("discoveryName \"a b\" can have at most 64 letters, digits, hyphens and underscores."),
        ),
        (alias(json!({"port": 0})), invalid("port of clientAliases must be between 1 and 65535, not 0.")),
        (alias(json!({"dnsName": "a b"})), invalid("dnsName \"a b\" is not a valid DNS name.")),
        (
            one(json!({"clientAliases": [{"port": 1}, {"port": 2}]})),
            invalid("clientAliases can have at most 1 items."),
        ),
        (
            one(json!({"timeout": {"idleTimeoutSeconds": -1}})),
            invalid("A timeout of serviceConnectConfiguration must not be negative."),
        ),
        (
            one(json!({"tls": {"issuerCertificateAuthority": {}, "kmsKey": "k"}})),
            later("kmsKey of tls (certificate keys are not stored)")
                + " After `berth stack hardening ignore`, it is stored without effect.",
        ),
        (one(json!({"ingressPortOverride": 81})), later("ingressPortOverride (tasks have no sidecar proxy)")),
    ];
    for (change, expected) in rows {
        assert_eq!(verdict(create(&mut world, "web", &change)), expected, "{change}");
    }
}

#[test]
fn the_second_of_two_concurrent_claims_of_a_name_is_rejected() {
    let mut world = world_with_namespace();
    let first = create(&mut world, "first", &named(json!({}))).expect("the discovery name is free");
    let second = create(&mut world, "second", &named(json!({})))
        .expect("the name is free until the first command is applied");
    world.apply(first.1);
    let before = world.state.clone();
    assert!(matches!(world.try_apply(second.1), Err(Rejection::Stale { .. })));
    assert_eq!(world.state.services().count(), 1, "there is no service without its name");
    assert_eq!(world.state.discovery(), before.discovery());
    let taken = "InvalidParameterException: discoveryName http is already in use in the namespace shop.";
    assert_eq!(verdict(create(&mut world, "second", &named(json!({})))), taken);
}

#[test]
fn an_ambiguous_alias_resolves_only_with_its_namespace() {
    let mut world = world_with_namespace();
    set_default_namespace(&mut world, "default", "other");
    let alias = |namespace: &str| {
        with(
            &named(json!({"clientAliases": [{"port": 80, "dnsName": "web"}]})),
            json!({"namespace": namespace}),
        )
    };
    for namespace in ["shop", "other"] {
        let (_, command) = create(&mut world, namespace, &alias(namespace)).expect("the service is accepted");
        world.apply(command);
    }
    assert_eq!(names(&world), ["web.other", "web.shop"]);
    let stands: std::collections::BTreeSet<_> =
        resolvable_names(&world).into_iter().map(|(_, address)| address).collect();
    assert_eq!(stands.len(), 2);
}

#[test]
fn security_groups_of_the_tasks_restrict_who_may_connect() {
    let mut world = world_with_namespace();
    let (_, made) = create(&mut world, "web", &named(json!({}))).expect("the service is accepted");
    world.apply(made);
    let restricted = |world: &World| {
        let served = table(&world.state);
        served.listeners.iter().map(|one| (one.is_restricted, one.sources.clone())).collect::<Vec<_>>()
    };
    assert_eq!(restricted(&world), [(false, Vec::new())], "a group that nobody made restricts nothing");
    world.apply(Command::PutSecurityGroup(Box::new(group_allowing(8080, "10.1.0.0/16"))));
    assert_eq!(
        restricted(&world),
        [(true, vec!["10.1.0.0/16".to_owned()])],
        "though clients ask for another port"
    );
}

#[test]
fn a_canary_gets_its_traffic_share_and_all_requests_with_the_header() {
    let mut world = world_with_namespace();
    let tests = json!({"header": {"name": "x-try", "value": {"exact": "yes"}}});
    let alias = json!({"clientAliases": [{"port": 80, "testTrafficRules": tests}]});
    let (key, command) = create(&mut world, "web", &named(alias)).expect("the service is accepted");
    world.apply(command);
    let update = json!({
        "service": "web", "forceNewDeployment": true,
        "deploymentConfiguration": {"strategy": "CANARY", "canaryConfiguration": {"canaryPercent": 5.0}},
    });
    let mut admission = world.admission();
    let (_, command) =
        service::update(&message(&update), &world.state, &mut admission).expect("the update is accepted");
    world.apply(command);
    let served = |world: &World| {
        let served = table(&world.state).listeners.remove(0);
        let weights: Vec<u32> = served.shares.iter().map(|share| share.weight).collect();
        (weights, served.rules)
    };
    assert_eq!(served(&world), (vec![1], Vec::new()), "nobody knows yet who has the traffic");

    let service = world.state.service(&key).expect("the service exists").clone();
    let [next, before] = [0, 1].map(|at| service.deployments[at].id);
    let steps = vec![
        RolloutStep::Assign { deployment: next, groups: Vec::new(), before: Some(before) },
        RolloutStep::Enter(Stage::TestTrafficShift),
        RolloutStep::Shift(50),
    ];
    let advance = AdvanceService {
        key: key.clone(),
        generation: service.generation,
        rollouts: Vec::new(),
        ended: Vec::new(),
        steady: false,
        retire: false,
        events: Vec::new(),
        desired_count: None,
        steps,
    };
    world.apply(Command::AdvanceService(advance.clone()));
    let (weights, rules) = served(&world);
    assert_eq!(weights, [950, 50]);
    let test = &rules[0].conditions[0];
    assert_eq!((test.name.as_str(), test.patterns.as_slice()), ("x-try", &["yes".to_owned()][..]));
    assert_eq!(table(&world.state).target_groups.len(), 2);

    world.apply(Command::AdvanceService(AdvanceService {
        ended: vec![before],
        steps: Vec::new(),
        ..advance
    }));
    assert_eq!(served(&world), (vec![1], Vec::new()), "there is nobody else");
}
