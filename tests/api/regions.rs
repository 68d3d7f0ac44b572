//! Tests that a resource created in one region is not visible in another, through any client or protocol.

use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_aws_clients;

use super::clients::Clients;

const OTHER_REGION: &str = "eu-west-1";

#[tokio::test(flavor = "multi_thread")]
async fn regions_do_not_see_one_another() {
    let Some(python) = require_aws_clients() else { return };
    let builder = Fleet::builder().controllers(1).simulated().agents(1).spare_agents(1);
    let builder = builder.controller_flag("--task-healthy-after 1s --regions eu-west-1,ap-south-1");
    let mut fleet = builder.spare_agent_flag("--region eu-west-1").start().await;
    let clients = Clients::new(&python, &fleet);
    clients.run("regions.py").await;
    // Start the spare agent now that its cluster exists. The cluster exists only in that agent's region.
    fleet.start(Member::Agent(1)).await;
    clients.run("regions_life.py").await;
    command_line(&fleet).await;
    fleet.finish().await;
}

/// Checks that the `berth` CLI, which uses gRPC, sees the same regions as the AWS clients.
async fn command_line(fleet: &Fleet) {
    let names = async |arguments: &[&str]| {
        let reported = fleet.berth(&[&["cluster", "list", "--output", "name"], arguments].concat()).await;
        reported.expect("the clusters are listed").lines().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(names(&[]).await, ["default", "shop"]);
    assert_eq!(names(&["--region", "us-east-1"]).await, ["default", "shop"]);
    assert_eq!(names(&["--region", OTHER_REGION]).await, ["default"]);
    assert!(names(&["--region", "ap-south-1"]).await.is_empty());
    for (region, expected) in [("mars-north-1", "is not enabled"), ("Mars", "is not a valid region")] {
        let refused = fleet.berth_output(&["ps", "--region", region]).await.expect("the CLI runs");
        let said = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(!refused.status.success() && said.contains(expected), "{region}: {said}");
    }
    // Access keys belong to the installation, not to a region.
    let keys = async |arguments: &[&str]| {
        fleet
            .berth(&[&["key", "list", "--output", "name"], arguments].concat())
            .await
            .expect("the keys are listed")
    };
    assert_eq!(keys(&[]).await, keys(&["--region", OTHER_REGION]).await);
}
