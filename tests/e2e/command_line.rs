//! Tests of the `berth` CLI against a real cluster.

use std::net::SocketAddr;

use berth_tests::harness::client::read;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_docker, require_hosts};

use super::{SOON, deploy};

#[tokio::test(flavor = "multi_thread")]
async fn run_exits_with_the_exit_code_of_its_task() {
    if !require_docker() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    fleet.register("good", "1", &[("EXIT_CODE", "0"), ("LOG_LINES", "2")]).await.unwrap();
    fleet.register("bad", "1", &[("EXIT_CODE", "7")]).await.unwrap();
    let good = fleet.berth_output(&["run", "good"]).await.unwrap();
    assert_eq!(good.status.code(), Some(0), "{}", String::from_utf8_lossy(&good.stderr));
    let printed = String::from_utf8_lossy(&good.stdout);
    assert!(printed.contains("line 1") && printed.contains("line 2"), "{printed}");
    let bad = fleet.berth_output(&["run", "bad"]).await.unwrap();
    assert_eq!(bad.status.code(), Some(7), "{}", String::from_utf8_lossy(&bad.stderr));
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_show_what_a_task_printed() {
    if !require_docker() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    fleet.register("web", "1", &[("LOG_LINES", "3")]).await.unwrap();
    let task = fleet.start_task_on("web", 0).await.unwrap();
    let id = task.rsplit('/').next().unwrap().to_owned();
    let lines = until("the log is whole", SOON, async || {
        let printed = fleet.berth(&["logs", &id]).await?;
        anyhow::ensure!(printed.contains("serving revision"), "so far: {printed}");
        Ok(printed)
    })
    .await;
    assert!(["line 1", "line 2", "line 3"].iter().all(|line| lines.contains(line)), "{lines}");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ps_lists_running_tasks() {
    if !require_docker() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    deploy(&fleet, "web", 2).await;
    let printed = fleet.berth(&["ps"]).await.unwrap();
    assert_eq!(printed.lines().filter(|line| line.contains("RUNNING")).count(), 2, "{printed}");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_deploys_and_updates_a_compose_file() {
    if !require_hosts() {
        return;
    }
    // Use a separate host, because only one installation at a time can serve a host's DNS names.
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    let proxy = fleet.start_proxy_on_host(0).await.expect("start a proxy");
    let port = 8088;
    let shop =
        SocketAddr::new(fleet.address(Member::Agent(0)).parse().expect("the host's address is valid"), port);
    let file = fleet.scratch("compose.yaml");
    let write = |revision: &str, more: &str| {
        let text = format!(
            "name: shop
services:
  web:
    image: berth-app:1
    ports: ['{port}:8080']
    environment: {{REVISION: {revision}, PEER: 'http://api:8080'}}
    depends_on: [api]
  api: {{image: 'berth-app:2', expose: [8080]}}
{more}"
        );
        std::fs::write(&file, text).unwrap();
    };
    let path = file.to_str().unwrap();
    write("one", "  old: {image: 'berth-app:1'}");
    fleet.berth(&["apply", "-f", path]).await.unwrap();
    until("the others are reached by name", SOON, async || {
        let own = read(shop, "/", &mut None)?;
        anyhow::ensure!(own.contains("revision=one\n"), "{own}");
        read(shop, "/ask?at=PEER", &mut None).map(drop)
    })
    .await;
    let again = fleet.berth(&["apply", "-f", path]).await.unwrap();
    assert!(again.lines().all(|line| line.starts_with("= ")), "{again}");
    write("two", "");
    let planned = fleet.berth(&["apply", "-f", path, "--prune", "--dry-run"]).await.unwrap();
    let changed: Vec<&str> = planned.lines().filter(|line| !line.starts_with("= ")).collect();
    assert_eq!(changed, ["~ task definition shop-web", "~ service shop-web", "- service shop-old"]);
    fleet.berth(&["apply", "-f", path, "--prune"]).await.unwrap();
    until("it is another one", SOON, async || {
        let own = read(shop, "/", &mut None)?;
        anyhow::ensure!(own.contains("revision=two\n"), "{own}");
        Ok(())
    })
    .await;
    assert!(!fleet.berth(&["service", "list"]).await.unwrap().contains("shop-old"));
    drop(proxy);
    fleet.finish().await;
}
