//! Commands that change one service at the same time.

use std::time::Duration;

use anyhow::ensure;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::wait::until;
use futures::future::try_join_all;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_are_all_kept_and_audited_once() {
    let fleet =
        Fleet::builder().controllers(3).agents(0).controller_flag("--regions eu-west-1").start().await;
    let berth = async |line: String| fleet.berth(&Vec::from_iter(line.split(' '))).await;
    let (file, container) = (fleet.scratch("web.json"), json!({"name": "app", "image": "app", "memory": 64}));
    std::fs::write(&file, json!({"family": "web", "containerDefinitions": [container]}).to_string()).unwrap();
    let register = format!("task-definition register --file {}", file.display());
    for region in ["eu-west-1", "us-east-1"] {
        for line in [
            "cluster create default",
            &register,
            "service create web -t web -n 0",
            "config set web --secret KEY=old --detach",
        ] {
            berth(format!("{line} --region {region}")).await.unwrap();
        }
        assert!(berth(format!("config show web --region {region}")).await.unwrap().contains("KEY"));
    }

    let mut lines = Vec::from_iter((0..40).map(|it| format!("config set web V_{it}_X=1 --detach")));
    for (at, line) in [
        (10, "secret put default/web/KEY new --deploy --detach"),
        (20, "service update web --maximum-percent 170"),
        (21, "service update web --minimum-healthy-percent 30"),
    ] {
        lines.insert(at, line.to_owned());
    }
    let at_once = lines.iter().zip((0..3).cycle());
    try_join_all(
        at_once.map(|(line, at)| berth(format!("{line} --endpoints {}", fleet.controller_address(at)))),
    )
    .await
    .unwrap();

    let shown = berth("config show web".to_owned()).await.unwrap();
    assert!((0..40).all(|it| shown.contains(&format!("V_{it}_X"))), "{shown}");
    let described = fleet.berth_json(&["service", "describe", "web"]).await.unwrap();
    let bounds = &described["services"][0]["deploymentConfiguration"];
    assert_eq!([&bounds["minimumHealthyPercent"], &bounds["maximumPercent"]], [30, 170]);

    let count = async |line: &str| berth(format!("{line} --output name")).await.map(|it| it.lines().count());
    let newest = fleet.berth_json(&["task-definition", "describe", "web"]).await.unwrap();
    until("only the steps that were committed are audited", Duration::from_secs(30), async || {
        let audited = count("audit --action RegisterTaskDefinition --limit 500").await?;
        ensure!(newest["taskDefinition"]["revision"] == audited, "{audited} events for {newest}");
        Ok(())
    })
    .await;

    let key = fleet.berth_json(&["key", "create", "--role", "viewer"]).await.unwrap();
    let mut denied = fleet.berth_command(&["config", "set", "web", "A=1"]).unwrap();
    denied.env("BERTH_ACCESS_KEY_ID", key["accessKey"]["accessKeyId"].as_str().unwrap());
    denied.env("BERTH_SECRET_ACCESS_KEY", key["secretAccessKey"].as_str().unwrap());
    assert!(!denied.output().await.unwrap().status.success());
    until("the denied step is audited", Duration::from_secs(30), async || {
        ensure!(count("audit --denied --action RegisterTaskDefinition").await? == 1);
        Ok(())
    })
    .await;
    fleet.finish().await;
}
