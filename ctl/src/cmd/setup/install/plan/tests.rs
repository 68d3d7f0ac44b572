//! Tests of the plans for first, repeated and interrupted installations.

use base64::Engine as _;
use serde_json::{Value, json};

use super::super::address::Place;
use super::super::host::{Facts, blank};
use super::{Plan, Situation, Step, check, daemon_json, tools};

pub(in crate::cmd::setup::install) fn blanks(count: usize) -> Vec<Facts> {
    (1..=count)
        .map(|number| blank(&format!("h{number}"), &[format!("10.0.0.{number}/24").as_str()]))
        .collect()
}

fn install(facts: &mut Facts, controller_flags: &str) {
    facts.installation = "ours".to_owned();
    facts.agent_flags = "--controllers 10.0.0.1:7400".to_owned().into();
    facts.controller_flags = controller_flags.to_owned().into();
    facts.controller_data = true;
}

pub(in crate::cmd::setup::install) fn situation(hosts: &[Facts]) -> Situation<'_> {
    let place = |facts: &Facts| Place { address: facts.addresses()[0].1.addr(), behind_nat: false };
    Situation {
        hosts: hosts.iter().collect(),
        places: hosts.iter().map(place).collect(),
        zones: vec![None; hosts.len()],
        domain: None,
        bootstrapped: false,
        members: None,
        absent: Vec::new(),
    }
}

fn steps(plan: &Plan) -> Vec<Option<Step>> {
    plan.hosts.iter().map(|host| host.controller.as_ref().map(|controller| controller.step)).collect()
}

fn flags(plan: &Plan, index: usize) -> String {
    plan.hosts[index].controller.as_ref().unwrap().flags.to_string()
}

#[test]
fn two_hosts_get_one_controller_and_more_get_three_in_different_zones() {
    assert_eq!(steps(&situation(&blanks(2)).plan().unwrap()), [Some(Step::Bootstrap), None]);
    let hosts = blanks(4);
    let zones = ["a", "a", "b", "c"].map(|zone| Some(zone.to_owned())).to_vec();
    let plan = Situation { zones, ..situation(&hosts) }.plan().unwrap();
    assert_eq!(steps(&plan), [Some(Step::Bootstrap), None, Some(Step::Join), Some(Step::Join)]);
    assert_eq!(flags(&plan, 2), "--advertise 10.0.0.3:7400 --join 10.0.0.1:7400,10.0.0.4:7400");
    assert!(plan.hosts.iter().all(|host| host.tools.is_empty() && host.openings.is_empty()));
}

#[test]
fn added_controllers_take_over_the_shared_settings() {
    let mut hosts = blanks(3);
    install(&mut hosts[0], "--advertise 10.0.0.1:7400 --bootstrap --traffic-domain example.com --log debug");
    let members = Some(vec!["10.0.0.1:7400".to_owned()]);
    let plan = Situation { members, ..situation(&hosts) }.plan().unwrap();
    assert_eq!(steps(&plan), [Some(Step::Keep), Some(Step::Join), Some(Step::Join)]);
    assert!(!flags(&plan, 0).contains("--bootstrap"));
    assert!(flags(&plan, 1).contains("--traffic-domain example.com") && !flags(&plan, 1).contains("--log"));
}

#[test]
fn an_interrupted_bootstrap_continues_on_the_same_host() {
    let mut hosts = blanks(2);
    hosts[1].controller_flags = "--advertise 10.0.0.2:7400 --bootstrap".to_owned().into();
    assert_eq!(steps(&situation(&hosts).plan().unwrap()), [None, Some(Step::Bootstrap)]);
    let absent = vec![Place { address: [10, 0, 0, 9].into(), behind_nat: false }];
    assert!(Situation { absent, ..situation(&hosts) }.plan().is_err());
}

#[test]
fn a_wiped_first_host_joins_and_does_not_bootstrap() {
    let mut hosts = blanks(3);
    install(&mut hosts[1], "--advertise 10.0.0.2:7400");
    install(&mut hosts[2], "--advertise 10.0.0.3:7400");
    assert_eq!(
        steps(&situation(&hosts).plan().unwrap()),
        [Some(Step::Join), Some(Step::Keep), Some(Step::Keep)]
    );
}

