//! Tests that hosts join with a token and get their own credential, which is renewed and can be revoked.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{command, require_docker};
use serde_json::Value;

use crate::SOON;

mod confinement;

const WRITE_ONLY: [&str; 2] = ["--start", "none"];

/// A guard that, when dropped, stops the processes that `berth join` started in this directory.
struct Background(PathBuf);

impl Drop for Background {
    fn drop(&mut self) {
        for file in ["berth-agent.pid", "berth-proxy.pid"] {
            if let Ok(Ok(pid)) = std::fs::read_to_string(self.0.join(file)).map(|text| text.trim().parse()) {
                command::signal(pid, "KILL");
            }
        }
    }
}

async fn host(fleet: &Fleet, id: &str) -> Result<Value> {
    let listed = fleet.berth_json(&["host", "list"]).await?;
    let found = listed["hosts"].as_array().into_iter().flatten().find(|host| host["hostId"] == id);
    found.cloned().ok_or_else(|| anyhow::anyhow!("{id} is not in {listed}"))
}

/// Waits until the host's key is next renewed and its agent is connected.
async fn renewal(fleet: &Fleet, id: &str) {
    let before = host(fleet, id).await.expect("the request succeeds")["renewedAt"].clone();
    until("the key is renewed", SOON, async || {
        let host = host(fleet, id).await?;
        ensure!(host["renewedAt"] != before && host["agentConnected"] == true, "{host}");
        Ok(())
    })
    .await;
}

#[track_caller]
fn assert_fails(result: Result<String>, text: &str) {
    let error = format!("{:#}", result.expect_err("the command fails"));
    assert!(error.contains(text), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_limited_by_its_pin_secret_uses_and_lifetime() {
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    let short = until("tokens can be created", SOON, async || fleet.join_token(&["--ttl", "1s"]).await).await;
    let command = fleet.join_token(&["--uses", "2", "--no-proxy"]).await.unwrap();
    let token = command.last().unwrap();
    let changed = |at: usize, value: String| [&command[..at], &[value], &command[at + 1..]].concat();
    let wrong_pin = changed(4, format!("sha256:{}", "0".repeat(64)));
    assert_fails(fleet.join_host(&wrong_pin, "a", &WRITE_ONLY).await, "does not match the pin");
    assert_fails(fleet.join_host(&changed(6, format!("{token}x")), "a", &WRITE_ONLY).await, "is not valid");

    let first = fleet.join_host(&command, "a", &WRITE_ONLY).await.unwrap();
    // Simulate a join that was interrupted after it had written only its keys.
    std::fs::remove_file(fleet.scratch("a").join("agent.json")).unwrap();
    assert_eq!(fleet.join_host(&command, "a", &WRITE_ONLY).await.unwrap(), first);
    assert!(!fleet.scratch("a").join("proxy.json").exists());
    std::fs::rename(fleet.scratch("a"), fleet.scratch("moved")).unwrap();
    assert_fails(fleet.join_host(&command, "a", &WRITE_ONLY).await, "is already named a");
    std::fs::remove_dir_all(fleet.scratch("a")).unwrap();
    std::fs::rename(fleet.scratch("moved"), fleet.scratch("a")).unwrap();
    assert_ne!(fleet.join_host(&command, "b", &WRITE_ONLY).await.unwrap(), first);
    assert_fails(fleet.join_host(&command, "c", &WRITE_ONLY).await, "has no uses left");
    assert_eq!(fleet.join_host(&command, "a", &WRITE_ONLY).await.unwrap(), first);

    until("the token expires", SOON, async || {
        ensure!(fleet.berth(&["join-token", "list"]).await?.contains("EXPIRED"));
        Ok(())
    })
    .await;
    assert_fails(fleet.join_host(&short, "c", &WRITE_ONLY).await, "has expired");
    fleet.berth(&["join-token", "delete", token]).await.unwrap();
    assert_fails(fleet.join_host(&command, "c", &WRITE_ONLY).await, "is not valid");
    assert_fails(fleet.berth(&["join-token", "create", "--cluster", "missing"]).await, "ClusterNotFound");
    assert_eq!(fleet.files_with(token.split_once('.').unwrap().1), Vec::<PathBuf>::new());
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joined_host_renews_its_key_survives_a_restore_and_is_revoked() {
    if !require_docker() {
        return;
    }
    let mut fleet =
        Fleet::builder().controllers(1).agents(0).controller_flag("--host-key-renewal 1s").start().await;
    fleet.allow("recovering the cluster from");
    fleet.berth(&["cluster", "create", "edge"]).await.unwrap();
    let token = async || fleet.join_token(&["--cluster", "edge"]).await;
    let command = until("tokens can be created", SOON, token).await;
    let _processes = Background(fleet.scratch("a"));
    let flags = "--zone a --proxy-flag=--ops-listen=127.0.0.1:0 -- --ops-listen 127.0.0.1:0 --task-network false \
                 --task-endpoint false";
    let flags: Vec<&str> = ["--start", "background"].into_iter().chain(flags.split_whitespace()).collect();
    let id = fleet.join_host(&command, "a", &flags).await.unwrap();
    let instance = host(&fleet, &id).await.unwrap()["containerInstanceId"].as_str().unwrap().to_owned();
    assert!(
        fleet
            .berth(&["instance", "list", "--cluster", "edge", "-o", "name"])
            .await
            .unwrap()
            .contains(&instance)
    );

    let backup = fleet.scratch("backup").display().to_string();
    fleet.berth(&["backup", "save", &backup]).await.unwrap();
    renewal(&fleet, &id).await;
    assert_eq!(fleet.join_host(&command, "a", &flags[..2]).await.unwrap(), id, "the flags are preserved");
    renewal(&fleet, &id).await;
    fleet.kill(Member::Controller(0));
    fleet.lose_disk(Member::Controller(0));
    fleet.start_with(Member::Controller(0), &["--restore", &backup]).await;
    until("the backup is restored", SOON, async || host(&fleet, &id).await).await;
    renewal(&fleet, &id).await;

    let log = |program: &str| std::fs::read_to_string(fleet.scratch("a").join(program).with_extension("log"));
    fleet.berth(&["host", "revoke", "a"]).await.unwrap();
    until("both sessions end", SOON, async || {
        ensure!(log("berth-agent")?.contains("is revoked") && log("berth-proxy")?.contains("is revoked"));
        Ok(())
    })
    .await;
    assert_fails(fleet.join_host(&command, "a", &flags).await, "has no uses left");
    let command = fleet.join_token(&["--cluster", "edge"]).await.unwrap();
    let second = fleet.join_host(&command, "a", &flags).await.unwrap();
    assert_ne!(second, id);
    assert_eq!(host(&fleet, &second).await.unwrap()["containerInstanceId"], instance);
    fleet.finish().await;
}
