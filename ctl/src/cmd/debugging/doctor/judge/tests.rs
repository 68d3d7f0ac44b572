//! Plants one fault at a time in the facts of a healthy host.

use std::net::Ipv4Addr;

use berth_process::start_failure::Server;
use serde_json::json;

use super::*;
use crate::cmd::debugging::doctor::facts::{Controller, Link, Probes, Route};
use crate::cmd::debugging::doctor::probe::Reach;
use crate::cmd::debugging::doctor::rules::Rules;
use crate::cmd::debugging::doctor::settings::Settings;

/// A change to the facts, the check that must name it, its status, and a part of the advice.
type Case = (fn(&mut Facts), &'static str, Status, &'static str);

const OWN: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

fn link(name: &str, address: &str, prefix: u8) -> Link {
    let addresses = json!([{"local": address, "prefixlen": prefix}]);
    serde_json::from_value(json!({"ifname": name, "mtu": 1500, "addr_info": addresses})).unwrap()
}

fn route(dst: &str, protocol: &str) -> Route {
    Route {
        dst: dst.into(),
        dev: "eth0".into(),
        prefsrc: Some(OWN),
        protocol: protocol.into(),
        kind: String::new(),
    }
}

fn info(version: &str, live_restore: bool) -> Ran {
    Ran::Printed(json!({"ServerVersion": version, "LiveRestoreEnabled": live_restore}).to_string())
}

fn add_rules(facts: &mut Facts, rules: &str) {
    facts.rules.filter.as_mut().unwrap().push_str(rules);
}

fn healthy() -> Facts {
    let controller = |endpoint: &str, is_local| Controller {
        endpoint: endpoint.to_owned(),
        is_local,
        route: Some(route("", "")),
        reach: Reach::Reached,
        offset_ms: Some(0),
        round_trip_ms: Some(300),
    };
    Facts {
        settings: Settings {
            runs_tasks: true,
            runs_controller: true,
            address: Some(OWN),
            agent_ops: "127.0.0.1:7411".parse().ok(),
            ..Settings::default()
        },
        links: Some(vec![link("eth0", "10.0.0.1", 24), link("berth-vx", "10.80.0.0", 32)]),
        routes: vec![route("default", ""), route("0.0.0.0/1", ""), route("10.80.1.0/24", "190")],
        controllers: vec![controller("10.0.0.1:7400", true), controller("10.0.0.2:7400", false)],
        peers: vec![(Ipv4Addr::new(10, 0, 0, 2), Some(route("", "")))],
        agent: Some(Ok(())),
        start_failures: Vec::new(),
        probes: Probes::default(),
        rules: Rules {
            filter: Some("-A FORWARD -j DOCKER-USER\n".into()),
            nat: Some("-A PREROUTING -j DOCKER\n".into()),
            nftables: None,
        },
        docker: info("28.5.2", true),
        docker_settings: Value::Null,
        time_service: Some("CanNTP=yes\nNTPSynchronized=yes\n".into()),
        // Little in percent, but plenty in bytes.
        disks: vec![Disk {
            path: "/var/lib".into(),
            free_bytes: 5 << 30,
            total_bytes: 500 << 30,
            lacks_inodes: false,
        }],
    }
}

fn assert_named(cases: &[Case]) {
    for (plant, name, status, advice) in cases {
        let mut facts = healthy();
        plant(&mut facts);
        let found: Vec<Check> =
            judge(&facts).into_iter().filter(|check| check.status != Status::Ok).collect();
        let [check] = &found[..] else { panic!("{advice}: {found:#?}") };
        assert_eq!((check.name.as_str(), check.status), (*name, *status), "{check:#?}");
        assert!(!check.cure.is_empty() && check.advice().contains(advice), "{advice}: {check:#?}");
    }
}

#[test]
fn a_healthy_host_passes_every_check() {
    let checks = judge(&healthy());
    assert!(checks.iter().all(|check| check.status == Status::Ok), "{checks:#?}");
    assert_eq!(
        checks.iter().map(|check| check.name.as_str()).collect::<Vec<_>>(),
        ["address", "peers", "firewall", "docker", "docker-rules", "live-restore", "ranges", "clock", "disk"]
    );
}

#[test]
fn the_cause_of_a_failed_start_replaces_the_advice_to_restart() {
    fn fail(facts: &mut Facts, server: Server) {
        facts.start_failures.push(Failure { server, cause: "no key".to_owned() });
    }
    assert_named(&[
        (
            |facts| {
                facts.agent = None;
                fail(facts, Server::Agent);
            },
            "start",
            Status::Failed,
            "berth-agent cannot start: no key",
        ),
        (
            |facts| {
                facts.controllers[0].reach = Reach::Refused;
                fail(facts, Server::Controller);
            },
            "start",
            Status::Failed,
            "berth-controller cannot start: no key",
        ),
    ]);
}

