//! Tests of persistent volumes and `atMostOne` services, on hosts with real Docker daemons.

use std::fs;

use anyhow::{Result, ensure};
use berth_process::volume_archive::{self, TRAILER_BYTES, Trailer};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::command::run;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_hosts, require_shell_image};
use serde_json::{Value, json};

use super::{LATER, SOON};

const FILL: &str = "cd /rows && head -c 3000000 /dev/urandom >table && ln table hard && ln -s table soft && mkfifo pipe && \
                    truncate -s 5G sparse && chown 70:71 . table && chmod 4750 table && chmod 700 . && echo 1 | tee /files/a /inner/c >/notes/b";
const LIST: &str = "cd /rows && stat -c '%N %F %a %u:%g' . * && stat -c '%h %s %Y' table && du sparse && sha256sum table /files/* /notes/* /inner/*";

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_survives_moves_backups_and_the_loss_of_its_host() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let mut fleet = Fleet::builder().agents(2).on_hosts().start().await;
    let shared = json!({"scope": "shared", "autoprovision": true, "labels": {"berth.volume": "rows"}});
    let volumes = json!([
        {"name": "rows", "dockerVolumeConfiguration": shared},
        // Both hosts see the same directory for `files`, but separate ones for `notes`, because each host has its own
        // `/run/containerd`.
        {"name": "files", "host": {"sourcePath": fleet.scratch("files")}},
        {"name": "notes", "host": {"sourcePath": "/run/containerd/project/notes"}},
        {"name": "inner", "host": {"sourcePath": "/run/containerd/project/notes/.inner"}},
    ]);
    register(
        &fleet,
        volumes,
        json!({"berth.volume.files": "files", "berth.volume.notes": "notes", "berth.volume.inner": "inner"}),
    )
    .await;
    fleet.berth(&["service", "create", "db", "-t", "db"]).await.unwrap();
    let (first, content) = shell(&fleet, &format!("{FILL} && {LIST}")).await;
    let second = 1 - first;
    let ids = [0, 1].map(|agent| fleet.instance(agent).to_owned());
    let backup = fleet.scratch("rows.tar").display().to_string();

    // A volume move never overwrites data that Berth did not put on the target host.
    let foreign =
        ["run", "--rm", "--network=none", "-v", "rows:/rows", "berth-shell:1", "touch", "/rows/theirs"];
    fleet.engine(second).docker(&foreign).unwrap();
    assert_fails(&fleet, &["volume", "move", "rows"], "other data").await;
    assert_eq!(shell(&fleet, LIST).await, (first, content.clone()));
    fleet.engine(second).docker(&["volume", "rm", "rows"]).unwrap();

    // A new leader resumes a volume move that is in progress.
    let leader = Member::Controller(fleet.leader().await);
    assert_fails(
        &fleet,
        &["instance", "drain", &ids[first], "--move-volumes", "--timeout", "0s"],
        "in progress",
    )
    .await;
    until("the copy begins", SOON, async || {
        let status = describe(&fleet, "rows").await?["operation"]["status"].take();
        ensure!(status != "PREPARING" && status != "STOPPING");
        Ok(())
    })
    .await;
    fleet.kill(leader);
    fleet.start(leader).await;
    until("the move ends", SOON, async || {
        let volume = describe(&fleet, "rows").await?;
        ensure!(volume["operation"]["status"] == "SUCCEEDED", "{volume}");
        Ok(())
    })
    .await;
    assert_eq!(shell(&fleet, LIST).await, (second, content.clone()));
    assert_eq!(describe(&fleet, "rows").await.unwrap()["operation"]["checksum"].as_str().unwrap().len(), 64);
    assert!(fleet.engine(first).docker(&["volume", "inspect", "rows"]).is_err(), "the old copy is removed");
    fleet.berth(&["instance", "activate", &ids[first]]).await.unwrap();

    fleet.berth(&["volume", "backup", "rows", &backup, "--live"]).await.unwrap();
    fleet.berth(&["volume", "backup", "rows", &backup]).await.unwrap();
    assert!(run(&format!("tar -tf {backup}")).unwrap().contains("./table"));
    shell(&fleet, "echo changed >/rows/table; touch /rows/later").await;
    assert_fails(&fleet, &["volume", "restore", "files", &backup], "a backup of volume rows").await;
    let truncated = fleet.scratch("truncated.tar").display().to_string();
    fs::write(&truncated, &fs::read(&backup).unwrap()[..100_000]).unwrap();
    assert_fails(&fleet, &["volume", "restore", "rows", &truncated], "truncated or").await;
    // The CLI accepts a backup whose digest of the file tree is wrong. Only the host detects the mismatch, after
    // unpacking the backup.
    let mismatched = fleet.scratch("mismatched.tar").display().to_string();
    fs::write(&mismatched, with_wrong_tree_digest(&fs::read(&backup).unwrap())).unwrap();
    assert_fails(&fleet, &["volume", "restore", "rows", &mismatched, "--to", &ids[first]], "do not match")
        .await;
    until("the failed import leaves no volume", SOON, async || {
        ensure!(fleet.engine(first).docker(&["volume", "inspect", "rows"]).is_err());
        Ok(())
    })
    .await;
    fleet.berth(&["volume", "restore", "rows", &backup]).await.unwrap();
    assert_eq!(shell(&fleet, LIST).await, (second, content.clone()));

    fleet.power_off(Member::Agent(second));
    wait_for_output(&fleet, &["service", "events", "db"], "is on an instance that is not connected").await;
    assert_eq!(fleet.containers(first).unwrap(), []);
    assert_fails(&fleet, &["volume", "release", "rows", "--to", &ids[first]], "has no data").await;
    fleet.berth(&["volume", "restore", "rows", &backup, "--to", &ids[first]]).await.unwrap();
    for path in ["files", "notes", "inner"] {
        fleet.berth(&["volume", "release", path, "--to", &ids[first]]).await.unwrap();
    }
    assert_eq!(shell(&fleet, LIST).await, (first, content));

    // If a volume's data has disappeared from its host, it is not silently replaced by an empty volume.
    fleet.scale("db", 0).await.unwrap();
    wait_for_output(&fleet, &["volume", "describe", "rows"], "AVAILABLE").await;
    fleet.engine(first).docker(&["container", "prune", "--force"]).unwrap();
    fleet.engine(first).docker(&["volume", "rm", "rows"]).unwrap();
    fleet.scale("db", 1).await.unwrap();
    wait_for_output(&fleet, &["events"], "the Docker volume rows is missing").await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_configured_at_launch_can_outlive_its_task() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    register(&fleet, json!([{"name": "rows", "configuredAtLaunch": true}]), json!({})).await;
    let volumes = json!([{"name": "rows", "managedEBSVolume": {"roleArn": "any", "sizeInGiB": 1, "volumeType": "gp3"}}]);
    send(
        &fleet,
        &["service", "create", "db", "-t", "db", "-f", "-"],
        json!({"volumeConfigurations": volumes}),
    )
    .await;
    assert_eq!(shell(&fleet, "grep -c ' /rows ' /proc/mounts").await.1.trim(), "1");

    let policy = ecs::TaskManagedEbsVolumeTerminationPolicy { delete_on_termination: Some(false) };
    let ebs =
        ecs::TaskManagedEbsVolumeConfiguration { termination_policy: Some(policy), ..Default::default() };
    let command = ecs::ContainerOverride {
        name: Some("db".into()),
        command: vec!["touch".into(), "/rows/result".into()],
        ..Default::default()
    };
    let request = ecs::RunTaskRequest {
        task_definition: Some("db".into()),
        volume_configurations: vec![ecs::TaskVolumeConfiguration {
            name: Some("rows".into()),
            managed_ebs_volume: Some(ebs),
        }],
        overrides: Some(ecs::TaskOverride { container_overrides: vec![command], ..Default::default() }),
        ..Default::default()
    };
    fleet.api().tasks.run_task(request).await.unwrap();
    wait_for_output(&fleet, &["volume", "list"], "AVAILABLE").await;
    let name = fleet.berth(&["volume", "list", "-o", "name"]).await.unwrap().trim().to_owned();
    assert!(
        !fleet.engine(0).docker(&["volume", "inspect", &name]).unwrap().contains("berth.task"),
        "the cleanup would remove it"
    );
    let backup = fleet.scratch("result.tar").display().to_string();
    fleet.berth(&["volume", "backup", &name, &backup]).await.unwrap();
    assert!(run(&format!("tar -tf {backup}")).unwrap().contains("./result"));
    fleet.berth(&["volume", "delete", &name]).await.unwrap();
    assert!(fleet.engine(0).docker(&["volume", "inspect", &name]).is_err());
    assert_fails(&fleet, &["volume", "describe", &name], "has no volume").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_at_most_one_task_exits_before_replacement_even_with_a_frozen_agent() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(2).on_hosts().start().await;
    register(&fleet, json!([]), json!({})).await;
    fleet.berth(&["service", "create", "db", "-t", "db", "--at-most-one"]).await.unwrap();
    let (first, _) = shell(&fleet, "true").await;
    fleet.signal(Member::Agent(first), "STOP");
    until("the other host runs the task", LATER, async || {
        ensure!(!fleet.containers(1 - first)?.is_empty());
        Ok(())
    })
    .await;
    assert_eq!(fleet.containers(first).unwrap(), []);
    fleet.signal(Member::Agent(first), "CONT");
    wait_for_output(&fleet, &["events"], "is STOPPED").await;
    assert_eq!(shell(&fleet, "true").await.0, 1 - first);

    fleet.signal(Member::Controller(0), "STOP");
    until("the lease expires", LATER, async || {
        ensure!(fleet.containers(1 - first)?.iter().all(|container| !container.running));
        Ok(())
    })
    .await;
    fleet.signal(Member::Controller(0), "CONT");
    wait_for_output(&fleet, &["ps", "--all", "-o", "json"], "could not renew its lease").await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

