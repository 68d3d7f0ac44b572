//! Tests of the choice of hosts for the ingress program, and of its settings.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_planners::ingress as plan;
use berth_proto::admin::v1 as pb;
use berth_proto::ecs::v1::ContainerInstance;
use berth_state::command::Command;
use berth_state::fixture::{self, Machine};
use berth_state::ingress::view;
use berth_types::core::id::InstanceId;
use berth_types::core::wire::Wire;
use berth_types::ecs::command::SetInstanceStatus;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ingress::*;

use crate::ingress as validate;
use crate::tests::world::verdict;

/// Returns hosts named 1, 2 and so on, with a program that has a token.
fn with_hosts(count: u128) -> Machine {
    let mut machine = Machine::new();
    machine.must_apply(Command::RaiseLevel(berth_state::level::SUPPORTED));
    for number in 1..=count {
        let mut host = fixture::instance(number, "a", 1_000, 1_000);
        host.spec =
            Wire::new(ContainerInstance { ec2_instance_id: Some(number.to_string()), ..Default::default() });
        host.attributes.put(PUBLIC_ADDRESSES, Some(&format!("203.0.113.{number}")));
        machine.register(host);
    }
    assert_eq!(
        update(
            &mut machine,
            &pb::UpdateIngressRequest { token: Some("secret".into()), ..program("hetzner", &[]) }
        ),
        "ok"
    );
    machine
}

fn program(name: &str, addresses: &[&str]) -> pb::UpdateIngressRequest {
    let local_addresses = addresses.iter().map(ToString::to_string).collect();
    let program = pb::IngressProgram { name: name.into(), local_addresses, ..Default::default() };
    pb::UpdateIngressRequest { program: Some(program), ..Default::default() }
}

fn update(machine: &mut Machine, request: &pb::UpdateIngressRequest) -> String {
    let accepted = validate::update(request, &|token| token.bytes().rev().collect(), &machine.state);
    verdict(accepted.map(|((), command)| machine.must_apply(command)))
}

/// Plans with the proxies of these hosts, and with agents that have been silent for some seconds. Returns the choice.
fn choose(machine: &mut Machine, proxies: &str, silent: &[(u128, u64)]) -> String {
    let silent = BTreeMap::from_iter(
        silent.iter().map(|(id, time)| (InstanceId::new(*id), Duration::from_secs(*time))),
    );
    for command in plan::plan(&machine.state, &proxies.chars().map(String::from).collect(), &silent).commands
    {
        machine.must_apply(command);
    }
    machine
        .state
        .ingress()
        .chosen
        .iter()
        .filter_map(|id| machine.state.instance(*id))
        .map(|host| host.host_name())
        .collect()
}

#[test]
fn the_choice_follows_the_ready_hosts_and_the_first_keeps_its_place() {
    let machine = &mut with_hosts(3);
    assert_eq!(choose(machine, "12", &[]), "12");
    assert_eq!(choose(machine, "23", &[(1, 5)]), "123");
    assert_eq!(choose(machine, "123", &[(1, 6)]), "123", "only the agent restarts");
    assert_eq!(choose(machine, "23", &[(1, 6)]), "23");
    assert_eq!(choose(machine, "123", &[]), "231");
    assert_eq!(choose(machine, "", &[(1, 9), (2, 9), (3, 9)]), "231", "the choice is never empty");
    let drain = SetInstanceStatus::new(vec![InstanceId::new(2)], InstanceStatus::Draining);
    machine.must_apply(Command::SetInstanceStatus(drain));
    assert_eq!(choose(machine, "123", &[]), "31");
    assert_eq!(choose(&mut with_hosts(9), "123456789", &[]), "12345678");
}

#[test]
fn the_status_is_that_of_the_run_for_the_current_choice() {
    let machine = &mut with_hosts(2);
    let status = |machine: &Machine| validate::describe(&machine.state, false).status;
    choose(machine, "1", &[]);
    let late = view::command(&machine.state, Action::RecordSuccess);
    choose(machine, "12", &[]);
    assert!(machine.apply(late).is_err());
    assert_eq!(status(machine), "PENDING");
    for (action, expected) in
        [(Action::RecordFailure("expired".into()), "FAILED"), (Action::RecordSuccess, "PUBLISHED")]
    {
        machine.must_apply(view::command(&machine.state, action));
        assert_eq!(status(machine), expected);
    }
    assert_eq!(validate::describe(&machine.state, true).status, "PAUSED");
}

#[test]
fn a_token_stays_only_with_its_program() {
    let machine = &mut with_hosts(1);
    for (name, token) in [("hetzner", "terces"), ("cloudflare", "")] {
        assert_eq!(update(machine, &program(name, &[])), "ok");
        assert_eq!(machine.state.ingress().settings.sealed_token, token.as_bytes());
    }
}

#[test]
fn harmful_settings_are_rejected() {
    let trust = |range: &str| {
        let trusted = Some(pb::TrustedProxies { forwarded_from: vec![range.into()], ..Default::default() });
        pb::UpdateIngressRequest { trusted, ..Default::default() }
    };
    let rows = [
        (program("../../bin/sh", &[]), "not a path"),
        (program("hetzner", &["203.0.113.1"]), "not a host's own"),
        (trust("::/0"), "every client"),
        (trust("10.0.0.0/33"), "not an address"),
    ];
    for (request, error) in rows {
        let result = update(&mut with_hosts(1), &request);
        assert!(result.contains(error), "{result}");
    }
}
