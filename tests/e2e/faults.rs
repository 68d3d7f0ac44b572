//! Tests of the network faults that a task injects into its own network through the task endpoint.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_hosts, require_netem};
use serde_json::{Value, json};

use super::SOON;

/// An agent flag that declares the fault injection capability. Without netem an agent does not offer that capability,
/// but the faults that need no netem should still be tested.
const DECLARED: &str = "--attribute=ecs.capability.fault-injection=declared";

/// A Python script that prints how many milliseconds it took to open a connection.
const CONNECT: &str = "
import socket, sys, time
begin = time.monotonic()
socket.create_connection((sys.argv[1], int(sys.argv[2])), 5).close()
print(int((time.monotonic() - begin) * 1000))
";

/// Makes the container at `address` (port 8080) call its task endpoint. Returns the status and the JSON body.
fn call_task_endpoint(fleet: &Fleet, address: &str, question: &str) -> Result<(u16, Value)> {
    let url = format!("http://{address}:8080/ask?{question}");
    let line = ["curl", "--silent", "--show-error", "--fail", "--globoff", "--max-time", "15", &url];
    let response = fleet.on_host(Member::Agent(0), &line)?;
    let (head, body) = response.split_once("\r\n\r\n").context("an answer with a head")?;
    let status = head.split(' ').nth(1).context("an answer with a status")?.parse()?;
    Ok((status, serde_json::from_str(body).with_context(|| response.clone())?))
}

/// Calls the fault injection API from a task. Returns the HTTP status, and the response's `Status` or `Error`.
fn inject(fleet: &Fleet, address: &str, path: &str, body: &Value) -> (u16, String) {
    let question = format!("at=ECS_AGENT_URI&method=POST&path=/fault/v1/{path}&body={body}");
    let (status, said) = call_task_endpoint(fleet, address, &question).expect("the task endpoint responds");
    let text = said["Status"]
        .as_str()
        .or_else(|| said["Error"].as_str())
        .expect("the response has a Status or an Error");
    (status, text.to_owned())
}

fn blackhole_port(port: u16) -> Value {
    json!({ "Port": port, "Protocol": "tcp", "TrafficType": "egress" })
}

fn response(status: u16, text: &str) -> (u16, String) {
    (status, text.to_owned())
}

/// Returns how long a task takes to connect to a port.
fn connect(fleet: &Fleet, from: &ecs::Task, address: &str, port: u16) -> Result<Duration> {
    let took = fleet.in_task(from, &["python3", "-c", CONNECT, address, &port.to_string()])?;
    Ok(Duration::from_millis(took.trim().parse()?))
}

async fn start(fleet: &Fleet, family: &str) -> (ecs::Task, String) {
    let arn = fleet.start_awsvpc_task(family, 0, &[]).await.expect("start a task");
    let (task, address) = until("the task runs", SOON, async || fleet.task_with_address(&arn).await).await;
    until("the application listens", SOON, async || connect(fleet, &task, "127.0.0.1", 8080)).await;
    (task, address)
}

