//! Tests of which address a task gets, and which agents are sent that address.

use std::sync::Arc;

use berth_types::core::id::InstanceId;
use berth_types::ec2::network::{Addressing, AwsvpcConfig, InstanceNetwork, VPC_CAPABILITY};
use berth_types::ec2::vpc::{Association, Ipv6Association, Kind, Resource};
use berth_types::ecs::command::StartTasks;
use berth_types::task_network::update::merge;

use super::*;
use crate::command::{Command, Outcome};
use crate::fixture::{self, Machine};
use crate::task_network::view::{Fleet, NetworkUpdate};

/// Returns a state machine with two hosts in 192.168.0.0/24, a host with an old agent, and several VPCs with one subnet
/// each.
fn machine() -> Machine {
    let mut machine = Machine::new();
    machine.define(&fixture::definition("web", 1, 1, 1));
    for number in 1..=3_u8 {
        let mut host = fixture::instance(number.into(), "", 1024, 1024);
        let block = Block::containing(Ipv4Addr::new(100, 64, number, 0), 24);
        host.network =
            Some(InstanceNetwork { address: Ipv4Addr::new(192, 168, 0, number), block, public_key: None });
        if number < 3 {
            host.attributes.put(VPC_CAPABILITY, None);
            host.attributes.put(HOST_NETWORKS, Some("172.17.0.0/16 192.168.0.0/24"));
        }
        if number == 1 {
            host.attributes.put(CAPABILITY, None);
        }
        machine.register(host);
    }
    for (name, first) in
        [("a", "10.0.0.0"), ("b", "10.0.0.0"), ("docker", "172.17.0.0"), ("public", "8.8.0.0")]
    {
        let [whole, own] = [16, 28].map(|prefix| Block::containing(first.parse().unwrap(), prefix));
        let none = Association { id: String::new(), target: String::new() };
        let vpc = Vpc {
            cidrs: vec![(String::new(), whole)],
            main_table: none.clone(),
            default_acl: String::new(),
            default_group: format!("sg-{name}"),
            tenancy: String::new(),
            dns_support: true,
            dns_hostnames: true,
            usage_metrics: false,
            ipv6_cidrs: Vec::new(),
        };
        put(&mut machine, name, vpc);
        put(&mut machine, name, Subnet::new(format!("vpc-{name}"), Some(own), "a".to_owned(), none));
    }
    machine
}

fn put<T: Kind>(machine: &mut Machine, name: &str, spec: T) {
    let resource = Resource::new(format!("{}-{name}", T::PREFIX), spec).untyped();
    machine.state.vpcs.resources.insert(resource.id.clone(), Arc::new(resource));
}

/// Starts a task in a subnet on host `on`, and returns the source of its address. Returns `None` if the placement was
/// rejected.
fn start(machine: &mut Machine, number: u128, on: u128, subnet: &str) -> Option<Source> {
    let mut task = fixture::task(number, on, &fixture::definition("web", 1, 1, 1), "family:web");
    task.network =
        Some(Arc::new(AwsvpcConfig { subnets: vec![format!("subnet-{subnet}")], ..AwsvpcConfig::default() }));
    let outcome = machine.must_apply(Command::StartTasks(StartTasks { service: None, tasks: vec![task] }));
    assert!(matches!(outcome, Outcome::Started { .. }));
    let task = machine.state.task(TaskId::new(number))?;
    assert_eq!(task.network.as_ref()?.security_groups, [format!("sg-{subnet}")]);
    Some(task.scheduling.interface.as_ref()?.source.clone())
}

fn reason(source: Option<Source>) -> String {
    let Some(Source::Instance(reason)) = source else { panic!("{source:?}") };
    reason
}

#[test]
fn tasks_get_distinct_addresses_until_the_subnet_is_full() {
    let mut machine = machine();
    // These task ids all start the address search at the same offset.
    let given: Vec<_> = (1..=11).map(|number| start(&mut machine, number * 11, 1, "a")).collect();
    assert_eq!(
        given,
        Vec::from_iter((4..=14).map(|last| Some(Source::Subnet(Ipv4Addr::new(10, 0, 0, last)))))
    );
    assert!(reason(start(&mut machine, 1, 1, "a")).contains("no free address"));
    machine.end(TaskId::new(22));
    assert_eq!(start(&mut machine, 2, 2, "a"), given[1]);
}

#[test]
fn conflicting_cidrs_give_no_addresses_and_old_agents_get_no_vpc_task() {
    let mut machine = machine();
    assert!(reason(start(&mut machine, 1, 1, "docker")).contains("overlaps 172.17.0.0/16"));
    assert!(reason(start(&mut machine, 2, 1, "public")).contains("not a private range"));
    assert!(matches!(start(&mut machine, 3, 1, "a"), Some(Source::Subnet(_))));
    assert!(reason(start(&mut machine, 4, 1, "b")).contains("in use by tasks of vpc-a"));
    machine.end(TaskId::new(3));
    assert!(matches!(start(&mut machine, 5, 1, "b"), Some(Source::Subnet(_))));
    assert_eq!(start(&mut machine, 6, 3, "b"), None);
}

#[test]
fn a_host_is_sent_a_vpcs_tasks_only_while_it_runs_one() {
    let (mut machine, host) = (machine(), InstanceId::new(2));
    let mut reported = Fleet::of(&machine.state, Addressing::ORIGINAL);
    let mut known = reported.snapshot(None, host).expect("the host has an address block");
    let mut heard = |machine: &Machine| {
        let now = Fleet::of(&machine.state, Addressing::ORIGINAL);
        if let Some(NetworkUpdate::Delta(delta)) = now.update_since(&reported, None, host) {
            merge(&mut known, delta);
        }
        reported = now;
        Vec::from_iter(known.vpc_tasks.iter().map(|task| task.via_block.clone()))
    };
    start(&mut machine, 1, 1, "a");
    assert!(heard(&machine).is_empty());
    start(&mut machine, 2, 2, "a");
    assert_eq!(heard(&machine), ["100.64.1.0/24", "100.64.2.0/24"]);
    machine.end(TaskId::new(2));
    assert!(heard(&machine).is_empty());
}

#[test]
fn only_a_host_that_filters_ipv6_gives_a_task_an_ipv6_address() {
    let mut machine = machine();
    let mut subnet = machine.state.vpcs.get::<Subnet>("subnet-a").unwrap().clone();
    subnet.ipv6.block =
        Some(Ipv6Association { id: String::new(), cidr: "fdbe:27be:0:100::/64".parse().unwrap() });
    put(&mut machine, "a", subnet);
    start(&mut machine, 1, 1, "a");
    start(&mut machine, 2, 2, "a");
    let sent = Fleet::of(&machine.state, Addressing::ORIGINAL).snapshot(None, InstanceId::new(1)).unwrap();
    assert_eq!(
        Vec::from_iter(sent.vpc_tasks.iter().map(|task| task.ipv6_address.as_str())),
        ["fdbe:27be:0:100::a00:5", ""]
    );
    let interface = machine.state.task(TaskId::new(2)).unwrap().scheduling.interface.clone().unwrap();
    assert!(matches!(&interface.ipv6, Some(Ipv6Source::Unavailable(reason)) if reason.contains(CAPABILITY)));
}
