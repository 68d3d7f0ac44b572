//! Tests of Fargate tasks in gVisor sandboxes: a task's containers share one sandbox, and see gVisor's kernel instead
//! of the host's.

use anyhow::{Result, ensure};
use berth_proto::ec2::v1 as ec2;
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_hosts, require_runsc, require_shell_image};
use serde_json::json;

use super::SOON;

const DEFINITION: &str = "boxed";

/// Returns a task definition with three containers: a server, a writer that writes to a shared volume, and an idle
/// container for running commands.
fn definition() -> String {
    let shell = |name: &str, script: &str| {
        json!({
            "name": name, "image": "berth-shell:1", "essential": false,
            "command": ["/bin/busybox", "sh", "-c", script],
            "mountPoints": [{"sourceVolume": "data", "containerPath": "/data"}],
        })
    };
    let server = json!({
        "name": "app", "image": "berth-app:2", "essential": true,
        "logConfiguration": {"logDriver": "awslogs", "options": {
            "awslogs-group": "/boxed", "awslogs-region": "us-east-1", "awslogs-create-group": "true", "awslogs-stream-prefix": "ecs",
        }},
    });
    json!({
        "family": DEFINITION, "networkMode": "awsvpc", "pidMode": "task", "cpu": "256", "memory": "512",
        "executionRoleArn": "arn:aws:iam::000000000000:role/boxed",
        "requiresCompatibilities": ["FARGATE"], "volumes": [{"name": "data"}],
        "containerDefinitions": [
            server,
            shell("writer", "echo together > /data/said; exec sleep 600"),
            shell("tool", "exec sleep 600"),
        ],
    })
    .to_string()
}

/// Runs a shell script in the task's `tool` container, and returns its output.
async fn inside(fleet: &Fleet, task: &str, script: &str) -> Result<String> {
    let line = ["exec", task, "--force", "-c", "tool", "--", "/bin/busybox", "sh", "-c", script];
    fleet.berth(&line).await
}

async fn run(fleet: &Fleet) -> (ecs::Task, String) {
    run_in(fleet, "subnet-1").await
}

async fn run_in(fleet: &Fleet, subnet: &str) -> (ecs::Task, String) {
    let network = ecs::AwsVpcConfiguration { subnets: vec![subnet.to_owned()], ..Default::default() };
    let request = ecs::RunTaskRequest {
        task_definition: Some(DEFINITION.to_owned()),
        launch_type: Some(ecs::LaunchType::Fargate.into()),
        network_configuration: Some(ecs::NetworkConfiguration { awsvpc_configuration: Some(network) }),
        ..Default::default()
    };
    let reply = fleet.api().tasks.run_task(request).await.expect("RunTask succeeds").into_inner();
    assert_eq!(reply.failures, vec![]);
    let arn = reply.tasks.first().expect("the task is placed").task_arn().to_owned();
    until("it runs", SOON, async || fleet.task_with_address(&arn).await).await
}

fn task_id(task: &ecs::Task) -> String {
    task.task_arn().rsplit('/').next().expect("the ARN ends with an id").to_owned()
}

async fn register(fleet: &Fleet) {
    let file = tempfile::NamedTempFile::new().expect("a temporary file can be created");
    std::fs::write(&file, definition()).expect("the file is written");
    let path = file.path().display().to_string();
    fleet
        .berth(&["task-definition", "register", "-f", &path])
        .await
        .expect("the task definition is registered");
}

