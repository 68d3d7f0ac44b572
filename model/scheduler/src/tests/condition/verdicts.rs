//! Tests of the verdicts on hosts that fail in part, from the agents' checks to the chat.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_planners::ecs::verdict;
use berth_proto::agent::v1::PeerCheck;
use berth_state::command::Command;
use berth_state::level::SUPPORTED;
use berth_types::core::id::InstanceId;
use berth_types::ec2::network::{Block, InstanceNetwork};
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::instance_health::{FailedCheck, Fault, FaultKind, Withdrawal};
use proptest::prelude::*;

use super::site::{HOUR, MINUTE, Site};

/// The port number with which an agent reports the path of tasks.
const PATH: u32 = 0;

fn block(host: u128) -> Block {
    Block::containing([10, 80, host as u8, 0].into(), 24)
}

/// Returns the site, the database's host and the two others.
pub(super) fn networked() -> (Site, u128, u128, u128) {
    let mut site = Site::new();
    site.add_task_network();
    let database = site.database_host();
    (site, database, database % 3 + 1, (database + 1) % 3 + 1)
}

impl Site {
    pub(super) fn add_task_network(&mut self) {
        for number in 1..=3 {
            let host = Arc::make_mut(self.state.instances.get_mut(&InstanceId::new(number)).unwrap());
            let address = [10, 0, 0, number as u8].into();
            host.network = Some(InstanceNetwork { address, block: block(number), public_key: None });
        }
    }

    pub(super) fn host_number(&self, number: u128) -> &ContainerInstance {
        self.state.instance(InstanceId::new(number)).unwrap()
    }

    /// An empty `failure` passes.
    fn probe(&mut self, from: u128, to: u128, port: u32, failure: &str, has_passed: bool) {
        let (block, failure) = (block(to).to_string(), failure.to_owned());
        let check = PeerCheck { is_peer_alive: failure != "silent", block, port, failure, has_passed };
        let failed =
            FailedCheck::after(&self.host_number(from).health.failed_checks, &[check], true, self.now);
        self.commit(Command::SetFailedChecks(InstanceId::new(from), failed));
    }

    pub(super) fn path(&mut self, one: u128, other: u128, failure: &str, has_passed: bool) {
        self.probe(one, other, PATH, failure, has_passed);
        self.probe(other, one, PATH, failure, has_passed);
    }

    fn disk(&mut self, host: u128, hangs: bool) {
        let faults = Vec::from_iter(hangs.then(|| Fault::new(FaultKind::Writes, "the disk hangs")));
        self.commit(Command::SetInstanceFaults(InstanceId::new(host), faults));
    }

    /// Lets seconds pass, and returns the hosts that were withdrawn in any of them.
    pub(super) fn withdrawn_within(&mut self, seconds: u32) -> Vec<u128> {
        let mut withdrawn = std::collections::BTreeSet::new();
        for _ in 0..seconds {
            let plan = verdict::plan(&self.state, &BTreeMap::new(), SUPPORTED, self.now);
            plan.commands.into_iter().for_each(|command| self.commit(command));
            withdrawn.extend((1..=3).filter(|host| self.host_number(*host).is_withdrawn()));
            self.run(Duration::from_secs(1));
        }
        Vec::from_iter(withdrawn)
    }
}

#[test]
fn a_broken_path_costs_the_host_without_the_volume_and_is_named() {
    for side in 0..2 {
        let (mut site, database, second, third) = networked();
        let other = [second, third][side];
        site.path(database, other, "blocked", true);
        assert_eq!(site.withdrawn_within(4), [other]);
        // Agents that restart have forgotten that the check has passed.
        site.path(database, other, "blocked", false);
        assert_eq!(site.withdrawn_within(40), [other]);
        assert!(site.host_number(other).are_tasks_withdrawn() && !site.listed().healthy);
        assert!(site.chat[0].contains(&format!("between m{other} and m{database}")), "{:?}", site.chat);
        site.path(database, other, "", true);
        site.withdrawn_within(11);
        assert!(site.withdrawn_within(40).is_empty());
        site.expect(&["Failed: host", "Resolved"]);
    }
}

#[test]
fn paths_that_break_and_heal_one_by_one_are_not_blamed_on_their_other_ends() {
    let (mut site, database, second, third) = networked();
    site.path(database, second, "silent", true);
    assert!(site.withdrawn_within(2).is_empty());
    site.path(database, third, "silent", true);
    assert_eq!(site.withdrawn_within(30), [database]);
    site.path(database, second, "", true);
    assert_eq!(site.withdrawn_within(3), [database]);
    site.path(database, third, "", true);
    assert_eq!(site.withdrawn_within(30), [database]);
    assert!(site.withdrawn_within(1).is_empty());
}

