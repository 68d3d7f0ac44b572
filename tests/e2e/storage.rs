//! Tests of task storage: reserving ephemeral storage, enforcing it with quotas, and sharing EFS volumes between tasks.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::hosts::Quotas;
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_docker, require_nfs, require_quotas, require_shell_image};

use super::SOON;

const TASK_STORAGE_GIB: i32 = 21;

#[tokio::test(flavor = "multi_thread")]
async fn ephemeral_storage_is_reserved_and_enforced_with_btrfs_quotas() {
    assert_ephemeral_storage_enforced(Quotas::Btrfs, "quota").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ephemeral_storage_is_enforced_with_xfs_project_quotas() {
    assert_ephemeral_storage_enforced(Quotas::Xfs, "No space left").await;
}

async fn assert_ephemeral_storage_enforced(quotas: Quotas, rejection: &str) {
    if !require_quotas(quotas) || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder()
        .controllers(1)
        .agents(1)
        .on_hosts_with_quotas(quotas)
        .agent_flag("--disk-mib 45000 --reserve-disk-mib 5000")
        .start()
        .await;
    let instance = fleet.api().instances().await.expect("the request succeeds").remove(0);
    let disk = |resources: &[ecs::Resource]| {
        resources.iter().find(|resource| resource.name() == "DISK").map(ecs::Resource::integer_value)
    };
    assert_eq!(disk(&instance.registered_resources), Some(40_000));
    register(&fleet).await;

    let mut tasks = fleet.api().tasks;
    let request = ecs::RunTaskRequest { task_definition: Some("writer".to_owned()), ..Default::default() };
    let placed = tasks.run_task(request.clone()).await.expect("the request succeeds").into_inner();
    assert_eq!(placed.failures, []);
    let arn = placed.tasks[0].task_arn().to_owned();
    until("it runs", SOON, async || {
        let task = fleet.api().task(&arn).await?;
        ensure!(task.last_status() == "RUNNING", "{} {}", task.last_status(), task.stopped_reason());
        Ok(())
    })
    .await;
    let instance = fleet.api().instances().await.expect("the request succeeds").remove(0);
    assert_eq!(disk(&instance.remaining_resources), Some(40_000 - (TASK_STORAGE_GIB << 10)));
    let refused = tasks.run_task(request.clone()).await.expect("the request succeeds").into_inner();
    assert_eq!(refused.failures[0].reason(), "RESOURCE:DISK");

    let container = fleet.containers(0).expect("Docker lists the containers").remove(0);
    let take = |gib: i32, file: &str| {
        let line = format!("fallocate -l {gib}G /{file}");
        fleet.engine(0).docker(&["exec", &container.id, "sh", "-c", &line])
    };
    take(TASK_STORAGE_GIB - 1, "within").expect("the file fits within the quota");
    let beyond = take(2, "beyond").expect_err("the file exceeds the task's ephemeral storage");
    assert!(format!("{beyond:#}").contains(rejection), "{beyond:#}");

    let stop = ecs::StopTaskRequest { task: Some(arn), ..Default::default() };
    tasks.stop_task(stop).await.expect("the request succeeds");
    until("its disk is for others", SOON, async || {
        let placed = fleet.api().tasks.run_task(request.clone()).await?.into_inner();
        ensure!(placed.failures.is_empty(), "{:?}", placed.failures);
        Ok(())
    })
    .await;
    fleet.finish().await;
}

async fn register(fleet: &Fleet) {
    let ephemeral_storage = Some(ecs::EphemeralStorage { size_in_gib: Some(TASK_STORAGE_GIB) });
    let request = ecs::RegisterTaskDefinitionRequest { ephemeral_storage, ..sleeper("writer") };
    fleet
        .api()
        .task_definitions
        .register_task_definition(request)
        .await
        .expect("the task definition is registered");
}

/// Returns a task definition whose container only sleeps, so that a test can run commands in it.
fn sleeper(family: &str) -> ecs::RegisterTaskDefinitionRequest {
    ecs::RegisterTaskDefinitionRequest {
        family: Some(family.to_owned()),
        container_definitions: vec![ecs::ContainerDefinition {
            name: Some(family.to_owned()),
            image: Some("berth-shell:1".to_owned()),
            memory: Some(32),
            command: ["sleep", "3600"].map(str::to_owned).to_vec(),
            stop_timeout: Some(2),
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// A directory that the local NFS server exports to 127.0.0.1 with its usual options, until this value is dropped.
struct Export(PathBuf);

// === impl Export ===

impl Export {
    fn new(dir: &Path) -> Result<Self> {
        // NFS maps a container's root user to `nobody` (root squash), so the directory must be world-writable.
        output(Command::new("chmod").args(["-R", "777"]).arg(dir))?;
        let export = Self(dir.to_owned());
        output(Command::new("exportfs").args(["-o", "rw,no_subtree_check"]).arg(export.name()))?;
        Ok(export)
    }

    fn name(&self) -> String {
        format!("127.0.0.1:{}", self.0.display())
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        let _ = output(Command::new("exportfs").arg("-u").arg(self.name()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_share_an_efs_volume_backed_by_an_nfs_server() {
    if !require_nfs() || !require_docker() || !require_shell_image() {
        return;
    }
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    std::fs::create_dir(dir.path().join("inner")).expect("the subdirectory is created");
    let export = Export::new(dir.path()).expect("the directory is exported");
    let known = format!("--file-system fs-1={} --container-cleanup-wait 1s", export.name());
    let fleet = Fleet::builder().controllers(1).agents(1).agent_flag(&known).start().await;
    let mut definition = sleeper("sharer");
    definition.volumes = vec![ecs::Volume {
        name: Some("shared".to_owned()),
        efs_volume_configuration: Some(ecs::EfsVolumeConfiguration {
            file_system_id: Some("fs-1".to_owned()),
            root_directory: Some("/inner".to_owned()),
            ..Default::default()
        }),
        ..Default::default()
    }];
    definition.container_definitions[0].mount_points = vec![ecs::MountPoint {
        source_volume: Some("shared".to_owned()),
        container_path: Some("/shared".to_owned()),
        ..Default::default()
    }];
    fleet
        .api()
        .task_definitions
        .register_task_definition(definition)
        .await
        .expect("the task definition is registered");
    let mut tasks = Vec::new();
    for _ in 0..2 {
        tasks.push(fleet.start_task_on("sharer", 0).await.expect("the task starts"));
    }
    until("both run", SOON, async || {
        for task in fleet.api().describe_tasks(tasks.clone()).await? {
            let why = format!("{} {}", task.stopped_reason(), task.containers[0].reason());
            ensure!(task.last_status() == "RUNNING", "{} {why}", task.last_status());
        }
        Ok(())
    })
    .await;

    let containers = fleet.containers(0).expect("Docker lists the containers");
    let run = |at: usize, line: &str| {
        fleet
            .engine(0)
            .docker(&["exec", &containers[at].id, "sh", "-c", line])
            .expect("the command succeeds in the container")
    };
    run(0, "echo from the first > /shared/letter");
    assert_eq!(run(1, "cat /shared/letter"), "from the first\n");
    let on_server = dir.path().join("inner/letter");
    assert_eq!(
        std::fs::read_to_string(&on_server).expect("the file is on the NFS server"),
        "from the first\n"
    );

    for task in tasks {
        let request = ecs::StopTaskRequest { task: Some(task), ..Default::default() };
        fleet.api().tasks.stop_task(request).await.expect("the task exists");
    }
    until("nothing is mounted any more", SOON, async || {
        let mounts = std::fs::read_to_string("/proc/mounts")?;
        ensure!(!mounts.contains(&format!(":{}", dir.path().display())), "{mounts}");
        let label = format!("label=berth.container-instance={}", fleet.instance(0));
        let volumes = fleet.engine(0).docker(&["volume", "ls", "--quiet", "--filter", &label])?;
        ensure!(volumes.is_empty(), "there are volumes: {volumes}");
        Ok(())
    })
    .await;
    assert!(on_server.exists(), "what is on the server stays");
    fleet.finish().await;
}
