//! Tests of when a silent instance is declared lost.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_state::command::Command;
use berth_state::fixture::{Machine, instance};
use berth_types::core::id::InstanceId;

use super::plan;
use crate::{Plan, Policy};

/// Returns a state machine with one instance for each entry of `zones`, numbered from 1.
fn fleet(zones: &[&str]) -> Machine {
    let mut machine = Machine::new();
    for (number, zone) in (1..).zip(zones) {
        machine.register(instance(number, zone, 1, 1));
    }
    machine
}

fn plan_after(machine: &Machine, silent: &[(u128, u64)]) -> Plan {
    let silent: BTreeMap<InstanceId, Duration> = silent
        .iter()
        .map(|(number, silence_s)| (InstanceId::new(*number), Duration::from_secs(*silence_s)))
        .collect();
    plan(&machine.state, &silent, machine.now, &Policy::default())
}

fn lost(plan: &Plan) -> Vec<u128> {
    let lost = plan.commands.iter().map(|command| match command {
        Command::SetInstanceConnected { id, connected: false } => id.number(),
        other => panic!("it does something else: {other:?}"),
    });
    lost.collect()
}

#[test]
fn an_instance_is_declared_lost_after_the_timeout() {
    let machine = fleet(&["a", "a", "a", "b"]);
    let plan = plan_after(&machine, &[(1, 9)]);
    assert_eq!(lost(&plan), []);
    assert_eq!(plan.next_wake, Some(machine.now.plus(Duration::from_secs(1))));
    assert_eq!(lost(&plan_after(&machine, &[(1, 10)])), [1]);
}

#[test]
fn no_instance_is_declared_lost_while_all_are_silent() {
    for zones in [vec!["a"], vec!["a", "a", "a"], vec!["a", "b", "c"]] {
        let machine = fleet(&zones);
        let all: Vec<(u128, u64)> = (1..).zip(&zones).map(|(number, _)| (number, 1000)).collect();
        assert_eq!(lost(&plan_after(&machine, &all)), []);
    }
}

#[test]
fn hosts_are_lost_together_unless_most_of_the_fleet_is_silent() {
    // Each letter is the zone of one host, and the capitals are silent.
    let rows =
        [("Ab", 1), ("ABc", 2), ("AAAbbbccc", 3), ("AAAAAb", 5), ("AABBcccc", 4), ("AABBcc", 0), ("AAAa", 0)];
    for (hosts, expected) in rows {
        let zones = Vec::from_iter(hosts.chars().map(|zone| zone.to_lowercase().to_string()));
        let machine = fleet(&Vec::from_iter(zones.iter().map(String::as_str)));
        let silent = (1..).zip(hosts.chars()).filter(|(_, zone)| zone.is_uppercase());
        let silent = Vec::from_iter(silent.map(|(number, _)| (number, 3_600)));
        assert_eq!(lost(&plan_after(&machine, &silent)).len(), expected, "{hosts}");
    }
}

#[test]
fn a_loss_waits_for_the_hosts_that_fell_silent_a_moment_later() {
    let machine = fleet(&["a", "a", "b", "b", "c", "c"]);
    let plan = plan_after(&machine, &[(1, 10), (2, 9), (3, 4)]);
    assert_eq!((lost(&plan), plan.next_wake), (vec![], Some(machine.now.plus(Duration::from_secs(1)))));
    assert_eq!(lost(&plan_after(&machine, &[(1, 11), (2, 10), (3, 5)])), [1, 2]);
}

#[test]
fn a_silent_host_takes_no_tasks_until_it_is_heard() {
    let mut machine = fleet(&["a", "b"]);
    let policy = Policy { level: berth_state::level::SUPPORTED, ..Policy::default() };
    for (silent, expected) in [(vec![1, 2], [true, true]), (vec![1], [false, true]), (vec![], [true, true])] {
        let silent =
            silent.into_iter().map(|number| (InstanceId::new(number), Duration::from_secs(4))).collect();
        if let Some(command) = super::plan_silence(&machine.state, &silent, &policy) {
            machine.must_apply(command);
        }
        assert_eq!(Vec::from_iter(machine.state.instances().map(|host| host.takes_tasks())), expected);
    }
}

#[test]
fn instances_lost_long_ago_do_not_delay_declaring_another_lost() {
    let mut machine = fleet(&["a", "a", "a", "b"]);
    for number in [1, 2] {
        machine.must_apply(Command::SetInstanceConnected { id: InstanceId::new(number), connected: false });
    }
    machine.now = machine.now.plus(Duration::from_secs(3600));
    assert_eq!(lost(&plan_after(&machine, &[(3, 10)])), [3]);
}

#[test]
fn deregistered_instances_do_not_count() {
    let mut machine = fleet(&["a", "a", "b"]);
    machine.must_apply(Command::DeregisterInstance { id: InstanceId::new(3), force: false });
    assert_eq!(lost(&plan_after(&machine, &[(1, 60), (2, 60)])), [], "nobody else is heard");
}
