//! Tests `berth status`, and the views of hosts that share its data, with simulated agents.

use std::time::Duration;

use anyhow::ensure;
use berth_process::version::NUMBER;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::wait::until;

#[tokio::test(flavor = "multi_thread")]
async fn status_fails_while_a_service_is_down_and_hosts_are_found_by_name() {
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    until("the installation is healthy", Duration::from_secs(60), async || {
        let text = fleet.berth(&["status"]).await?;
        ensure!(text.contains("1 of 1 connected") && text.contains(&format!("2 with {NUMBER}")), "{text}");
        ensure!(text.contains("the CA is valid"), "{text}");
        Ok(())
    })
    .await;

    let listed = fleet.berth_json(&["instance", "list"]).await.unwrap();
    let name = listed["containerInstances"][0]["ec2InstanceId"].as_str().unwrap();
    let described = fleet.berth(&["instance", "describe", name]).await.unwrap();
    assert!(described.contains(fleet.instance(0)) && described.contains("Disk of Docker:"), "{described}");

    // A drained host takes no task, so the service stays down.
    fleet.berth(&["instance", "drain", name]).await.unwrap();
    fleet.register("web", "1", &[]).await.unwrap();
    fleet.berth(&["service", "create", "web", "-t", "web", "-n", "1"]).await.unwrap();
    let output = fleet.berth_output(&["status", "--output", "json"]).await.unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("default/web is down: 0 of 1 running"), "{text}");
    fleet.finish().await;
}
