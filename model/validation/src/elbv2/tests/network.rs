//! Tests of Network Load Balancers: which listener protocols can forward to which target groups, and the routing table
//! that proxies receive.

use berth_proto::elb::v2 as pb;
use berth_state::elbv2::view::table::table;
use berth_state::state::State;
use berth_types::elbv2::compatibility::downgrade_table;

use super::commit;
use crate::tests::world::{World, verdict};
use crate::{Admission, MaybeAccepted, elbv2 as validate};

fn group(world: &mut World, protocol: &str) -> String {
    let request = pb::CreateTargetGroupRequest {
        name: Some(protocol.replace('_', "-")),
        protocol: Some(protocol.into()),
        port: Some(53),
        target_type: Some("ip".into()),
        ..pb::CreateTargetGroupRequest::default()
    };
    let name = commit(world, |state, admission| validate::target_group::create(&request, state, admission));
    let made =
        world.state.elb().groups().find(|group| group.name == name).expect("the target group was created");
    made.arn(world.state.scope())
}

fn balancer(world: &mut World) -> String {
    let request = pb::CreateLoadBalancerRequest {
        name: Some("names".into()),
        r#type: Some("network".into()),
        ..pb::CreateLoadBalancerRequest::default()
    };
    let name = commit(world, |state, admission| validate::create_balancer(&request, state, admission));
    let made = world
        .state
        .elb()
        .balancers()
        .find(|balancer| balancer.name == name)
        .expect("the load balancer was created");
    made.arn(world.state.scope())
}

fn listener(
    (balancer, protocol, group): (&str, &str, &str),
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<validate::listener::ListenerKey> {
    let action = pb::Action {
        r#type: Some("forward".into()),
        target_group_arn: Some(group.into()),
        ..pb::Action::default()
    };
    let request = pb::CreateListenerRequest {
        load_balancer_arn: Some(balancer.into()),
        protocol: Some(protocol.into()),
        port: Some(53),
        default_actions: vec![action],
        ..pb::CreateListenerRequest::default()
    };
    validate::listener::create(&request, view, admission)
}

#[test]
fn a_listener_forwards_only_to_groups_with_a_compatible_protocol() {
    let mut world = World::new();
    let balancer = balancer(&mut world);
    let groups = ["HTTP", "TCP", "UDP", "TCP_UDP"].map(|protocol| (protocol, group(&mut world, protocol)));
    let rows =
        [("TCP", ["TCP", "TCP_UDP"].as_slice()), ("UDP", &["UDP", "TCP_UDP"]), ("TCP_UDP", &["TCP_UDP"])];
    for (protocol, fitting) in rows {
        for (spoken, arn) in &groups {
            let mut admission = world.admission();
            let verdict = verdict(listener((&balancer, protocol, arn), &world.state, &mut admission));
            let expected = if fitting.contains(spoken) { "ok" } else { "IncompatibleProtocols" };
            assert!(verdict.starts_with(expected), "{protocol} to {spoken}: {verdict}");
        }
    }
}

#[test]
fn a_tcp_udp_listener_becomes_two_listeners_in_the_routing_table() {
    let mut world = World::new();
    let balancer = balancer(&mut world);
    let group = group(&mut world, "TCP_UDP");
    commit(&mut world, |state, admission| listener((&balancer, "TCP_UDP", &group), state, admission));
    let are_datagrams = |level| {
        let listeners = downgrade_table(table(&world.state), level, true).listeners;
        listeners.iter().map(|listener| listener.is_datagram).collect::<Vec<_>>()
    };
    assert_eq!(are_datagrams(2), [false, true]);
    assert_eq!(are_datagrams(1), [false], "it would take them for connections");
}
