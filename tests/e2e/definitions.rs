//! Tests a task definition that combines many settings that could interfere with each other, as seen from inside its
//! containers.

use anyhow::{Context as _, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_hosts, require_shell_image};
use serde_json::json;

use super::SOON;

/// The script of the `app` container: it prints the effect of each setting, one per line, and then becomes healthy.
const APP: &str = "
cat /run/secrets/db; echo
echo $FROM_FILE $OWN $DB
cat /shared/ready /proc/sys/net/ipv4/tcp_keepalive_time /proc/sys/kernel/msgmax
ulimit -n
id -u
touch /scratch/mine && echo scratch
touch /mine 2>&1 | grep -o Read-only
touch /dev/shm/seen
exec sleep 3600
";
const APP_OUTPUT: &str =
    "opens-the-door\nfile own opens-the-door\nready\n77\n4096\n1024\n1000\nscratch\nRead-only\n";

/// The script of the `peer` container: it prints the state that it shares with the `app` container.
const PEER: &str = "
cat /proc/sys/net/ipv4/tcp_keepalive_time /proc/sys/kernel/msgmax
ls /dev/shm
(echo x > /shared/ready) 2>&1 | grep -o Read-only
ps | grep -v grep | grep -o 'sleep 3600'
exec sleep 1800
";
const PEER_OUTPUT: &str = "77\n4096\nseen\nRead-only\nsleep 3600\n";

fn definition() -> serde_json::Value {
    let shared = |read_only: bool| json!({"sourceVolume": "shared", "containerPath": "/shared", "readOnly": read_only});
    let run = |script: &str| json!(["sh", "-c", script]);
    json!({
        "family": "crowded",
        "networkMode": "awsvpc",
        "pidMode": "task",
        "ipcMode": "task",
        "cpu": "512",
        "memory": "256",
        "executionRoleArn": "arn:aws:iam::000000000000:role/execution",
        "volumes": [{"name": "shared"}],
        "containerDefinitions": [
            {
                "name": "peer", "image": "berth-shell:1", "command": run(PEER),
                "dependsOn": [{"containerName": "app", "condition": "HEALTHY"}],
                "mountPoints": [shared(true)],
            },
            {
                "name": "app", "image": "berth-shell:1", "command": run(APP),
                "memoryReservation": 32, "stopTimeout": 2, "user": "1000:1000",
                "dependsOn": [{"containerName": "setup", "condition": "SUCCESS"}],
                "environment": [{"name": "OWN", "value": "own"}],
                "environmentFiles": [{"type": "s3", "value": "arn:aws:s3:::config/app.env"}],
                "secrets": [{"name": "DB", "valueFrom": "db"}, {"name": "/run/secrets/db", "valueFrom": "db"}],
                "mountPoints": [shared(false)],
                "readonlyRootFilesystem": true,
                "linuxParameters": {
                    "initProcessEnabled": true,
                    "tmpfs": [{"containerPath": "/scratch", "size": 1, "mountOptions": ["mode=1777"]}],
                    "capabilities": {"drop": ["ALL"]},
                },
                "dockerSecurityOptions": ["no-new-privileges"],
                "systemControls": [
                    {"namespace": "net.ipv4.tcp_keepalive_time", "value": "77"},
                    {"namespace": "kernel.msgmax", "value": "4096"},
                ],
                "ulimits": [{"name": "nofile", "softLimit": 1024, "hardLimit": 2048}],
                "restartPolicy": {"enabled": true},
                "healthCheck": {"command": ["CMD-SHELL", "test -f /dev/shm/seen"], "interval": 5},
            },
            {
                "name": "setup", "image": "berth-shell:1", "essential": false, "mountPoints": [shared(false)],
                "command": run("echo ready > /shared/ready"),
            },
        ],
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn combined_task_definition_settings_all_take_effect() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    for (name, value) in [("db", "opens-the-door"), ("/s3/config/app.env", "FROM_FILE=file\nOWN=file")] {
        fleet.berth(&["parameter", "put", name, value]).await.expect("put a parameter");
    }
    let file = tempfile::NamedTempFile::new().expect("the temporary file is created");
    std::fs::write(file.path(), definition().to_string()).expect("the file is written");
    let path = file.path().to_str().expect("the path is UTF-8");
    fleet.berth(&["task-definition", "register", "-f", path]).await.expect("register the task definition");
    let arn = fleet.start_awsvpc_task("crowded", 0, &[]).await.expect("start the task");
    let (task, _) = until("the task runs", SOON, async || fleet.task_with_address(&arn).await).await;
    assert_eq!(task.health_status(), ecs::HealthStatus::Healthy);
    let printed = async |name: &str| {
        let container = task.containers.iter().find(|one| one.name() == name).context("it is one")?;
        fleet.engine(0).docker(&["logs", container.runtime_id()])
    };
    for (name, expected) in [("app", APP_OUTPUT), ("peer", PEER_OUTPUT)] {
        until("it says all that it has to say", SOON, async || {
            let printed = printed(name).await?;
            ensure!(printed == expected, "{name}: {printed}");
            Ok(())
        })
        .await;
    }
    fleet.finish().await;
}