fn with_wrong_tree_digest(backup: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let archive = volume_archive::copy(&backup[..backup.len() - TRAILER_BYTES], &mut bytes);
    bytes.extend(
        Trailer { archive: archive.expect("the archive is in memory"), tree: Some([1; 32]) }.to_bytes(),
    );
    bytes
}

/// Registers the task definition `db`, which mounts each volume at a path named after the volume.
pub(super) async fn register(fleet: &Fleet, volumes: Value, labels: Value) {
    let names = volumes.as_array().into_iter().flatten().filter_map(|volume| volume["name"].as_str());
    let mounts: Vec<_> =
        names.map(|name| json!({"sourceVolume": name, "containerPath": format!("/{name}")})).collect();
    let container = json!({"name": "db", "image": "berth-shell:1", "memory": 64, "mountPoints": mounts, "dockerLabels": labels});
    let definition = json!({"family": "db", "volumes": volumes, "containerDefinitions": [container]});
    send(fleet, &["task-definition", "register", "-f", "-"], definition).await;
}

pub(super) async fn send(fleet: &Fleet, arguments: &[&str], request: Value) {
    let output = fleet.berth_piped(arguments, request.to_string().as_bytes()).await.expect("berth runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Waits for the task of `db` to run, and runs a script in it. Returns the number of the task's agent and the script's
/// output.
pub(super) async fn shell(fleet: &Fleet, script: &str) -> (usize, String) {
    let task = until("db runs", LATER, async || fleet.running("db", 1).await).await.remove(0);
    let agent = fleet.agent_of(&task).expect("the task is on a known host");
    let output = fleet.engine(agent).docker(&["exec", task.containers[0].runtime_id(), "sh", "-c", script]);
    (agent, output.expect("the script succeeds"))
}

pub(super) async fn describe(fleet: &Fleet, name: &str) -> Result<Value> {
    Ok(fleet.berth_json(&["volume", "describe", name]).await?["volumes"][0].take())
}

pub(super) async fn wait_for_output(fleet: &Fleet, arguments: &[&str], text: &str) {
    until(text, LATER, async || {
        let output = fleet.berth(arguments).await?;
        ensure!(output.contains(text), "{output}");
        Ok(())
    })
    .await;
}

pub(super) async fn assert_fails(fleet: &Fleet, arguments: &[&str], text: &str) {
    let error = format!("{:#}", fleet.berth(arguments).await.expect_err(text));
    assert!(error.contains(text), "{error}");
}
