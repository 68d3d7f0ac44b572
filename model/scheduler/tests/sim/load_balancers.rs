//! Load balancer and certificate commands for the recorded Raft logs that compatibility tests replay. They cover every
//! stored field.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use berth_proto::{acm::v1 as acm_wire, elb::v2 as pb};
use berth_state::command::Command;
use berth_state::fixture::START;
use berth_state::state::State;
use berth_types::acm::{self, Certificate};
use berth_types::core::wire::Wire;
use berth_types::elbv2::address::Holder;
use berth_types::elbv2::{self, Listener, LoadBalancer, Rule, Settings, Target, TargetGroup};

const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 9);

fn some(text: &str) -> Option<String> {
    Some(text.to_owned())
}

fn pairs(name: &str, value: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(name.to_owned(), value.to_owned())])
}

fn settings(attribute: &str, value: &str) -> Settings {
    Settings { attributes: pairs(attribute, value), tags: pairs("team", "a") }
}

fn forward(group: &str) -> pb::Action {
    pb::Action { r#type: some("forward"), target_group_arn: some(group), ..pb::Action::default() }
}

fn check() -> pb::Action {
    let claim = pb::JwtClaim {
        name: some("scope"),
        format: some("space-separated-values"),
        values: vec!["read".into()],
    };
    let check = pb::JwtValidationConfig {
        jwks_endpoint: some("https://issuer.example/keys"),
        issuer: some("https://issuer.example"),
        additional_claims: vec![claim],
    };
    pb::Action { r#type: some("jwt-validation"), jwt_validation_config: Some(check), ..pb::Action::default() }
}

fn group() -> TargetGroup {
    let spec = pb::TargetGroup {
        protocol: some("HTTP"),
        port: Some(80),
        target_type: some("ip"),
        ..pb::TargetGroup::default()
    };
    TargetGroup {
        name: "web".into(),
        id: 1,
        spec: Wire::new(spec),
        settings: settings("stickiness.enabled", "true"),
        targets: vec![Target { id: "10.0.0.1".into(), port: 80, zone: "a".into() }],
        generation: 0,
    }
}

fn certificate() -> Certificate {
    let spec = acm_wire::CertificateDetail { domain_name: some("shop.example"), ..Default::default() };
    Certificate {
        id: "shop".into(),
        spec: Wire::new(spec),
        body_pem: "body".into(),
        chain_pem: "chain".into(),
        sealed_key: vec![1, 2, 3],
        created_at: START,
        imported_at: START,
        tags: pairs("team", "a"),
        generation: 1,
        request: Some(acm::Request {
            names: vec!["shop.example".into()],
            method: "DNS".into(),
            token: "once".into(),
            proofs: pairs("question", "answer"),
            sealed_account: vec![4, 5, 6],
            failure: None,
            ..acm::Request::default()
        }),
    }
}

fn listener(group: &str, certificate: &str) -> Listener {
    let condition = pb::RuleCondition {
        field: some("path-pattern"),
        values: vec!["/api/*".into()],
        ..pb::RuleCondition::default()
    };
    let actions = vec![check(), forward(group)];
    let rule = pb::Rule { conditions: vec![condition], actions, ..pb::Rule::default() };
    let spec = pb::Listener {
        protocol: some("HTTPS"),
        port: Some(443),
        default_actions: vec![forward(group)],
        ..pb::Listener::default()
    };
    let rule = Rule { id: 3, spec: Wire::new(rule), settings: settings("", ""), ..Rule::default() };
    Listener {
        id: 2,
        port: 443,
        spec: Wire::new(spec),
        rules: BTreeMap::from([(10, rule)]),
        sealed_secret: Vec::new(),
        certificates: vec![certificate.to_owned()],
        settings: settings("routing.http.response.server.enabled", "false"),
    }
}

/// Returns every kind of load balancer and certificate command, in an order in which all of them apply.
pub(crate) fn commands() -> Vec<Command> {
    let state = State::default();
    let (group, certificate) = (group(), certificate());
    let (group_arn, certificate_arn) = (group.arn(state.scope()), acm::arn(&certificate.id, state.scope()));
    let balancer = LoadBalancer {
        address_v6: None,
        capacity_units: None,
        classic: None,
        name: "web".into(),
        id: 4,
        created_at: START,
        spec: Wire::new(pb::LoadBalancer { r#type: some("application"), ..pb::LoadBalancer::default() }),
        listeners: vec![listener(&group_arn, &certificate_arn)],
        generation: 1,
        settings: settings("idle_timeout.timeout_seconds", "30"),
        address: Some(ADDRESS),
    };
    let spare = |name: &str| TargetGroup { name: name.to_owned(), id: 5, ..group.clone() };
    let changed = TargetGroup { generation: 1, ..group.clone() };
    let gone = LoadBalancer { name: "gone".into(), listeners: Vec::new(), address: None, ..balancer.clone() };
    let holder = Holder { proxy: "proxy".into(), host: "host".into() };
    let spare_certificate = Certificate { id: "gone".into(), ..certificate.clone() };
    vec![
        Command::Acm(acm::Command::Put(Box::new(certificate))),
        Command::Acm(acm::Command::Put(Box::new(spare_certificate))),
        Command::Acm(acm::Command::Delete("gone".into())),
        Command::Elb(elbv2::Command::CreateGroup(Box::new(group.clone()))),
        Command::Elb(elbv2::Command::CreateGroup(Box::new(spare("gone")))),
        Command::Elb(elbv2::Command::DeleteGroup("gone".into())),
        Command::Elb(elbv2::Command::PutGroup(Box::new(changed))),
        Command::Elb(elbv2::Command::PutBalancer(Box::new(balancer))),
        Command::Elb(elbv2::Command::PutBalancer(Box::new(gone))),
        Command::Elb(elbv2::Command::DeleteBalancer("gone".into())),
        Command::Elb(elbv2::Command::HoldAddresses(vec![(ADDRESS, holder)])),
    ]
}
