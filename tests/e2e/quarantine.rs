//! What follows from a finding, with real containers: the chat message, the CLI and quarantine.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecs::v1::Task;
use berth_tests::harness::api::id_of;
use berth_tests::harness::client::Client;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::monitoring::{RUN_COPY, require_sensor};
use berth_tests::harness::wait::until;
use serde_json::{Value, json};

use crate::LATER;
use crate::chat::Chat;

/// Runs a copy from a folder whose name has markup of terminals and chats.
const RUN_MARKUP: &str =
    r#"d=$(printf '/tmp/<!here>\033[2J```'); mkdir "$d"; cp /bin/busybox "$d/true"; "$d/true""#;

async fn start() -> Result<(Fleet, Chat)> {
    let builder = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LATER * 8);
    let fleet = builder.agent_flag("--container-cleanup-wait=1s").start().await;
    // The test has the first address in the hosts' network.
    let [a, b, c, _] = fleet.address(Member::Controller(0)).parse::<Ipv4Addr>()?.octets();
    let chat = Chat::subscribe(&fleet, Ipv4Addr::new(a, b, c, 1)).await?;
    Ok((fleet, chat))
}

async fn berth(fleet: &Fleet, line: &str) -> Result<String> {
    fleet.berth(&Vec::from_iter(line.split_whitespace())).await
}

