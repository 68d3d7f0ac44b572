//! Tests what `berth apply` deploys as stacks, without hosts: imported clusters and Copilot's addons.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::{binary, require_aws_clients};

use crate::clients::Clients;

async fn run(program: &str) {
    let Some(python) = require_aws_clients() else { return };
    let fleet =
        Fleet::builder().controllers(1).agents(0).controller_flag("--regions eu-west-1").start().await;
    let clients = Clients::new(&python, &fleet)
        .with("BERTH", &binary::path("berth").expect("the CLI is built").display().to_string())
        .with("BERTH_ENDPOINTS", fleet.controller_address(0))
        .with("BERTH_HOME", &fleet.scratch("identity").display().to_string());
    clients.run(program).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_cluster_is_recreated_in_another_region() {
    run("import_cluster.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copilot_addons_are_deployed_and_lose_data_only_on_request() {
    run("copilot_addons.py").await;
}
