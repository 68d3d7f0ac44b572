//! Tests of what the containers of a task share: task-level resource limits, and PID and IPC namespaces.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::api::id_of;
use berth_tests::harness::cgroups;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_docker, require_hosts, require_shell_image};
use serde_json::{Value, json};

use super::SOON;

/// A shell script that holds 40 MiB of memory.
const HOLD_MEMORY: &str = "dd if=/dev/zero of=/dev/shm/kept bs=1M count=40 && exec sleep 3600";
/// A shell script that allocates 40 MiB of memory once `/tmp/go` exists.
const ALLOCATE_MEMORY: &str =
    "until [ -e /tmp/go ]; do sleep 0.1; done; exec dd if=/dev/zero of=/dev/null bs=40M count=1000000";

/// A shell script that creates a file in shared memory and a recognisable process, for another container to find.
const SHOW: &str = "echo mine > /dev/shm/seen; exec sleep 4711";
/// A shell script that prints the shared-memory file and the process that the `SHOW` script created.
const LOOK: &str = "until cat /dev/shm/seen 2>/dev/null; do sleep 0.1; done
ps | grep -v grep | grep -o 'sleep 4711'
exec sleep 3600";

fn container(name: &str, script: &str) -> Value {
    json!({"name": name, "image": "berth-shell:1", "command": ["sh", "-c", script], "stopTimeout": 2})
}

async fn register(fleet: &Fleet, definition: &Value) {
    let file = tempfile::NamedTempFile::new().expect("a temporary file can be created");
    std::fs::write(file.path(), definition.to_string()).expect("the file is written");
    let path = file.path().to_str().expect("the path is UTF-8");
    fleet
        .berth(&["task-definition", "register", "-f", path])
        .await
        .expect("the task definition is registered");
}

async fn describe(fleet: &Fleet, arn: &str) -> Result<ecs::Task> {
    Ok(fleet.api().describe_tasks(vec![arn.to_owned()]).await?.remove(0))
}

async fn wait_for(fleet: &Fleet, arn: &str, status: &str) -> ecs::Task {
    until(&format!("the task is {status}"), SOON, async || {
        let task = describe(fleet, arn).await?;
        ensure!(task.last_status() == status, "{} {}", task.last_status(), task.stopped_reason());
        Ok(task)
    })
    .await
}

async fn start(fleet: &Fleet, family: &str) -> ecs::Task {
    let arn = fleet.start_task_on(family, 0).await.expect("the task starts");
    wait_for(fleet, &arn, "RUNNING").await
}

fn cgroups(fleet: &Fleet) -> Vec<PathBuf> {
    cgroups::of_instance(fleet.instance(0))
}

/// Returns the limits of the task's cgroup: the memory limit in bytes, and the CPU quota in microseconds per 100 ms.
fn limits(fleet: &Fleet) -> (String, String) {
    let read = |names: [&str; 2]| {
        let files = cgroups(fleet).into_iter().flat_map(|group| names.map(|name| group.join(name)));
        let found = files.into_iter().find_map(|file| std::fs::read_to_string(file).ok());
        found.unwrap_or_default().split_whitespace().next().unwrap_or_default().to_owned()
    };
    (read(["memory.max", "memory.limit_in_bytes"]), read(["cpu.max", "cpu.cfs_quota_us"]))
}

async fn wait_until_nothing_is_left(fleet: &Fleet) {
    until("its control group is gone", SOON, async || {
        let left = cgroups(fleet);
        ensure!(left.is_empty(), "{left:?}");
        Ok(())
    })
    .await;
}

