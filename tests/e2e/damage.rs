//! Damages the files of stopped servers in turn. Each server must heal or name a cure that works, and none may serve
//! wrong data. `BERTH_DAMAGE=raft/` limits a run to the files whose paths start like that.

#![expect(clippy::print_stderr, reason = "a failed test shows the case that it had reached")]

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::daemon::Namespaces;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{http, require_hosts, require_shell_image};
use serde_json::json;

use super::{LATER, SOON, volumes};

mod controllers;
mod files;

const LIMIT: Duration = Duration::from_mins(30);

/// Damage makes the servers and their libraries warn in many ways, so these tests check only how they end.
async fn finish(mut fleet: Fleet, members: &[Member]) {
    for member in members {
        fleet.stop(*member).await;
    }
}

/// Starts one host with a key of its own that has been renewed, and a service behind a load balancer.
async fn start_host() -> (Fleet, SocketAddr) {
    let builder = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT);
    let mut fleet = builder.controller_flag("--host-key-renewal 10s").start().await;
    fleet.move_to_own_credential(0).await.unwrap();
    let (port, group) = fleet.create_balancer("web").await.unwrap();
    fleet.register("web", "1", &[]).await.unwrap();
    fleet.create_balanced("web", 1, &group).await.unwrap();
    until("the service runs", LATER, async || fleet.running("web", 1).await.map(drop)).await;
    let address = format!("{}:{port}", fleet.address(Member::Agent(0))).parse().unwrap();
    (fleet, address)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_keeps_its_identity_and_its_containers_whichever_file_is_damaged() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let agent = Member::Agent(0);
    let (mut fleet, _address) = start_host().await;
    let dir = fleet.data_dir(agent);
    until("the key is renewed", SOON, async || Ok(std::fs::metadata(dir.join("agent-credential.json"))?))
        .await;
    let shared = json!({"scope": "shared", "autoprovision": true, "labels": {"berth.volume": "rows"}});
    volumes::register(&fleet, json!([{"name": "rows", "dockerVolumeConfiguration": shared}]), json!({}))
        .await;
    fleet.berth(&["service", "create", "db", "-t", "db"]).await.unwrap();
    volumes::shell(&fleet, "echo kept >/rows/table").await;
    let task = fleet.running("web", 1).await.unwrap().remove(0);
    let containers = fleet.containers(0).unwrap();
    fleet.stop(agent).await;
    for case in files::cases("agent", &dir) {
        eprintln!("{case:?}");
        case.apply(&dir);
        fleet.start(agent).await;
        until("the agent serves its task as the same instance", SOON, async || {
            ensure!(fleet.readiness(agent)?.ends_with("200"), "it is not ready");
            let instances = fleet.api().instances().await?;
            ensure!(instances.len() == 1 && instances[0].agent_connected(), "{instances:?}");
            // Without a log group, this goes through the agent to the container.
            fleet.berth(&["logs", berth_tests::harness::api::id_of(task.task_arn())]).await?;
            http::get(fleet.endpoint(&task)?, "/").await
        })
        .await;
        fleet.stop(agent).await;
        assert_eq!(fleet.containers(0).unwrap(), containers, "{case:?}");
    }
    fleet.start(agent).await;
    fleet.scale("web", 2).await.unwrap();
    let tasks = until("the host runs a further task", LATER, async || fleet.running("web", 2).await).await;
    assert!(tasks.iter().any(|other| other.task_arn == task.task_arn));
    let writer = fleet.running("db", 1).await.unwrap().remove(0);
    fleet.berth(&["task", "stop", writer.task_arn()]).await.unwrap();
    until("the volume has a new writer", LATER, async || {
        ensure!(fleet.running("db", 1).await?[0].task_arn != writer.task_arn);
        Ok(())
    })
    .await;
    assert_eq!(volumes::shell(&fleet, "cat /rows/table").await.1.trim(), "kept");
    let status = fleet.berth_output(&["status"]).await.unwrap();
    let status = String::from_utf8_lossy(&status.stdout);
    assert!(!status.contains("rolled-back") && !status.contains("host-copied"), "{status}");
    finish(fleet, &[agent, Member::Controller(0)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_routes_correctly_or_not_at_all_whichever_file_is_damaged() {
    if !require_hosts() {
        return;
    }
    let (mut fleet, address) = start_host().await;
    let mut proxy = fleet.start_joined_proxy("host-0", Some(0)).await.unwrap();
    let host: Namespaces = fleet.namespaces(Member::Agent(0)).unwrap();
    let dir = fleet.scratch("host-0").join("berth-proxy");
    let page = until("the proxy routes", SOON, async || http::get(address, "/").await).await;
    until("the key is renewed", SOON, async || Ok(std::fs::metadata(dir.join("proxy-credential.json"))?))
        .await;
    proxy.terminate(SOON).await.unwrap();
    for case in files::cases("proxy", &dir) {
        eprintln!("{case:?}");
        case.apply(&dir);
        let sessions = sessions_of_proxies(&fleet);
        // Until the controller continues, the proxy has only its files.
        fleet.signal(Member::Controller(0), "STOP");
        proxy.spawn(&host).unwrap();
        proxy.ready().await.unwrap();
        let from_files = http::get(address, "/").await;
        fleet.signal(Member::Controller(0), "CONT");
        assert!(from_files.as_ref().ok().is_none_or(|served| *served == page), "{case:?}: {from_files:?}");
        until("the proxy has a session and routes", SOON, async || -> Result<()> {
            ensure!(sessions_of_proxies(&fleet) > sessions, "it has no session");
            ensure!(http::get(address, "/").await? == page);
            Ok(())
        })
        .await;
        assert!(proxy.terminate(SOON).await.unwrap().success(), "{case:?}");
    }
    finish(fleet, &[Member::Agent(0), Member::Controller(0)]).await;
}

fn sessions_of_proxies(fleet: &Fleet) -> usize {
    fleet.log(Member::Controller(0)).matches("a proxy's session started").count()
}