#[test]
fn controllers_that_have_all_moved_get_each_others_addresses() {
    let mut hosts = blanks(3);
    install(&mut hosts[0], "--advertise 10.0.0.1:7400");
    install(&mut hosts[1], "--advertise 10.0.0.2:7400 --join 10.0.0.11:7400,10.0.0.13:7400");
    install(&mut hosts[2], "--advertise 10.0.0.3:7400 --join 10.0.0.11:7400,10.0.0.12:7400");
    let plan = situation(&hosts).plan().unwrap();
    assert_eq!(steps(&plan), [Some(Step::Reunite); 3]);
    assert_eq!(flags(&plan, 0), "--advertise 10.0.0.1:7400 --join 10.0.0.2:7400,10.0.0.3:7400");

    let members = Some(plan.controllers.clone());
    let responding = Situation { members, ..situation(&hosts) }.plan().unwrap();
    assert_eq!(steps(&responding), [Some(Step::Keep); 3]);

    (0..3).for_each(|index| install(&mut hosts[index], &flags(&plan, index)));
    assert_eq!(steps(&situation(&hosts).plan().unwrap()), [Some(Step::Keep); 3]);
}

#[test]
fn an_installation_that_lost_all_its_data_is_not_created_again() {
    let hosts = blanks(1);
    let failure = Situation { bootstrapped: true, ..situation(&hosts) }.plan().unwrap_err();
    assert!(failure.hint.unwrap().contains("restore a backup"));
}

#[test]
fn a_host_behind_nat_gets_no_controller_and_turns_encryption_on() {
    let hosts = blanks(3);
    let mut situation = situation(&hosts);
    situation.places[0].behind_nat = true;
    let plan = situation.plan().unwrap();
    assert_eq!(steps(&plan), [None, Some(Step::Bootstrap), None]);
    assert!(flags(&plan, 1).contains("--task-network-encryption"));
    assert_eq!(plan.hosts[2].tools, ["wireguard-tools", "wireguard-go"]);
}

#[test]
fn missing_tools_have_the_names_of_the_distribution_and_docker_is_never_installed_twice() {
    for (distribution, programs, engine, expected) in [
        ("Debian", "apt-get nft", "", "docker.io iproute2 iptables tar"),
        ("Debian", "apt-get ip iptables nft tar", "service", "docker-cli"),
        ("Debian", "apt-get docker ip iptables nft tar", "unmanaged", ""),
        ("Rocky Linux 9.6", "dnf nft", "", "docker-ce iproute iptables-nft tar"),
        ("Amazon Linux 2023", "dnf ip iptables tar", "", "docker nftables"),
    ] {
        let programs = programs.split(' ').map(str::to_owned).collect();
        let facts =
            Facts { distribution: distribution.into(), programs, engine: engine.into(), ..blank("a", &[]) };
        assert_eq!(tools(&facts, false).unwrap().join(" "), expected);
    }
    for engine in ["podman", "snap"] {
        let facts = Facts { engine: engine.to_owned(), ..blank("a", &[]) };
        assert!(check(&[&facts]).unwrap_err().message.contains(engine));
    }
}

#[test]
fn ports_open_only_to_peers_and_the_operator() {
    let mut hosts = blanks(2);
    for host in &mut hosts {
        host.firewall = "ufw".to_owned();
    }
    let plan = situation(&hosts).plan().unwrap();
    assert_eq!(plan.hosts[1].openings, ["10.0.0.1,4789/udp", "10.0.0.1,7412/udp", "10.0.0.1,7413/tcp"]);
    assert_eq!(plan.hosts[0].openings.len(), 5);
    assert_eq!(plan.hosts[0].openings[4], "192.0.2.9,7400/tcp");
}

#[test]
fn live_restore_keeps_the_other_settings_of_docker() {
    let with = |text: &str| {
        daemon_json(&Facts {
            daemon_json: base64::engine::general_purpose::STANDARD.encode(text),
            ..Facts::default()
        })
    };
    let settings: Value = serde_json::from_str(&with(r#"{"mtu": 1400}"#).unwrap().unwrap()).unwrap();
    assert_eq!(settings, json!({"mtu": 1400, "live-restore": true}));
    assert!(with("").unwrap().is_some() && with("{").is_err());
}

#[test]
fn every_unfit_host_is_named_before_anything_changes() {
    let mut hosts = blanks(3);
    hosts[0].systemd = false;
    hosts[1].architecture = "riscv64".to_owned();
    hosts[2].name = "h1".to_owned();
    assert_eq!(check(&hosts.iter().collect::<Vec<_>>()).unwrap_err().message.lines().count(), 3);
}

#[test]
fn a_missing_kernel_module_is_named_with_its_package() {
    let mut facts = blanks(1).remove(0);
    facts.programs = vec!["dnf".to_owned()];
    facts.missing_modules = vec!["xt_addrtype".to_owned()];
    let failure = tools(&facts, false).unwrap_err();
    assert_eq!(failure.message, "h1 lacks these kernel modules: xt_addrtype");
    assert!(format!("{failure:?}").contains("dnf install kernel-modules-extra-$(uname -r)"));
    install(&mut facts, "");
    assert!(tools(&facts, false).is_ok());
}