async fn restart_agent(fleet: &mut Fleet, meanwhile: impl FnOnce(&Fleet)) {
    fleet.kill(Member::Agent(0));
    meanwhile(fleet);
    fleet.start(Member::Agent(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn task_limits_apply_to_all_containers_combined() {
    if !require_docker() || !require_shell_image() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(1).start().await;
    let containers = [container("keeper", HOLD_MEMORY), container("wanter", ALLOCATE_MEMORY)];
    let definition =
        json!({"family": "pair", "cpu": "512", "memory": "64", "containerDefinitions": containers});
    register(&fleet, &definition).await;
    let task = start(&fleet, "pair").await;
    let expected = ((64 << 20).to_string(), "50000".to_owned());
    assert_eq!(limits(&fleet), expected);

    // A restarted agent adopts the task's containers and cgroup, so exec, out-of-memory reporting and cleanup still
    // work.
    restart_agent(&mut fleet, |_| ()).await;
    let id = id_of(task.task_arn()).to_owned();
    let go = ["exec", &id, "--force", "-c", "wanter", "--", "touch", "/tmp/go"];
    until("the command is carried out", SOON, async || {
        let ran = fleet.berth(&go).await.map(drop);
        // The container may be killed for lack of memory before `berth exec` reports success.
        if describe(&fleet, task.task_arn()).await?.last_status() == "STOPPED" { Ok(()) } else { ran }
    })
    .await;
    let stopped = wait_for(&fleet, task.task_arn(), "STOPPED").await;
    let container = |name: &str| {
        stopped.containers.iter().find(|one| one.name() == name).expect("the task has this container")
    };
    let wanter = container("wanter");
    assert_eq!(wanter.reason(), "OutOfMemoryError: Container killed due to memory usage");
    assert_eq!(wanter.exit_code, Some(137));
    assert_eq!(container("keeper").reason(), "", "the kernel let it live, and the agent ended it");
    wait_until_nothing_is_left(&fleet).await;

    // This task's containers are removed while the agent is down. The restarted agent must still remove its cgroup.
    let task = start(&fleet, "pair").await;
    assert_eq!(limits(&fleet), expected);
    restart_agent(&mut fleet, |fleet| {
        let label = format!("berth.task={}", id_of(task.task_arn()));
        fleet.engine(0).remove_labelled(&label);
    })
    .await;
    wait_for(&fleet, task.task_arn(), "STOPPED").await;
    wait_until_nothing_is_left(&fleet).await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_share_pid_and_ipc_namespaces_in_every_network_mode() {
    if !require_docker() || !require_shell_image() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(1).start().await;
    let mut tasks = Vec::new();
    for mode in ["bridge", "host", "none"] {
        let definition = json!({
            "family": mode, "networkMode": mode, "pidMode": "task", "ipcMode": "task", "memory": "64",
            "containerDefinitions": [container("show", SHOW), container("look", LOOK)],
        });
        register(&fleet, &definition).await;
        let task = start(&fleet, mode).await;
        let look =
            task.containers.iter().find(|one| one.name() == "look").expect("the task has this container");
        until("it sees the other", SOON, async || {
            let printed = fleet.engine(0).docker(&["logs", look.runtime_id()])?;
            ensure!(printed == "mine\nsleep 4711\n", "{mode}: {printed}");
            Ok(())
        })
        .await;
        let network =
            fleet.engine(0).docker(&["inspect", "-f", "{{.HostConfig.NetworkMode}}", look.runtime_id()]);
        assert_eq!(
            network.expect("the container exists").trim(),
            mode,
            "the network is as if nothing was shared"
        );
        tasks.push(task);
    }

    // A restarted agent adopts each task's pause container, which holds the shared namespaces, and notices when it
    // exits.
    restart_agent(&mut fleet, |_| ()).await;
    let pause_of = |task: &ecs::Task| format!("berth.pause={}", id_of(task.task_arn()));
    let pause = fleet.engine(0).running(&pause_of(&tasks[0])).expect("Docker lists the containers").remove(0);
    fleet.engine(0).kill(&pause.id).expect("the pause container is running");
    for task in &tasks[1..] {
        let request = ecs::StopTaskRequest { task: task.task_arn.clone(), ..Default::default() };
        fleet.api().tasks.stop_task(request).await.expect("the stop request succeeds");
    }
    for task in &tasks {
        wait_for(&fleet, task.task_arn(), "STOPPED").await;
        until("nothing holds its namespaces any more", SOON, async || {
            ensure!(fleet.engine(0).containers(&pause_of(task))?.is_empty(), "it is there");
            Ok(())
        })
        .await;
    }
    wait_until_nothing_is_left(&fleet).await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leak_is_killed_before_memory_runs_out_and_its_neighbour_lives() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let mut fleet = protected_host().await;
    // No process of the leak is the largest on the host.
    let leak = format!("while sleep 0.25; do {} & done", hold(4));
    for (family, script, reservation) in [("database", hold(200), 256), ("leak", leak, 32)] {
        let mut container = container(family, &script);
        container["memoryReservation"] = json!(reservation);
        register(&fleet, &json!({"family": family, "containerDefinitions": [container]})).await;
    }
    let database = start(&fleet, "database").await;
    // A new agent must learn the database's reservation again.
    restart_agent(&mut fleet, |_| ()).await;
    fleet.allow_disturbance();
    let leak = until("the host takes a task", SOON, async || fleet.start_task_on("leak", 0).await).await;
    let stopped = wait_for(&fleet, &leak, "STOPPED").await;
    let reason = stopped.stopped_reason();
    assert!(
        reason.starts_with("OutOfMemoryError: the host") && reason.ends_with("reserved 32 MiB"),
        "{reason}"
    );
    assert_eq!(describe(&fleet, database.task_arn()).await.unwrap().last_status(), "RUNNING");
    fleet.allow("killed a container, because memory is running out");

    let request = ecs::StopTaskRequest { task: database.task_arn.clone(), ..Default::default() };
    fleet.api().tasks.stop_task(request).await.expect("the stop request succeeds");
    wait_for(&fleet, database.task_arn(), "STOPPED").await;
    Box::pin(a_task_level_reservation_protects(&fleet)).await;
    fleet.finish().await;
}

/// The large container is far above its own soft limit, but within its task's memory.
async fn a_task_level_reservation_protects(fleet: &Fleet) {
    let [mut large, mut small] = [container("large", &hold(320)), container("small", &hold(40))];
    large["memoryReservation"] = json!(8);
    small["memoryReservation"] = json!(8);
    register(fleet, &json!({"family": "large", "memory": "384", "containerDefinitions": [large]})).await;
    register(fleet, &json!({"family": "small", "containerDefinitions": [small]})).await;
    let large = start(fleet, "large").await;
    let small = fleet.start_task_on("small", 0).await.expect("the host has room");
    let stopped = wait_for(fleet, &small, "STOPPED").await;
    assert!(stopped.stopped_reason().ends_with("reserved 8 MiB"), "{stopped:?}");
    assert_eq!(describe(fleet, large.task_arn()).await.expect("the task exists").last_status(), "RUNNING");
}

/// Starts a host that has 400 MiB for tasks.
async fn protected_host() -> Fleet {
    let meminfo = std::fs::read_to_string("/proc/meminfo").expect("the kernel has this file");
    let host_kib = meminfo.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok());
    let host_mib = host_kib.expect("the first line has the total") >> 10;
    let flags =
        format!("--protect-host true --reserve-memory-mib {} --memory-mib {host_mib}", host_mib - 400);
    Fleet::builder().controllers(1).agents(1).on_hosts().agent_flag(&flags).start().await
}

/// `dd` holds its buffer, because nothing reads the pipe.
fn hold(mib: u32) -> String {
    format!("dd if=/dev/zero bs={mib}M | sleep 3600")
}
