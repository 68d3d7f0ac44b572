//! Tests of what the runtime sensor detects. Every action is harmless, and stays inside the test's own containers.
//!
//! The events of one container are reported in order. So a test shows that an action gives no finding by waiting for the
//! finding of a later action.

mod coverage;
mod delivery;
mod normal;

use anyhow::{Result, ensure};
use berth_tests::harness::api::id_of;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::monitoring::{NEW_BINARY, RUN_COPY, facts, require_sensor};
use berth_tests::harness::wait::until;
use serde_json::{Value, json};

use super::LATER;

const IDLE: &str = "exec sleep 3600";
const MARKER: &str = "a-secret-marker";

/// Ordinary things that resemble the next script.
const NORMAL: &str = "chmod 755 / /tmp; mkdir -p /var/run
    chmod 775 /bin/busybox /bin/bash; /bin/true; /bin/bash -c true; /act load /bin/busybox
    /act serve sh -c true; /act terminal sh -i; /act as-user true; /act socket /var/run/other.sock
    (cd /proc/self/fd); (echo >/proc/self/fd/7) 7>/tmp/log";
const SUSPICIOUS: &str = r#"for place in tmp memory volume; do cp /act /$place/copy; /$place/copy nothing $SECRET; done
    echo '#!/bin/sh' >/tmp/script; chmod +x /tmp/script; cd /tmp; ./script
    odd=$(printf '/tmp/<b>\033[2J'); cp /act "$odd"; "$odd" nothing
    /act load /tmp/copy; /act memory copy; /act memory runc; /act reverse-shell; /act serve sh -i
    /act socket /var/run/docker.sock; cp /act /tmp/root; chmod 4755 /tmp/root; /act as-user /tmp/root nothing
    /act debug; (echo >/proc/self/fd/7) 7>/tmp/runc; echo >/tmp/release_agent"#;

/// A running task with one container.
struct Target {
    task: String,
    container: String,
}

async fn run(fleet: &Fleet, family: &str, agent: usize) -> Target {
    running(fleet, &fleet.start_task_on(family, agent).await.expect("the task is placed")).await
}

async fn running(fleet: &Fleet, task: &str) -> Target {
    until("the task runs", LATER, async || {
        let task = fleet.api().task(task).await?;
        ensure!(task.last_status() == "RUNNING", "{task:?}");
        Ok(Target {
            task: id_of(task.task_arn()).to_owned(),
            container: task.containers[0].runtime_id().to_owned(),
        })
    })
    .await
}

async fn shell(fleet: &Fleet, task: &str, script: &str) -> Result<String> {
    fleet.berth(&["exec", task, "--force", "--", "sh", "-ec", script]).await
}

fn details(finding: &Value) -> &Value {
    &finding["service"]["runtimeDetails"]
}

/// Returns a finding's short type, file, origin and count.
fn summary(finding: &Value) -> String {
    let context = ["scriptPath", "libraryPath", "socketPath", "releaseAgentPath", "mountSource", "filePath"];
    let file = context.into_iter().find_map(|name| details(finding)["context"][name].as_str());
    let file = file.or_else(|| details(finding)["process"]["executablePath"].as_str()).unwrap_or_default();
    let (name, facts) = (id_of(finding["type"].as_str().unwrap_or_default()), facts(finding));
    format!("{name} {file} {} {}", facts["origin"].as_str().unwrap_or("-"), finding["service"]["count"])
}