#[test]
fn weak_evidence_withdraws_nothing() {
    let (mut site, database, second, third) = networked();
    site.probe(second, third, PATH, "only one end", true);
    site.probe(second, third, 443, "only one witness", true);
    site.path(database, third, "silent", false);
    [second, third].into_iter().for_each(|witness| site.probe(witness, database, 443, "never open", false));
    assert!(site.withdrawn_within(60).is_empty() && site.listed().healthy);
    site.path(database, third, "blocked", false);
    assert!(site.withdrawn_within(60).is_empty());
    site.expect(&["Failed: host"]);
}

#[test]
fn a_closed_public_port_withdraws_only_the_proxy() {
    let (mut site, database, second, third) = networked();
    [second, third].into_iter().for_each(|witness| site.probe(witness, database, 443, "closed", true));
    assert_eq!(site.withdrawn_within(40), [database]);
    assert_eq!(site.host_number(database).health.verdict.withdrawal, Withdrawal::Ingress);
    site.expect(&["Failed: host"]);
}

#[test]
fn two_hosts_that_find_each_others_port_closed_both_stay() {
    let (mut site, database, second, third) = networked();
    site.power(third, false);
    site.probe(database, second, 443, "closed", true);
    assert!(site.withdrawn_within(2).is_empty());
    site.probe(second, database, 443, "closed", true);
    assert!(site.withdrawn_within(30).is_empty());
    assert!(site.host_number(second).health.fault(FaultKind::PublicPort).is_some());
    site.probe(second, database, 443, "", true);
    assert_eq!(site.withdrawn_within(5), [second]);
}

#[test]
fn a_broken_path_does_not_cost_the_only_host_that_clients_reach() {
    for side in 0..2 {
        let (mut site, database, edge, worker) = networked();
        let other = [database, worker][side];
        site.state.ingress.chosen = vec![InstanceId::new(edge)];
        site.path(edge, other, "blocked", true);
        assert_eq!(site.withdrawn_within(30), [other]);
    }
}

#[test]
fn nothing_changes_while_most_hosts_look_ill_and_the_last_host_returns() {
    let (mut site, database, second, third) = networked();
    site.disk(second, true);
    assert_eq!(site.withdrawn_within(1), [second]);
    site.disk(third, true);
    assert_eq!(site.withdrawn_within(20), [second]);
    [database, third].into_iter().for_each(|host| site.power(host, false));
    assert!(site.withdrawn_within(1).is_empty());
}

#[test]
fn a_host_that_returns_with_a_bad_disk_is_not_called_resolved() {
    let (mut site, database, ..) = networked();
    site.power(database, false);
    site.run(5 * MINUTE);
    site.power(database, true);
    site.disk(database, true);
    site.withdrawn_within(40);
    assert!(
        site.chat[1].contains("the disk hangs") && site.chat[1].contains("default/db"),
        "{:?}",
        site.chat
    );
    site.run(HOUR);
    site.expect(&["Failed: host", "Failed: host"]);
}

#[test]
fn a_new_outage_soon_after_the_return_of_a_host_is_not_covered() {
    for serves_seconds in [0, 20, 45] {
        let (mut site, database, ..) = networked();
        site.power(database, false);
        site.run(5 * MINUTE);
        site.power(database, true);
        site.withdrawn_within(serves_seconds);
        site.crashing = "db";
        site.withdrawn_within(120);
        assert!(site.chat.iter().any(|it| it.starts_with("Failed: service default/db")), "{:?}", site.chat);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn verdicts_come_to_rest_and_leave_a_majority(
        steps in prop::collection::vec((1..=3_u128, 0..4, any::<bool>(), 1..15_u32), 1..15),
    ) {
        let (mut site, ..) = networked();
        for (host, part, fails, seconds) in steps {
            let (next, failure) = (host % 3 + 1, if fails { "blocked" } else { "" });
            match part {
                0 => site.disk(host, fails),
                1 => [next, next % 3 + 1].into_iter().for_each(|it| site.probe(it, host, 443, failure, true)),
                2 => site.probe(host, next, PATH, failure, true),
                _ => site.path(host, next, failure, true),
            }
            site.withdrawn_within(seconds);
            prop_assert!((1..=3).filter(|it| site.host_number(*it).are_tasks_withdrawn()).count() <= 1);
            prop_assert!((1..=3).any(|it| !site.host_number(it).is_withdrawn()));
        }
        site.withdrawn_within(15);
        prop_assert!(verdict::plan(&site.state, &BTreeMap::new(), SUPPORTED, site.now.plus(HOUR)).commands.is_empty());
    }
}
