//! Tests of VPC networking between running tasks, and of Route 53.

use berth_tests::harness::fleet::{Builder, Fleet};
use berth_tests::harness::{require_aws_clients, require_hosts, require_wireguard};

use crate::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn hosted_zones_and_their_records_are_created_listed_and_deleted() {
    crate::run("route53.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn vpcs_give_addresses_and_names_and_are_isolated() {
    let Some(python) = require_aws_clients() else { return };
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(2).zones(&["a"]).on_hosts().start().await;
    let mut proxies = Vec::new();
    for agent in 0..2 {
        proxies.push(fleet.start_proxy_on_host(agent).await.expect("a proxy"));
    }
    Clients::new(&python, &fleet).run("vpc_traffic.py").await;
    drop(proxies);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ipv6_blocks_are_added_to_vpcs_and_stacks() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    Clients::new(&python, &fleet).run("ipv6_vpcs.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ipv6_is_routed_and_filtered() {
    ipv6_traffic(Fleet::builder()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ipv6_crosses_a_narrow_overlay() {
    ipv6_traffic(Fleet::builder().controller_flag("--task-network-overlay").agent_flag("--network-mtu=1280"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ipv6_crosses_wireguard() {
    if require_wireguard() {
        ipv6_traffic(Fleet::builder().controller_flag("--task-network-encryption")).await;
    }
}

async fn ipv6_traffic(builder: Builder) {
    let Some(python) = require_aws_clients() else { return };
    if !require_hosts() {
        return;
    }
    let fleet = builder.controllers(1).agents(2).zones(&["a"]).on_hosts().start().await;
    Clients::new(&python, &fleet).run("ipv6_traffic.py").await;
    fleet.finish().await;
}