/// Waits until there are exactly the findings with these summaries, and returns them in that order.
async fn expect(fleet: &Fleet, expected: &[&str]) -> Vec<Value> {
    until("exactly the expected findings exist", LATER, async || {
        let mut findings = fleet.findings().await?;
        findings.sort_by_cached_key(|finding| expected.iter().position(|line| *line == summary(finding)));
        let found: Vec<_> = findings.iter().map(summary).collect();
        ensure!(found == expected, "{found:#?}");
        Ok(findings)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn suspicious_actions_are_found_with_their_origin_and_similar_normal_ones_are_not() -> Result<()> {
    if !require_sensor() {
        return Ok(());
    }
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    let before_kib = fleet.memory_kib(Member::Agent(0)).unwrap();
    fleet.enable_monitoring().await;
    let after_kib = fleet.memory_kib(Member::Agent(0)).unwrap();
    assert!(after_kib < before_kib + (20 << 10), "the agent grew from {before_kib} to {after_kib} KiB");
    let extra = json!({
        "environment": [{"name": "SECRET", "value": MARKER}],
        "healthCheck": {"command": ["CMD-SHELL", "test -e /tmp/release_agent"], "interval": 5, "startPeriod": 120},
        "linuxParameters": {"tmpfs": [{"containerPath": "/memory", "size": 8, "mountOptions": ["exec"]}]},
    });
    fleet.register_script("web", &format!("set -e; {NORMAL}; {SUSPICIOUS}; {IDLE}"), extra).await?;
    let Target { task, container } = run(&fleet, "web", 0).await;
    until("the script has ended, and the health check has run", LATER, async || {
        let described = fleet.api().task(&task).await?;
        ensure!(described.health_status() == berth_proto::ecs::v1::HealthStatus::Healthy, "{described:?}");
        Ok(())
    })
    .await;
    // The background process acts only after its session has ended.
    let background = format!("mkfifo /tmp/go; (cat /tmp/go; {RUN_COPY}) >/dev/null 2>&1 & sha256sum /act");
    let sum = shell(&fleet, &task, &background).await?;
    fleet.engine(0).docker(&["exec", &container, "/bin/sh", "-c", "echo >/tmp/go"])?;

    let expected = [
        "NewBinaryExecuted /tmp/copy ENTRY_POINT 1",
        "NewBinaryExecuted /memory/copy ENTRY_POINT 1",
        "NewBinaryExecuted /volume/copy ENTRY_POINT 1",
        "NewBinaryExecuted /tmp/true SESSION 1",
        "ReverseShell /bin/busybox ENTRY_POINT 1",
        "NewBinaryExecuted /tmp/script ENTRY_POINT 1",
        r"NewBinaryExecuted /tmp/<b>\u{1b}[2J ENTRY_POINT 1",
        "NewLibraryLoaded /tmp/copy ENTRY_POINT 1",
        "FilelessExecution /memfd:copy ENTRY_POINT 1",
        "FilelessExecution /memfd:runc ENTRY_POINT 1",
        "SuspiciousShellCreated /bin/busybox ENTRY_POINT 1",
        "DockerSocketAccessed /var/run/docker.sock ENTRY_POINT 1",
        "NewBinaryExecuted /tmp/root ENTRY_POINT 1",
        "ElevationToRoot /tmp/root ENTRY_POINT 1",
        "PtraceAntiDebugging /act ENTRY_POINT 1",
        "ProcessInjection.Ptrace /act ENTRY_POINT 1",
        "ProcessInjection.Proc /act ENTRY_POINT 1",
        "RuncContainerEscape /proc/self/fd/7 ENTRY_POINT 1",
        "CGroupsReleaseAgentModified /tmp/release_agent ENTRY_POINT 1",
        "UnauthorizedExec /bin/busybox UNAUTHORIZED 1",
    ];
    let findings = expect(&fleet, &expected).await;
    for copy in &findings[..3] {
        let (process, resource) = (&details(copy)["process"], &copy["resource"]);
        assert_eq!(copy["type"], NEW_BINARY);
        assert_eq!(process["executableSha256"], sum[..64], "{copy}");
        assert!(
            process["lineage"][0]["name"] == "sh" && process["lineage"][0]["namespacePid"] == 1,
            "{copy}"
        );
        assert!(resource["ecsClusterDetails"]["taskDetails"]["arn"].to_string().contains(&task), "{copy}");
        assert_eq!(resource["containerDetails"]["name"], "app");
    }
    assert!(
        facts(&findings[3])["principal"].as_str().is_some_and(|it| it.starts_with("arn:")),
        "{}",
        findings[3]
    );
    assert_eq!(findings[4]["severity"], 8.0);
    let listed = fleet.berth(&["finding", "describe", findings[6]["id"].as_str().unwrap()]).await?;
    assert!(listed.contains("<b>"), "{listed}");
    for text in
        [json!(findings).to_string(), listed, fleet.log(Member::Agent(0)), fleet.log(Member::Controller(0))]
    {
        assert!(!text.contains(MARKER) && !text.contains('\x1b'), "{text:?}");
    }
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_docker_would_block_are_found_and_declared_ones_are_low() -> Result<()> {
    if !require_sensor() {
        return Ok(());
    }
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    fleet.enable_monitoring().await;
    let extra = json!({
        // The container's own list of descriptors, which leads nowhere else.
        "workingDirectory": "/proc/self/fd",
        "dockerSecurityOptions": ["seccomp=unconfined"],
        "linuxParameters": {"capabilities": {"add": ["SYS_PTRACE"]}, "initProcessEnabled": true},
    });
    fleet.register_script("tool", "/act invalid-calls && /act debug capable", extra).await?;
    fleet.berth(&["run", "tool"]).await?;
    let expected = [
        "ContainerMountsHostDirectory /dev/stand-in ENTRY_POINT 1",
        "RuncContainerEscape /proc/self/fd - 1",
        "KernelModuleLoaded /act ENTRY_POINT 1",
        "UserfaultfdUsage /act ENTRY_POINT 1",
        "PtraceAntiDebugging /act ENTRY_POINT 1",
        "ProcessInjection.Ptrace /act ENTRY_POINT 1",
        "ProcessInjection.VirtualMemoryWrite /act ENTRY_POINT 1",
        "ProcessInjection.Proc /act ENTRY_POINT 1",
    ];
    let findings = expect(&fleet, &expected).await;
    assert_eq!(details(&findings[0])["context"]["mountTarget"], "/nowhere");
    for declared in &findings[4..] {
        assert_eq!(declared["severity"], 2.0);
        assert_eq!(facts(declared)["declared"], "The task definition adds SYS_PTRACE.");
    }
    fleet.finish().await;
    Ok(())
}
