//! Tests the CloudFormation engine with boto3.

use std::time::Duration;

use berth_proto::cloudformation::v1 as pb;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, require_aws_clients};

use crate::clients::Clients;

async fn run(program: &str) {
    let Some(python) = require_aws_clients() else { return };
    let mut fleet = Fleet::builder().controllers(1).agents(0).start().await;
    fleet.allow("a request would fail on AWS");
    let clients = Clients::new(&python, &fleet)
        .with("BERTH", &binary::path("berth").expect("the CLI is built").display().to_string())
        .with("BERTH_ENDPOINTS", fleet.controller_address(0))
        .with("BERTH_HOME", &fleet.scratch("identity").display().to_string());
    clients.run(program).await;
    assert_eq!(fleet.files_with("hunter2"), Vec::<std::path::PathBuf>::new(), "a password in the clear");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stack_is_created_updated_rolled_back_cancelled_and_deleted() {
    run("stack_lifecycle.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stacks_nest_export_and_act_with_the_rights_of_their_principal() {
    run("stack_links.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn change_sets_show_causes_and_values_and_await_exports() {
    run("stack_review.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hardened_stacks_deploy_after_one_setting() {
    run("stack_hardening.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_viewer_reads_no_value_through_a_stack() {
    run("stack_viewer.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_idioms_of_public_templates_deploy() {
    run("stack_idioms.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_services_of_one_template_share_a_volume() {
    run("stack_writers.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_finishes_a_stack_without_creating_anything_twice() {
    let Some(python) = require_aws_clients() else { return };
    let mut fleet = Fleet::builder().controllers(3).agents(0).start().await;
    let leader = fleet.leader().await;
    let (other, marker) = ((leader + 1) % 3, fleet.scratch("killed"));
    let clients = Clients::new(&python, &fleet)
        .with("AWS_ENDPOINT_URL", &format!("http://{}", fleet.aws_address_of(other)))
        .with("KILLED", &marker.display().to_string());
    let kill = async {
        until("resources are being created", Duration::from_secs(120), async || {
            let request =
                pb::DescribeStackResourcesRequest { stack_name: Some("many".into()), ..Default::default() };
            let response = fleet.api_of(other).stacks.describe_stack_resources(request).await?.into_inner();
            anyhow::ensure!(response.stack_resources.len() >= 20);
            Ok(())
        })
        .await;
        fleet.kill(Member::Controller(leader));
        std::fs::write(&marker, "").unwrap();
    };
    tokio::join!(clients.run("stack_failover.py"), kill);
    fleet.allow_disturbance();
    fleet.finish().await;
}
