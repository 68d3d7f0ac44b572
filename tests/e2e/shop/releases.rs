//! Releases of the shop that lose their CLI and their leader, fail, and are rolled back from a machine without the files.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_hosts;
use berth_tests::harness::software::require_software;
use berth_tests::harness::wait::until;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::Command;

use super::{FILE, IMAGES, LATER};

/// The release command counts its runs in the database, and then takes long enough for a leader to die.
const OVERRIDE: &str = r#"
services:
  web:
    x-berth:
      release:
        - python3
        - -c
        - |
          import psycopg2, time
          with psycopg2.connect("") as db:
              db.cursor().execute("CREATE TABLE IF NOT EXISTS runs (version text); INSERT INTO runs VALUES ('${VERSION}')")
          time.sleep(4)
  worker:
    command: [python3, "${WORKER:-worker.py}"]
    environment: {VERSION: "${VERSION}"}
    depends_on: [web]
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_release_outlives_its_cli_and_its_leader_and_is_rolled_back_without_files() {
    if !require_hosts() || !require_software(&IMAGES) {
        return;
    }
    let mut fleet = Fleet::builder().agents(1).on_hosts().limit(Duration::from_secs(900)).start().await;
    fleet.allow_disturbance();
    fleet.load_images(&IMAGES).unwrap();
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    std::fs::write(fleet.scratch("override.yaml"), OVERRIDE).unwrap();
    Box::pin(lose_cli_and_leader(&mut fleet)).await.unwrap();
    Box::pin(roll_back(&fleet)).await.unwrap();
    drop(proxy);
    fleet.finish().await;
}

async fn lose_cli_and_leader(fleet: &mut Fleet) -> Result<()> {
    let first = up(fleet, "1")?.output().await?;
    ensure!(first.status.success(), "{first:?}");
    let leader = fleet.leader().await;
    let mut cli = up(fleet, "2")?.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let (mut errors, mut said) = (BufReader::new(cli.stderr.take().context("it is piped")?), String::new());
    while !said.contains("Running the release command") {
        ensure!(errors.read_line(&mut said).await? > 0, "{said}");
    }
    output(std::process::Command::new("kill").args(["-INT", &cli.id().context("it runs")?.to_string()]))?;
    errors.read_to_string(&mut said).await?;
    fleet.kill(Member::Controller(leader));
    ensure!(cli.wait().await?.code() == Some(130) && said.contains("`berth cancel shop`"), "{said}");
    until("the release has succeeded", LATER, async || {
        let release = newest(fleet).await?;
        ensure!(release["number"] == 2 && release["status"] == "SUCCEEDED", "{release}");
        Ok(())
    })
    .await;
    expect(fleet, "2", "1 2").await
}

async fn roll_back(fleet: &Fleet) -> Result<()> {
    let bad = up(fleet, "3")?.arg("--rollback-on-failure").env("WORKER", "missing.py").output().await?;
    ensure!(
        bad.status.code() == Some(5) && String::from_utf8_lossy(&bad.stderr).contains("back at release 2"),
        "{bad:?}"
    );
    expect(fleet, "2", "1 2 3").await?;
    fleet.berth(&["compose", "-p", "shop", "rollback"]).await?;
    expect(fleet, "1", "1 2 3").await?;
    let history = fleet.berth(&["compose", "-p", "shop", "history"]).await?;
    ensure!(history.contains("FAILED") && history.contains("rollback to 1; shop-web: "), "{history}");
    let commit = output(std::process::Command::new("git").args(["rev-parse", "HEAD"])).unwrap_or_default();
    let release = newest(fleet).await?;
    ensure!(release["commit"] == commit.trim() && !release.to_string().contains("hunter"), "{release}");
    Ok(())
}

fn up(fleet: &Fleet, version: &str) -> Result<Command> {
    let changes = fleet.scratch("override.yaml").display().to_string();
    let mut command = fleet.berth_command(&["compose", "-f", FILE, "-f", &changes, "up", "--wait"])?;
    command.envs([("DB_PASSWORD", "hunter2"), ("START_SECONDS", "0"), ("VERSION", version)]);
    Ok(command)
}

async fn newest(fleet: &Fleet) -> Result<Value> {
    Ok(fleet.berth_json(&["compose", "-p", "shop", "history"]).await?["releases"][0].take())
}

/// Checks the version in the containers, and the versions for which the release command has run.
async fn expect(fleet: &Fleet, version: &str, runs: &str) -> Result<()> {
    let exec =
        async |words: &[&str]| fleet.berth(&[&["compose", "-p", "shop", "exec", "-T"], words].concat()).await;
    for service in ["web", "worker"] {
        let found = exec(&[service, "python3", "-c", "import os; print(os.environ['VERSION'])"]).await?;
        ensure!(found.trim() == version, "{service} is at {found}, and not at {version}");
    }
    let found =
        exec(&["db", "psql", "-U", "shop", "-Atc", "SELECT string_agg(version, ' ') FROM runs"]).await?;
    ensure!(found.trim() == runs, "the release command has run for {found}");
    Ok(())
}
