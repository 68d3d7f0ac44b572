//! Tests of load balancers, dashboards and metric filters, used in the way that stacks written for AWS use them.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::{require_aws_clients, require_docker};

use super::clients::Clients;
use super::free_port;

#[tokio::test(flavor = "multi_thread")]
async fn a_classic_load_balancer_serves_a_service() {
    let Some(python) = require_aws_clients() else { return };
    if !require_docker() {
        return;
    }
    let fleet =
        Fleet::builder().controllers(1).agents(1).controller_flag("--task-healthy-after 1s").start().await;
    let proxy = fleet.start_proxy("proxy").await.expect("the proxy starts");
    let clients =
        Clients::new(&python, &fleet).with("PORTS", &[free_port(), free_port(), free_port()].join(" "));
    clients.run("classic.py").await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn load_balancers_accept_the_defaults_of_aws() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    let proxy = fleet.start_proxy("proxy").await.expect("the proxy starts");
    Clients::new(&python, &fleet)
        .with("PORTS", &[free_port(), free_port()].join(" "))
        .run("balancer_settings.py")
        .await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_events_become_metrics_that_alarms_see() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    Clients::new(&python, &fleet).run("monitoring.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mutual_tls_passes_on_and_verifies_client_certificates() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    let proxy = fleet.start_proxy("proxy").await.expect("the proxy starts");
    Clients::new(&python, &fleet)
        .with("PORTS", &[free_port(), free_port()].join(" "))
        .run("mutual_tls.py")
        .await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dualstack_load_balancers_serve_and_filter_ipv6_clients() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    let proxy = fleet.start_proxy("proxy").await.expect("the proxy starts");
    let clients = Clients::new(&python, &fleet).with("PORTS", &[(); 6].map(|()| free_port()).join(" "));
    clients.run("dualstack.py").await;
    clients.run("balancer_leniency.py").await;
    drop(proxy);
    fleet.finish().await;
}