/// Registers a web server that runs a copied program once `/tmp/go` exists, and deletes it on its stop signal.
async fn register(fleet: &Fleet, family: &str, mode: &str, volumes: Value) -> Result<()> {
    let script = format!(
        "trap 'rm /tmp/true; exit' TERM; /berth-app & until [ -e /tmp/go ]; do sleep 0.2; done; {RUN_COPY}; wait"
    );
    let mounts = Vec::from_iter(
        volumes.get(0).map(|it| json!({"sourceVolume": it["name"], "containerPath": "/data"})),
    );
    let container = json!({
        "name": "app", "image": "berth-shell:1", "memory": 64, "command": ["sh", "-c", script], "mountPoints": mounts,
        "portMappings": [{"name": "http", "containerPort": 8080}],
    });
    let definition = json!({"family": family, "networkMode": mode, "containerDefinitions": [container], "volumes": volumes});
    let output = fleet.berth_piped(&["td", "register", "-f", "-"], definition.to_string().as_bytes()).await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// Makes a task misbehave, and waits until its record has `status`.
async fn provoke(fleet: &Fleet, task: &str, status: &str) -> Result<Task> {
    let id = id_of(task);
    until(&format!("task {id} is {status}"), LATER, async || {
        // This fails before the task runs, and after it is killed.
        let _ = berth(fleet, &format!("exec --force {id} -- touch /tmp/go")).await;
        let shown = berth(fleet, "monitor status").await?;
        ensure!(shown.contains(&format!("{status} task {id}")), "{shown}");
        Ok(())
    })
    .await;
    fleet.api().task(id).await
}

fn check_evidence(fleet: &Fleet, task: &Task) -> Result<()> {
    let container = &task.containers[0];
    ensure!(task.stopped_reason().starts_with("Quarantined") && container.exit_code == Some(137), "{task:?}");
    let changes = fleet.engine(0).docker(&["diff", container.runtime_id()])?;
    ensure!(changes.contains("A /tmp/true"), "{changes}");
    let copy = fleet.scratch("evidence");
    fleet.engine(0).docker(&["export", "--output", &copy.to_string_lossy(), container.runtime_id()]).map(drop)
}

async fn release(fleet: &Fleet, task: &Task) -> Result<()> {
    berth(fleet, &format!("monitor release {}", id_of(task.task_arn()))).await?;
    until("the released container is removed", LATER, async || {
        let left = fleet.engine(0).docker(&["ps", "--all", "--quiet", "--no-trunc"])?;
        ensure!(!left.contains(task.containers[0].runtime_id()));
        Ok(())
    })
    .await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_program_is_reported_in_a_chat_and_quarantined_on_request() -> Result<()> {
    if !require_sensor() {
        return Ok(());
    }
    let (fleet, chat) = Box::pin(start()).await?;
    let listed = fleet.berth_output(&["finding", "list"]).await?;
    assert!(String::from_utf8_lossy(&listed.stderr).contains("Runtime Monitoring is off"), "{listed:?}");
    berth(&fleet, "monitor enable --timeout 2m").await?;
    fleet.register_script("job", &format!("{RUN_MARKUP}; exec sleep 900"), json!({})).await?;
    let spared = fleet.start_task_on("job", 0).await?;
    let message = chat.message("Medium finding in cluster default").await;
    assert!(message.contains("/tmp/&lt;!here&gt;") && message.matches('`').count() == 6, "{message}");
    let (_, command) = message.split_once("Details: berth ").context("the message has a command")?;
    for shown in [berth(&fleet, command).await?, berth(&fleet, "finding list --severity medium").await?] {
        assert!(shown.contains("NewBinaryExecuted") && shown.contains("/tmp/<!here>"), "{shown}");
        assert!(!shown.contains('\u{1b}'), "{shown:?}");
    }
    assert_eq!(berth(&fleet, "finding list --severity high -o name").await?, "");
    berth(&fleet, &command.replace("describe", "archive")).await?;
    assert_eq!(berth(&fleet, "finding list -o name").await?, "");

    berth(&fleet, "monitor enable --quarantine medium --timeout 2m").await?;
    register(&fleet, "direct", "host", json!([])).await?;
    let task = provoke(&fleet, &fleet.start_task_on("direct", 0).await?, "QUARANTINED").await?;
    chat.message("was quarantined").await;
    check_evidence(&fleet, &task)?;
    release(&fleet, &task).await?;
    assert_eq!(fleet.api().task(&spared).await?.desired_status(), "RUNNING");
    berth(&fleet, "monitor disable").await?;
    assert_eq!(fleet.berth_output(&["monitor", "status"]).await?.status.code(), Some(1));
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn services_keep_serving_and_evidence_outlasts_an_agent_restart() -> Result<()> {
    if !require_sensor() {
        return Ok(());
    }
    let (mut fleet, chat) = Box::pin(start()).await?;
    let proxy = fleet.start_proxy_on_host(0).await?;
    berth(&fleet, "monitor enable --quarantine medium --timeout 2m").await?;
    berth(&fleet, "cluster update default --namespace test").await?;
    let volume =
        json!([{"name": "data", "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": true}}]);
    register(&fleet, "db", "bridge", volume).await?;
    register(&fleet, "web", "awsvpc", json!([])).await?;
    register(&fleet, "pair", "bridge", json!([])).await?;
    register(&fleet, "fixed", "host", json!([])).await?;
    for service in [
        "db -t db",
        "fixed -t fixed --minimum-healthy-percent 0",
        "pair -t pair -n 2",
        "web -t web --port 8080 --expose 8081 --connect http --subnet subnet-1",
    ] {
        berth(&fleet, &format!("service create {service} --wait")).await?;
    }
    // Its replacement fits nowhere, because it holds the only host's port.
    let needed = provoke(&fleet, fleet.running("fixed", 1).await?[0].task_arn(), "REPLACING").await?;
    let client = Client::repeat_get(SocketAddr::new(fleet.address(Member::Agent(0)).parse()?, 8081), "/");
    let mut kept = Vec::new();
    for (service, count) in [("pair", 2), ("web", 1), ("web", 1), ("web", 1)] {
        let task = fleet.running(service, count).await?.remove(0);
        kept.push(provoke(&fleet, task.task_arn(), "QUARANTINED").await?);
        until("it is replaced", LATER, async || fleet.running(service, count).await).await;
    }
    for (service, reason) in [("web", "3 tasks of the service were quarantined"), ("db", "the same volume")] {
        let task = fleet.running(service, 1).await?.remove(0);
        assert_eq!(provoke(&fleet, task.task_arn(), "DECLINED").await?.desired_status(), "RUNNING");
        chat.message(reason).await;
    }
    assert_eq!(fleet.api().task(needed.task_arn()).await?.desired_status(), "RUNNING");
    // A request that a task is serving when it is killed may fail.
    let results = client.finish();
    assert!(results.successes > 0 && results.failures.len() <= 3, "{:?}", results.failures);

    fleet.register_script("shell", "/act reverse-shell; exec sleep 900", json!({})).await?;
    fleet.start_task_on("shell", 0).await?;
    let message = chat.message("High finding").await;
    let shown = berth(&fleet, message.rsplit("Details: berth ").next().unwrap_or_default()).await?;
    assert!(shown.contains("127.0.0.1") && shown.contains("Remote port"), "{shown}");

    fleet.allow_disturbance();
    fleet.kill(Member::Agent(0));
    chat.message("Runtime Monitoring has a gap on host").await;
    assert_eq!(fleet.berth_output(&["monitor", "status"]).await?.status.code(), Some(1));
    fleet.start(Member::Agent(0)).await;
    chat.message("Runtime Monitoring covers host").await;
    release(&fleet, &kept[3]).await?;
    kept[..3].iter().try_for_each(|task| check_evidence(&fleet, task))?;
    drop(proxy);
    fleet.finish().await;
    Ok(())
}
