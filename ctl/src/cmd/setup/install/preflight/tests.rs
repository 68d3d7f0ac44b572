//! Tests of what the preflight checks say about the first host of a plan.

use super::super::plan::tests::{blanks, situation};
use super::*;

fn verdict(hosts: &[Facts], survey: &Survey) -> Result<String, String> {
    let plan = situation(hosts).plan().unwrap();
    let planned: Vec<_> = hosts.iter().zip(&plan.hosts).collect();
    judge(survey, 0, &planned).map(|warnings| warnings.join("\n")).map_err(|failure| failure.message)
}

fn with_rules(rules: &str) -> Survey {
    Survey { iptables: base64::engine::general_purpose::STANDARD.encode(rules), ..Survey::default() }
}

#[test]
fn plain_iptables_rules_stop_the_plan_until_the_ports_in_use_are_open() {
    let mut hosts = blanks(3);
    hosts[0].connection = "192.0.2.9 50000 10.0.0.1 22".to_owned();
    let after = |cure: &[String], is_direct| {
        let rules = format!("{}\n-A INPUT -j REJECT\n", cure.join("\n").replace("iptables -I", "-A"));
        verdict(&hosts, &Survey { is_direct, ..with_rules(&rules) })
    };
    let cure = [
        "10.0.0.0/24 -p tcp --dport 7400",
        "10.0.0.0/24 -p udp --dport 4789",
        "192.0.2.9/32 -p tcp --dport 7400",
    ]
    .map(|rule| format!("iptables -I INPUT -s {rule} -j ACCEPT"));
    assert_eq!(after(&[], false).unwrap_err().lines().skip(1).collect::<Vec<_>>(), cure);
    assert!(after(&cure[..2], true).unwrap_err().ends_with(&cure[2]));
    assert!(after(&cure[..2], false).unwrap().ends_with(&cure[2]), "a jump host gives only a warning");
    assert_eq!(after(&cure, true).unwrap(), "");
}

#[test]
fn ufw_is_left_to_the_plan_unless_the_operators_address_is_unknown() {
    let (mut hosts, survey) = (blanks(2), with_rules("-P INPUT DROP\n-N ufw-user-input\n"));
    hosts[0].firewall = "ufw".to_owned();
    assert_eq!(verdict(&hosts, &survey).unwrap(), "");
    hosts[0].operator = None;
    assert!(verdict(&hosts, &survey).unwrap().contains("IPv4 address in ufw"));
}

#[test]
fn small_busy_and_distant_hosts_get_a_warning() {
    let good = || Survey {
        memory_mib: Some(950),
        available_memory_mib: Some(600),
        round_trip_ms: Some(300),
        ..Survey::default()
    };
    assert_eq!(verdict(&blanks(3), &good()).unwrap(), "");
    for (survey, expected) in [
        (Survey { memory_mib: Some(460), ..good() }, "only 460 MiB"),
        (Survey { available_memory_mib: Some(90), ..good() }, "only 90 MiB"),
        (Survey { lock_holder: "apt-get".to_owned(), ..good() }, "apt-get is updating"),
        (Survey { round_trip_ms: Some(600), ..good() }, "takes 600 ms"),
    ] {
        assert!(verdict(&blanks(3), &survey).unwrap().contains(expected), "{expected}");
    }
}

#[test]
fn the_script_measures_the_memory_and_the_round_trip() {
    let peer = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let words =
        ["-c", include_str!("../host.sh"), "berth", "survey", &peer.local_addr().unwrap().to_string()];
    let printed = std::process::Command::new("sh").args(words).output().unwrap().stdout;
    let survey: Survey = serde_json::from_slice(&printed).unwrap();
    assert!(survey.available_memory_mib.unwrap() < survey.memory_mib.unwrap());
    assert!(survey.round_trip_ms.is_some());
}
