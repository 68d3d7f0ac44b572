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

    // Another team's key learns nothing of that.
    fleet.berth(&["cluster", "create", "team"]).await.unwrap();
    let key = fleet.berth_json(&["key", "create", "--role", "deployer", "--cluster", "team"]).await.unwrap();
    let mut status = fleet.berth_command(&["status"]).unwrap();
    status.env("BERTH_ACCESS_KEY_ID", key["accessKey"]["accessKeyId"].as_str().unwrap());
    let output = status
        .env("BERTH_SECRET_ACCESS_KEY", key["secretAccessKey"].as_str().unwrap())
        .output()
        .await
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success()
            && text.contains("0 of 0 have")
            && !text.contains("default/")
            && !text.contains("draining"),
        "{text}"
    );
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_host_takes_any_size_and_a_deployment_that_cannot_fit_says_so() {
    let builder = Fleet::builder().controllers(1).agents(1).simulated();
    // That leaves 800 MiB.
    let fleet = builder.agent_flag("--sim-full --reserve-memory-mib 3296").start().await;
    let up = async |flags: &str| {
        let words = Vec::from_iter("up web --image web:1".split(' ').chain(flags.split(' ')));
        let output = fleet.berth_output(&words).await.unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    until("a service gets a size of which two fit", Duration::from_secs(60), async || {
        let (code, text) = up("--detach").await;
        ensure!(code == Some(0) && text.contains("each task gets 256 MiB"), "{text}");
        Ok(())
    })
    .await;
    assert_eq!(up("--detach --memory 96 --cpu 150").await.0, Some(0));
    let (code, text) = up("--memory 900 --timeout 2m").await;
    assert!(code == Some(5) && text.contains("needs 900 MiB") && text.contains("`--memory`"), "{text}");
    fleet.finish().await;
}