/// Starts a task with fault injection enabled and a task without it. Returns both with their addresses.
async fn two_tasks(fleet: &Fleet) -> [(ecs::Task, String); 2] {
    fleet
        .register_with_fault_injection("faulty", ecs::NetworkMode::Awsvpc)
        .await
        .expect("register a task definition");
    fleet.register_awsvpc("plain", &[]).await.expect("register a task definition");
    [start(fleet, "faulty").await, start(fleet, "plain").await]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_blackholes_a_port_until_it_stops_the_fault() {
    if !require_hosts() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(1).on_hosts().agent_flag(DECLARED).start().await;
    let [(faulty, address), (_, other)] = two_tasks(&fleet).await;
    for (address, is_enabled) in [(&address, true), (&other, false)] {
        let (_, reported) =
            call_task_endpoint(&fleet, address, "at=ECS_CONTAINER_METADATA_URI_V4&path=/task").unwrap();
        assert_eq!(reported["FaultInjectionEnabled"], is_enabled, "{reported}");
    }
    let (status, text) = inject(&fleet, &other, "network-blackhole-port/start", &blackhole_port(8081));
    assert!(
        status == 400 && text.starts_with("enableFaultInjection is not enabled for task: arn:"),
        "{text}"
    );
    let missing = response(400, "required parameter Protocol is missing");
    assert_eq!(inject(&fleet, &address, "network-blackhole-port/start", &json!({ "Port": 1 })), missing);

    connect(&fleet, &faulty, &other, 8081).expect("the port is reachable");
    assert_eq!(
        inject(&fleet, &address, "network-blackhole-port/start", &blackhole_port(8081)),
        response(200, "running")
    );
    connect(&fleet, &faulty, &other, 8081).expect_err("the port is blackholed");
    connect(&fleet, &faulty, &other, 8080).expect("other ports stay reachable");

    fleet.kill(Member::Agent(0));
    fleet.start(Member::Agent(0)).await;
    until("the fault is found again", SOON, async || {
        let question = format!(
            "at=ECS_AGENT_URI&method=POST&path=/fault/v1/network-blackhole-port/status&body={}",
            blackhole_port(8081)
        );
        let (status, found) = call_task_endpoint(&fleet, &address, &question)?;
        ensure!(status == 200 && found["Status"] == "running", "{status} {found}");
        Ok(())
    })
    .await;
    assert_eq!(
        inject(&fleet, &address, "network-blackhole-port/stop", &blackhole_port(8081)),
        response(200, "stopped")
    );
    assert_eq!(
        inject(&fleet, &address, "network-blackhole-port/status", &blackhole_port(8081)),
        response(200, "not-running")
    );
    connect(&fleet, &faulty, &other, 8081).expect("the port is reachable again");
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_network_fault_spares_the_agent_and_ends_with_its_task() {
    if !require_hosts() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).agents(1).on_hosts().agent_flag(DECLARED).start().await;
    fleet.register_with_fault_injection("faulty", ecs::NetworkMode::Host).await.unwrap();
    let arn = fleet.start_task_on("faulty", 0).await.unwrap();
    let host = fleet.address(Member::Agent(0));
    let metadata = "at=ECS_CONTAINER_METADATA_URI_V4&path=/task";
    until("its container answers", SOON, async || call_task_endpoint(&fleet, &host, metadata)).await;
    let controller = fleet.controller_address(0).rsplit(':').next().unwrap().parse().unwrap();
    for port in [controller, 9999] {
        let begun = inject(&fleet, &host, "network-blackhole-port/start", &blackhole_port(port));
        assert_eq!(begun, response(200, "running"));
    }
    let faults = |fleet: &Fleet| {
        let tables = fleet.on_host(Member::Agent(0), &["nft", "list", "tables"]).expect("list tables");
        tables.lines().filter(|line| line.contains("berth-fault")).count()
    };
    assert_eq!(faults(&fleet), 1);

    // Restart the agent. Despite the network fault, it must open a new controller session and receive the request to
    // stop the task.
    fleet.kill(Member::Agent(0));
    fleet.start(Member::Agent(0)).await;
    let request = ecs::StopTaskRequest { task: Some(arn), ..Default::default() };
    fleet.api().tasks.stop_task(request).await.unwrap();
    until("nothing is left of it", SOON, async || {
        let left = faults(&fleet);
        ensure!(left == 0, "{left}");
        Ok(())
    })
    .await;
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn latency_and_loss_affect_only_the_addresses_that_a_task_names() {
    if !require_netem() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    let [(faulty, address), (_, other)] = two_tasks(&fleet).await;
    let (_, spared) = start(&fleet, "plain").await;
    let delay = Duration::from_secs(2);
    let took = |address: &str| connect(&fleet, &faulty, address, 8080);
    assert!(took(&other).unwrap() < delay);

    let everybody = json!({
        "DelayMilliseconds": 2000, "JitterMilliseconds": 0, "Sources": ["0.0.0.0/0"], "SourcesToFilter": [spared],
    });
    let nothing = json!({});
    assert_eq!(inject(&fleet, &address, "network-latency/start", &everybody), response(200, "running"));
    assert!(took(&other).unwrap() >= delay);
    assert!(took(&spared).unwrap() < delay);
    let loss = json!({ "LossPercent": 100, "Sources": [other] });
    let refused = response(409, "There is already one network latency fault running");
    assert_eq!(inject(&fleet, &address, "network-packet-loss/start", &loss), refused);
    assert_eq!(
        inject(&fleet, &address, "network-packet-loss/status", &nothing),
        response(200, "not-running")
    );
    assert_eq!(inject(&fleet, &address, "network-latency/stop", &nothing), response(200, "stopped"));
    assert!(took(&other).unwrap() < delay);

    assert_eq!(inject(&fleet, &address, "network-packet-loss/start", &loss), response(200, "running"));
    took(&other).expect_err("all packets are lost");
    assert!(took(&spared).unwrap() < delay);
    assert_eq!(inject(&fleet, &address, "network-packet-loss/stop", &nothing), response(200, "stopped"));
    assert!(took(&other).unwrap() < delay);
    fleet.finish().await;
}