/// Asserts what every isolation level guarantees: the task cannot reach its host, see the Docker socket or the host's
/// processes, or mount file systems.
async fn assert_isolated(fleet: &Fleet, task: &str) {
    let ask = async |script: &str| inside(fleet, task, script).await;
    let host = fleet.address(Member::Agent(0));
    assert!(
        ask(&format!("timeout 5 wget -qO- http://{host}:7402/")).await.is_err(),
        "its host is out of reach"
    );
    let sockets =
        ask("ls /var/run/docker.sock /run/docker.sock 2>/dev/null; echo").await.expect("ls runs in the task");
    assert_eq!(sockets.trim(), "", "the engine's socket is not there");
    let processes = ask("ps").await.expect("ps runs in the task");
    assert!(!processes.contains("dockerd") && !processes.contains("berth-agent"), "{processes}");
    assert!(ask("mount -t tmpfs none /mnt").await.is_err(), "what needs the host's rights is refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_sandbox_a_task_is_isolated_from_its_host_and_other_tasks() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    register(&fleet).await;
    let ids = [run(&fleet).await, run(&fleet).await].map(|(task, _)| task_id(&task));
    inside(&fleet, &ids[0], "echo mine > /data/own; sleep 500 > /dev/null 2>&1 &")
        .await
        .expect("the script succeeds in the task");
    assert_isolated(&fleet, &ids[1]).await;
    assert!(inside(&fleet, &ids[1], "cat /data/own").await.is_err(), "files of another task");
    let processes = inside(&fleet, &ids[1], "ps").await.expect("ps runs in the task");
    assert!(!processes.contains("sleep 500"), "processes of another task: {processes}");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_containers_of_a_task_share_one_sandbox_isolated_from_the_host() {
    if !require_hosts() || !require_shell_image() || require_runsc().is_none() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts_with_sandboxes().start().await;
    let described = fleet
        .berth(&["instance", "describe", fleet.instance(0)])
        .await
        .expect("the instance can be described");
    assert!(
        described.lines().any(|line| line.starts_with("Isolation") && line.ends_with("sandbox")),
        "{described}"
    );
    fleet
        .berth(&["cluster", "update", "default", "--setting", "berth.isolation=sandbox"])
        .await
        .expect("the cluster setting is updated");
    register(&fleet).await;
    let (task, address) = run(&fleet).await;
    let id = task_id(&task);
    let ask = async |script: &str| inside(&fleet, &id, script).await;

    let kernel = ask("cat /proc/version").await.expect("/proc/version is readable");
    assert!(kernel.contains("4.4.0"), "gVisor says so of itself: {kernel}");
    assert!(
        ask("cat /data/said").await.expect("the writer's file is readable").contains("together"),
        "volumes are shared"
    );
    let local = ask("wget -qO- http://127.0.0.1:8080/healthz && echo reached").await;
    assert!(local.expect("localhost is shared").contains("reached"));
    let metadata =
        ask("wget -qO- $ECS_CONTAINER_METADATA_URI_V4/task").await.expect("the metadata endpoint responds");
    assert!(metadata.contains(task.task_arn()), "{metadata}");
    let environment = ask("env").await.expect("env runs in the task");
    assert!(!environment.contains("BERTH_SANDBOX"), "{environment}");
    assert_isolated(&fleet, &id).await;
    // A sandboxed task is reachable from outside at its address, like any other task.
    let url = format!("http://{address}:8080/healthz");
    fleet
        .on_host(Member::Agent(0), &["curl", "--silent", "--fail", "--max-time", "5", &url])
        .expect("the task responds");
    let logs = until("its log is there", SOON, async || {
        let logs = fleet.berth(&["logs", &id, "-c", "app"]).await?;
        ensure!(!logs.trim().is_empty(), "nothing yet");
        Ok(logs)
    });
    logs.await;

    // When one container exceeds the task's memory limit, all containers in the sandbox are killed.
    let eat = "dd if=/dev/zero of=/dev/null bs=900M count=1";
    let _ = tokio::time::timeout(SOON, ask(eat)).await;
    let stopped = until("the task has ended", SOON, async || {
        let task = fleet.api().describe_tasks(vec![task.task_arn().to_owned()]).await?.remove(0);
        ensure!(task.last_status() == "STOPPED", "{}", task.last_status());
        Ok(task)
    })
    .await;
    let app =
        stopped.containers.iter().find(|one| one.name() == "app").expect("the task has an app container");
    assert_eq!(app.exit_code, Some(137), "{stopped:?}");
    assert!(app.reason().contains("OutOfMemory"), "{stopped:?}");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sandboxes_keep_ipv6_across_a_restart_and_a_host_without_it_gives_only_ipv4() {
    if !require_hosts() || !require_shell_image() || require_runsc().is_none() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(1).on_hosts_with_sandboxes().start().await;
    register(&fleet).await;
    let (host, cidr_block) = (Member::Agent(0), Some("10.75.0.0/24".to_owned()));
    let request = ec2::CreateVpcRequest {
        cidr_block: cidr_block.clone(),
        amazon_provided_ipv6_cidr_block: Some(true),
        ..Default::default()
    };
    let vpc = fleet.api().vpcs.create_vpc(request).await.unwrap().into_inner().vpc.unwrap();
    let ipv6_cidr_block = vpc.ipv6_cidr_block_association_set[0].ipv6_cidr_block.clone();
    let request =
        ec2::CreateSubnetRequest { vpc_id: vpc.vpc_id, cidr_block, ipv6_cidr_block, ..Default::default() };
    let subnet = fleet.api().vpcs.create_subnet(request).await.unwrap().into_inner().subnet.unwrap();
    let ipv6 = |task: &ecs::Task| task.containers[0].network_interfaces[0].ipv6_address.clone();

    let (first, first_ipv4) = run_in(&fleet, subnet.subnet_id()).await;
    restart_agent(&mut fleet, true).await;
    let second = task_id(&run_in(&fleet, subnet.subnet_id()).await.0);
    assert!(inside(&fleet, &second, "dmesg").await.unwrap().contains("gVisor"));
    inside(&fleet, &task_id(&first), "httpd -p 8081 -h /data > /dev/null 2>&1").await.unwrap();
    let get = format!("timeout 5 wget -qO- http://[{}]:8081/said", ipv6(&first).unwrap());
    until("the adopted task responds over IPv6", SOON, async || inside(&fleet, &second, &get).await).await;

    fleet.allow("cannot configure the task network");
    fleet.on_host(host, &["sysctl", "-w", "net.ipv6.conf.all.disable_ipv6=1"]).unwrap();
    restart_agent(&mut fleet, false).await;
    let (third, _) = run_in(&fleet, subnet.subnet_id()).await;
    assert_eq!(ipv6(&third), None);
    let get = format!("timeout 5 wget -qO- http://{first_ipv4}:8080/");
    until("IPv4 still works", SOON, async || inside(&fleet, &task_id(&third), &get).await).await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

async fn restart_agent(fleet: &mut Fleet, has_ipv6: bool) {
    fleet.stop(Member::Agent(0)).await;
    fleet.start(Member::Agent(0)).await;
    until("the instance is back", SOON, async || {
        let instance = fleet.api().instances().await?.remove(0);
        let is_capable = instance.attributes.iter().any(|it| it.name() == "berth.capability.ipv6");
        ensure!(instance.agent_connected() && is_capable == has_ipv6, "{instance:?}");
        Ok(())
    })
    .await;
}
