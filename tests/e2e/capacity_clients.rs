//! Tests `berth capacity` and the console's Capacity page, with the harness's machine driver.

use std::process::Stdio;

use anyhow::ensure;
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::machines::Fault;
use berth_tests::harness::require_browser;
use berth_tests::harness::wait::until;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use super::SOON;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/capacity.py");
const CREATE: &str = "capacity create pool --max 2 --shape small --idle 1h";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

async fn json(fleet: &Fleet, line: &str) -> Value {
    fleet.berth_json(&words(line)).await.expect("the command succeeds")
}

/// Runs a CLI command that the cluster must reject, and returns its error output.
async fn rejected(fleet: &Fleet, line: &str) -> String {
    let output = fleet.berth_output(&words(line)).await.expect("the CLI runs");
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{line}: {error}");
    error
}

async fn create(fleet: &Fleet) {
    until("the driver has reported its shapes", SOON, async || {
        ensure!(fleet.berth(&["capacity", "drivers"]).await?.contains("medium"));
        Ok(())
    })
    .await;
    assert!(rejected(fleet, "capacity create pool --max 2 --shape huge").await.contains("medium"));
    assert!(
        rejected(fleet, "capacity delete pool").await.contains("does not exist"),
        "a part was left behind"
    );

    let created = json(fleet, CREATE).await;
    assert_eq!(created["group"]["settings"]["berth:idle-seconds"], "3600");
    // Detach the capacity provider, as if `capacity create` had been interrupted before its last request.
    let none =
        ecs::PutClusterCapacityProvidersRequest { cluster: Some("default".to_owned()), ..Default::default() };
    fleet.api().capacity_providers.put_cluster_capacity_providers(none).await.expect("the request succeeds");
    for _ in 0..2 {
        let group = &json(fleet, CREATE).await["group"];
        assert!(group["provider"]["isDefault"] == true && group["backsFargate"] == true, "{group}");
        assert_eq!(group["arn"], created["group"]["arn"]);
    }
    assert!(rejected(fleet, "capacity create pool --max 3").await.contains("other settings: --max"));
}

/// Checks that a viewer of one cluster sees only that cluster's groups, and can change nothing.
async fn view_as_others(fleet: &Fleet) {
    json(fleet, "cluster create other").await;
    for (cluster, line, is_allowed) in [
        ("default", "capacity describe pool", true),
        ("default", "capacity update pool --max 9", false),
        ("other", "capacity list -C other", true),
        ("other", "capacity list --all-clusters", false),
        ("other", "capacity describe pool -C other", false),
    ] {
        let key = json(fleet, &format!("key create --role viewer --cluster {cluster}")).await;
        let mut command = fleet.berth_command(&words(line)).expect("the CLI runs");
        command.env(
            "BERTH_ACCESS_KEY_ID",
            key["accessKey"]["accessKeyId"].as_str().expect("the output has an access key id"),
        );
        command.env(
            "BERTH_SECRET_ACCESS_KEY",
            key["secretAccessKey"].as_str().expect("the output has a secret key"),
        );
        let output = command.output().await.expect("the CLI runs");
        let is_denied = String::from_utf8_lossy(&output.stderr).contains("AccessDenied");
        assert_eq!((output.status.success(), is_denied), (is_allowed, !is_allowed), "{line}: {output:?}");
        assert_eq!(
            String::from_utf8_lossy(&output.stdout).contains("pool"),
            is_allowed && cluster == "default"
        );
    }
}

/// Checks that a service without any capacity option starts a machine, and that `--wait` reports this.
async fn first_service(fleet: &Fleet) {
    fleet.register_sized("web", 512).await.expect("register a task definition");
    fleet.test_driver().set("create", Fault::PauseBefore);
    let mut command =
        fleet.berth_command(&words("service create web -t web --wait --timeout 2m")).expect("the CLI runs");
    let mut waiting = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the CLI runs");
    let mut lines = BufReader::new(waiting.stderr.take().expect("stderr is piped")).lines();
    while !lines
        .next_line()
        .await
        .expect("the output is text")
        .expect("a machine starts")
        .contains("pool is starting 1 machine")
    {}
    fleet.test_driver().clear("create");
    while lines.next_line().await.expect("the output is text").is_some() {}
    assert!(waiting.wait().await.expect("the CLI runs").success());
    let described = json(fleet, "capacity describe pool").await;
    assert!(described["machines"][0]["phase"] == "IN_SERVICE" && described["machines"][0]["taskCount"] == 1);
    assert_eq!(json(fleet, "capacity activities pool").await["activities"][0]["status"], "Successful");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_created_used_refreshed_and_deleted_by_cli_and_console() {
    let fleet = Fleet::builder().controllers(1).agents(0).test_driver().start().await;
    create(&fleet).await;
    view_as_others(&fleet).await;
    first_service(&fleet).await;
    let in_the_way = rejected(&fleet, "capacity delete pool").await;
    assert!(
        in_the_way.contains("Service web uses it") && in_the_way.contains("It has 1 task."),
        "{in_the_way}"
    );

    if let Some(axe) = require_browser() {
        let link = fleet.berth(&["console", "--no-browser"]).await.unwrap();
        let page =
            Command::new("python3").arg(PAGE).arg(link.trim()).arg(axe).kill_on_drop(true).status().await;
        assert!(page.unwrap().success(), "see above for what is wrong");
        assert_eq!(json(&fleet, "capacity describe pool").await["group"]["maxSize"], 3);
        let extra = &json(&fleet, "capacity create extra --min 1 --max 4").await["group"];
        assert!(
            extra["provider"]["isDefault"] == false && extra["provider"]["cluster"] == "default",
            "{extra}"
        );
        json(&fleet, "capacity delete extra").await;
    }

    json(&fleet, "service delete web --force").await;
    json(&fleet, "capacity update pool --min 1 --shape medium --image two").await;
    let refreshed = json(&fleet, "capacity refresh pool --wait --timeout 2m").await;
    let all = refreshed["machines"].as_array().unwrap();
    let machines: Vec<_> = all.iter().filter(|machine| machine["removalReason"] == "").collect();
    let is_new = |machine: &Value| machine["instanceType"] == "medium" && machine["image"] == "two";
    assert!(machines.len() == 1 && is_new(machines[0]), "{refreshed}");

    json(&fleet, "capacity delete pool --force --timeout 2m").await;
    assert_eq!(fleet.test_driver().machines(), [""; 0]);
    assert_eq!(fleet.api().cluster().await.unwrap().capacity_providers, [""; 0]);
    assert!(rejected(&fleet, "capacity delete pool").await.contains("does not exist"));
    fleet.finish().await;
}
