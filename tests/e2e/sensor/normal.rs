//! Real software, and everything that Berth itself does to containers, gives no finding.

use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::monitoring::{RUN_COPY, facts, require_sensor};
use berth_tests::harness::software::{NGINX, POSTGRES, REDIS, SHOP, require_software};
use berth_tests::harness::{require_aws_clients, require_session_plugin};
use serde_json::json;

use super::coverage::gaps;
use super::{IDLE, expect, running, shell};
use crate::exec::{aws_cli, run_in_pty};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/examples/shop/compose.yaml");
const IMAGES: [&str; 4] = [POSTGRES, REDIS, NGINX, SHOP];
/// Adds a dump command, a release hook, and nginx with a script that ships with the project as its health check.
const ADDITIONS: &str = r#"
services:
  db:
    x-berth: {backup: {command: "pg_dump -U shop"}}
  web:
    x-berth: {release: "python3 -c pass"}
  site:
    image: berth-nginx:1
    init: true
    volumes: ["./check:/check:ro"]
    healthcheck: {test: [CMD, /check], interval: 5s}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_shop_gives_no_finding_through_a_deployment_a_backup_and_a_drain() -> Result<()> {
    if !require_sensor() || !require_software(&IMAGES) {
        return Ok(());
    }
    let fleet =
        Fleet::builder().controllers(1).agents(2).on_hosts().limit(Duration::from_secs(1_200)).start().await;
    fleet.load_images(&IMAGES)?;
    let proxies = (fleet.start_proxy_on_host(0).await?, fleet.start_proxy_on_host(1).await?);
    fleet.enable_monitoring().await;
    let berth = async |line: &str| fleet.berth(&line.split(' ').collect::<Vec<_>>()).await;
    let (project, store) = (fleet.scratch("project"), fleet.scratch("store"));
    [&project, &store].into_iter().try_for_each(std::fs::create_dir)?;
    std::fs::copy(FILE, project.join("compose.yaml"))?;
    std::fs::write(project.join("more.yaml"), ADDITIONS)?;
    std::fs::write(project.join("check"), "#!/bin/sh\n")?;
    rustix::fs::chmod(project.join("check"), rustix::fs::Mode::RWXU)?;
    for version in ["1", "2"] {
        let mut apply = fleet.berth_command(&[
            "apply",
            "-f",
            "compose.yaml",
            "-f",
            "more.yaml",
            "--wait",
            "--timeout",
            "5m",
        ])?;
        apply.envs([("DB_PASSWORD", "secret"), ("START_SECONDS", "1"), ("VERSION", version)]);
        let output = apply.current_dir(&project).output().await?;
        ensure!(output.status.success(), "{output:?}");
    }
    berth(&format!("backup enable {}", store.display())).await?;
    berth("backup run shop_data").await?;
    ensure!(berth("backup list shop_data").await?.contains("dump"));
    berth(&format!("cp --force {FILE} shop-queue:/tmp/file")).await?;
    berth(&format!("cp --force shop-queue:/tmp/file {}", fleet.scratch("copied").display())).await?;
    let host = fleet.instance(fleet.agent_of(&fleet.running("shop-db", 1).await?[0])?);
    berth(&format!("instance drain {host} --move-volumes --wait --timeout 5m")).await?;
    berth("service wait shop-db shop-queue shop-web shop-worker shop-site --timeout 4m").await?;

    // The real dynamic linker loads a copied library, which shows that the sensor was not simply blind.
    shell(
        &fleet,
        "shop-worker",
        "cat /lib/*/libm.so.6 >/tmp/copy.so; LD_PRELOAD=/tmp/copy.so python3 -c pass",
    )
    .await?;
    expect(&fleet, &["NewLibraryLoaded /tmp/copy.so SESSION 1"]).await;
    assert_eq!(gaps(&fleet).await?, "");
    drop(proxies);
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn shells_of_both_clients_give_no_finding_and_a_failed_session_excuses_nothing() -> Result<()> {
    let (true, Some(python), Some(plugin)) =
        (require_sensor(), require_aws_clients(), require_session_plugin())
    else {
        return Ok(());
    };
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    fleet.enable_monitoring().await;
    fleet.register_script("web", IDLE, json!({})).await?;
    let started = fleet.berth_json(&["run", "web", "--detach", "--enable-execute-command"]).await?;
    let target = running(&fleet, started["tasks"][0]["taskArn"].as_str().unwrap()).await;
    run_in_pty("berth", fleet.berth_command(&["exec", "-it", &target.task, "--", "/bin/sh"])?.as_std()).await;
    let mut aws = aws_cli(&fleet, &python, &plugin);
    aws.env("ELSEWHERE", fleet.aws_address()).env("AWS_EC2_METADATA_DISABLED", "true");
    aws.args(["ecs", "execute-command", "--interactive", "--task", &target.task, "--command"]);
    aws.arg(format!("/bin/sh -c '{RUN_COPY}; exec /bin/sh'"));
    run_in_pty("plugin", &aws).await;
    futures::future::try_join_all((0..10).map(|_| shell(&fleet, &target.task, "true"))).await?;
    assert!(fleet.berth(&["exec", &target.task, "--", "/missing"]).await.is_err());
    fleet.engine(0).docker(&["exec", &target.container, "/act", "nothing"])?;
    let found =
        expect(&fleet, &["NewBinaryExecuted /tmp/true SESSION 1", "UnauthorizedExec /act UNAUTHORIZED 1"])
            .await;
    let session = facts(&found[0]);
    assert!(
        session["principal"].is_string() && session["sessionId"].to_string().contains("ecs-execute-command"),
        "{session}"
    );
    fleet.finish().await;
    Ok(())
}
