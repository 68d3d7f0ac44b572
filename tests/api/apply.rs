//! Tests what `berth apply` deploys as stacks, without real hosts: imported clusters and Copilot workspaces.

use berth_tests::harness::fleet::{Fleet, Member};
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
async fn a_copied_checksum_does_not_pass_for_the_content_of_a_file() {
    run("copied_checksums.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copilot_addons_are_deployed_and_lose_data_only_on_request() {
    run("copilot_addons.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copilot_release_outlives_the_leader_and_its_rollback_deletes_nothing() {
    let Some(python) = require_aws_clients() else { return };
    let mut fleet = Fleet::builder().simulated().controller_flag("--task-healthy-after 1s").start().await;
    fleet.allow_disturbance();
    let (context, leader) = (fleet.library().await, Member::Controller(fleet.leader().await));
    let clients = Clients::new(&python, &fleet)
        .with("BERTH", &binary::path("berth").unwrap().display().to_string())
        .with("BERTH_HOME", &context.home.display().to_string())
        .with("BERTH_ENDPOINTS", &context.overrides.endpoints.join(","))
        .with("LEADER", &fleet.pid(leader).unwrap().to_string());
    clients.run("copilot_releases.py").await;
    fleet.kill(leader);
    fleet.finish().await;
}