#[test]
fn names_faults_of_the_address_and_the_peers() {
    assert_named(&[
        (
            |it| it.settings.address = Some(Ipv4Addr::LOCALHOST),
            "address",
            Status::Failed,
            r"\1--address 10.0.0.1 /",
        ),
        (
            |it| it.settings.address = Some(Ipv4Addr::new(10, 0, 0, 9)),
            "address",
            Status::Failed,
            "no interface",
        ),
        (
            |it| it.settings.address = Some(Ipv4Addr::new(192, 0, 2, 1)),
            "address",
            Status::Warning,
            "forwards",
        ),
        (|it| (it.settings.address, it.peers[0].1) = (None, None), "address", Status::Failed, "no address"),
        (|it| it.peers[0].0 = Ipv4Addr::new(192, 0, 2, 1), "address", Status::Warning, "--behind-nat"),
        (|it| it.controllers[1].reach = Reach::OnlyUpTo(1400), "peers", Status::Failed, "dev eth0 mtu 1400"),
        (|it| it.controllers[0].reach = Reach::Refused, "peers", Status::Failed, "restart berth-controller"),
        (|it| it.probes.fault = Some("The task network to b fails".into()), "peers", Status::Failed, "to b"),
        (|it| it.agent = Some(Err("looking for a controller".into())), "agent", Status::Failed, "looking"),
        (|it| it.agent = None, "agent", Status::Failed, "restart berth-agent"),
    ]);
}

#[test]
fn words_the_cure_for_the_firewall_in_use() {
    fn nftables(facts: &mut Facts, table: &str) {
        let chain =
            json!({"family": "inet", "table": table, "name": "in", "hook": "input", "policy": "drop"});
        facts.rules.nftables = Some(json!({"nftables": [{"chain": chain}]}));
    }
    assert_named(&[
        (
            |it| add_rules(it, "-P INPUT DROP\n"),
            "firewall",
            Status::Failed,
            "-s 10.0.0.0/24 -p tcp --dport 7400",
        ),
        (
            |it| add_rules(it, "-P INPUT DROP\n-N ufw-user-input\n"),
            "firewall",
            Status::Failed,
            "ufw prepend allow from 10.0.0.0/24 to any port 4789 proto udp",
        ),
        (|it| nftables(it, "firewalld"), "firewall", Status::Failed, "firewall-cmd --permanent"),
        (
            |it| nftables(it, "own"),
            "firewall",
            Status::Failed,
            "inet own in ip saddr 10.0.0.0/24 udp dport 4789",
        ),
    ]);
}

#[test]
fn names_what_else_uses_the_task_range() {
    fn tailscale(facts: &mut Facts) {
        facts.routes = vec![route("100.64.1.0/24", "190")];
        add_rules(facts, "-A INPUT -j ts-input\n-A ts-input -s 100.64.0.0/10 ! -i tailscale0 -j DROP\n");
    }
    fn docker_network(facts: &mut Facts) {
        facts.links.as_mut().unwrap().push(link("br-0123456789ab", "10.81.0.1", 24));
    }
    assert_named(&[
        (tailscale, "ranges", Status::Failed, "iptables -I ts-input -i berth+ -s 100.64.0.0/10 -j RETURN"),
        (docker_network, "ranges", Status::Failed, "docker network rm 0123456789ab"),
        (|it| it.routes.push(route("10.90.0.0/16", "static")), "ranges", Status::Failed, "--task-network"),
        (|it| it.routes.push(route("10.0.0.0/8", "dhcp")), "ranges", Status::Warning, "10.0.0.0/8"),
    ]);
}

#[test]
fn names_faults_of_docker_the_clock_and_the_disk() {
    let down = |it: &mut Facts| it.docker = Ran::Printed(json!({"ServerErrors": ["no socket"]}).to_string());
    assert_named(&[
        (|it| it.docker = Ran::Missing, "docker", Status::Failed, "install -y docker.io"),
        (down, "docker", Status::Failed, "no socket"),
        (|it| it.docker = info("20.10.24", true), "docker", Status::Warning, "23 or later"),
        (|it| it.docker = info("20.10.24", true), "docker", Status::Warning, "deletes the volumes"),
        (|it| it.docker = info("28.5.2", false), "live-restore", Status::Warning, "reload docker"),
        (|it| it.rules.nat = Some(String::new()), "docker-rules", Status::Failed, "restart docker"),
        (|it| it.controllers[1].offset_ms = Some(-90_000), "clock", Status::Failed, "behind"),
        (|it| it.controllers[1].round_trip_ms = Some(700), "peers", Status::Warning, "takes 700 ms"),
        (|it| it.controllers[1].offset_ms = Some(9_000), "clock", Status::Warning, "ahead of"),
        (
            |it| it.time_service = Some("CanNTP=no\nNTPSynchronized=no".into()),
            "clock",
            Status::Warning,
            "timesyncd",
        ),
        (|it| it.disks[0].free_bytes = 1 << 20, "disk", Status::Failed, "1 MiB free"),
        (|it| it.disks[0].free_bytes = 1 << 30, "disk", Status::Warning, "1024 MiB free"),
        (|it| it.disks[0].lacks_inodes = true, "disk", Status::Failed, "inodes"),
    ]);
}
