//! Tests of public ports that are closed while others of the host answer.

use std::net::SocketAddr;
use std::sync::Arc;

use berth_proto::agent::v1::PeerCheck;
use berth_state::command::Command;
use berth_state::fixture::service_key;
use berth_state::ingress::view::ports;
use berth_state::volume::view::writers::PROJECT_TAG;
use berth_types::core::id::InstanceId;
use berth_types::core::wire::Wire;
use berth_types::ecs::instance_health::FailedCheck;
use berth_types::elbv2::{self, address::Holder};
use berth_validation::elbv2 as validate;
use serde_json::json;

use super::site::Site;
use super::verdicts::networked;
use crate::tests::json::message;

const ALL: [u128; 3] = [1, 2, 3];

/// Gives each port a load balancer of its own, and returns the ARN of the last one's target group.
fn publish(site: &mut Site, ports: &[u16]) -> String {
    let mut group_arn = String::new();
    for port in ports {
        let name = format!("port-{port}");
        if site.state.elb().balancers.contains_key(&name) {
            continue;
        }
        let mut admission = site.admission();
        let group = message(&json!({"Name": name, "Protocol": "HTTP", "Port": 80, "TargetType": "ip"}));
        site.commit(validate::target_group::create(&group, &site.state, &mut admission).unwrap().1);
        let balancer = message(&json!({"Name": name}));
        site.commit(validate::create_balancer(&balancer, &site.state, &mut admission).unwrap().1);
        let scope = site.state.scope();
        group_arn = site.state.elb().groups[&name].arn(scope);
        let listener = message(&json!({
            "LoadBalancerArn": site.state.elb().balancers[&name].arn(scope), "Protocol": "HTTP", "Port": port,
            "DefaultActions": [{"Type": "forward", "TargetGroupArn": group_arn}],
        }));
        site.commit(validate::listener::create(&listener, &site.state, &mut admission).unwrap().1);
    }
    group_arn
}

/// Has all agents make the checks that they are given, and find `closed` closed on `hosts`.
fn check(site: &mut Site, hosts: &[u128], closed: &[u16]) {
    let blocks =
        Vec::from_iter(hosts.iter().map(|host| site.host_number(*host).network.unwrap().block.to_string()));
    for number in ALL {
        let host = site.host_number(number);
        let report = Vec::from_iter(ports::to_check(&site.state, host).into_iter().map(|target| {
            let port = target.address.parse::<SocketAddr>().unwrap().port();
            let is_closed = closed.contains(&port) && blocks.contains(&target.block);
            let failure = if is_closed { "closed" } else { "" }.to_owned();
            PeerCheck {
                block: target.block,
                port: port.into(),
                failure,
                has_passed: true,
                is_peer_alive: false,
            }
        }));
        let failed = FailedCheck::after(&host.health.failed_checks, &report, false, site.now);
        site.commit(Command::SetFailedChecks(host.id, failed));
    }
}

/// Closes a port that the operator has not exempted yet.
pub(super) fn limit_side_port(site: &mut Site) {
    site.add_task_network();
    let port = 2222 + ports::skipped(site.host_number(1)).len() as u16;
    publish(site, &[8100, port]);
    check(site, &ALL, &[port]);
}

/// Runs the commands that the condition prints. All side ports stay closed.
pub(super) fn follow_cure(site: &mut Site) {
    let cure = site.listed().conditions.remove(0).cure;
    // The hosts of a site differ only in the last digits of their ids.
    for (command, host) in cure.split('`').skip(1).step_by(2).zip(ALL) {
        let (name, value) = command.rsplit(' ').next().unwrap().split_once('=').unwrap();
        site.commit(Command::PutAttributes(vec![(
            InstanceId::new(host),
            [(name, Some(value))].into_iter().collect(),
        )]));
    }
    check(site, &ALL, &[2222, 2223]);
}

#[test]
fn a_side_port_gets_a_warning_and_withdraws_no_host() {
    for hosts in [&[2][..], &[2, 3], &ALL] {
        let (mut site, ..) = networked();
        let group = publish(&mut site, &[443, 8100, 2222]);
        let service = Arc::make_mut(site.state.services.get_mut(&service_key("web")).unwrap());
        service.spec = Wire::new(message(
            &json!({"loadBalancers": [{"targetGroupArn": group}], "tags": [{"key": PROJECT_TAG, "value": "git"}]}),
        ));
        check(&mut site, hosts, &[2222]);
        let warning = site.listed().conditions.into_iter().find(|found| found.kind == "port-closed").unwrap();
        assert!(
            warning.cause.contains("port 2222 of project git") && warning.cause.contains("m2"),
            "{warning:?}"
        );
        assert_eq!(warning.cure.matches("berth.skip-public-checks=2222`").count(), hosts.len());
        assert_eq!(warning.severity, "warning");
        assert!(site.withdrawn_within(30).is_empty());
        assert!(site.state.instances().all(|host| !host.health.is_impaired()));
    }
}

#[test]
fn a_web_port_or_the_last_open_port_withdraws_the_host() {
    for (published, closed) in
        [(&[443, 2222][..], &[443][..]), (&[2222, 8100], &[2222, 8100]), (&[8100], &[8100])]
    {
        let (mut site, ..) = networked();
        publish(&mut site, published);
        check(&mut site, &[2], closed);
        assert_eq!(site.withdrawn_within(5), [2], "{closed:?} of {published:?}");
    }
}

#[test]
fn a_dead_virtual_ip_withdraws_its_holder_although_the_hosts_own_address_answers() {
    let (mut site, ..) = networked();
    publish(&mut site, &[2222, 8100]);
    let address = [192, 0, 2, 1].into();
    let mut balancer = elbv2::LoadBalancer::clone(&site.state.elb().balancers["port-8100"]);
    balancer.address = Some(address);
    balancer.generation += 1;
    site.commit(Command::Elb(elbv2::Command::PutBalancer(Box::new(balancer))));
    let holder = Holder { proxy: "1".into(), host: "m2".into() };
    site.commit(Command::Elb(elbv2::Command::HoldAddresses(vec![(address, holder)])));
    check(&mut site, &[2], &[8100]);
    assert_eq!(site.withdrawn_within(5), [2]);
}

#[test]
fn a_withdrawn_host_returns_once_no_other_is_better() {
    let (mut site, ..) = networked();
    publish(&mut site, &[443]);
    check(&mut site, &[2], &[443]);
    assert_eq!(site.withdrawn_within(5), [2]);
    check(&mut site, &ALL, &[443]);
    site.withdrawn_within(5);
    assert!(site.withdrawn_within(1).is_empty() && !site.listed().healthy);
}

#[test]
fn the_attribute_exempts_the_ports_that_it_names_or_else_all() {
    for (value, checked) in
        [(Some("2222"), 2), (Some("2222/443"), 1), (Some("true"), 0), (Some("1"), 0), (None, 0)]
    {
        let (mut site, ..) = networked();
        publish(&mut site, &[443, 2222, 8100]);
        let attribute = [("berth.skip-public-checks", value)].into_iter().collect();
        site.commit(Command::PutAttributes(vec![(InstanceId::new(2), attribute)]));
        let checks = ports::to_check(&site.state, site.host_number(1));
        assert_eq!(
            checks.iter().filter(|check| check.address.starts_with("10.0.0.2:")).count(),
            checked,
            "{value:?}"
        );
    }
}
