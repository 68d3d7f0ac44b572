//! Auto Scaling groups, with boto3 and the AWS CLI.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::require_aws_clients;

use crate::clients::Clients;

async fn run(program: &str) {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).test_driver().start().await;
    Clients::new(&python, &fleet).run(program).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_validated_authorised_and_described_as_on_aws() {
    run("groups.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_of_a_group_are_protected_replaced_refreshed_and_deleted() {
    run("group_instances.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn launch_templates_read_back_and_policies_and_schedules_scale_their_group() {
    run("launch_templates.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_wait_for_managed_instances_for_a_group_and_for_fargate() {
    run("capacity_providers.py").await;
}
