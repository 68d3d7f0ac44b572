//! Tests of task network encryption: traffic between tasks on different hosts goes through WireGuard, and never falls
//! back to plain text.

use anyhow::{Result, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::fleet::{Builder, Fleet, Member};
use berth_tests::harness::require_wireguard;
use berth_tests::harness::wait::until;

use super::{SOON, assert_mutually_reachable, echo, host_network_state, start};

/// The UDP port on which hosts accept WireGuard traffic. Operators have to open it in their firewalls.
const PORT: &str = "7412";

/// A Python script that sends an HTTP request to a task while it captures packets on one of the host's interfaces. It
/// prints the number of WireGuard packets, and the number of packets that contain the request in plain text.
const EAVESDROP: &str = "
import ctypes, os, socket, sys
address, link, port = sys.argv[1], sys.argv[2], int(sys.argv[3])
enter = ctypes.CDLL(None).setns
own, host = os.open('/proc/self/ns/net', os.O_RDONLY), os.open('/proc/1/ns/net', os.O_RDONLY)
assert enter(host, 0) == 0
ear = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
ear.bind((link, 0))
assert enter(own, 0) == 0
connection = socket.create_connection((address, 8080), 5)
connection.sendall(b'GET /healthz?between-you-and-me HTTP/1.0\\r\\n\\r\\n')
assert connection.recv(100)
ear.setblocking(False)
sealed = readable = 0
while True:
    try:
        packet = ear.recv(65535)
    except BlockingIOError:
        break
    sealed += packet[36:38] == port.to_bytes(2, 'big')
    readable += b'between-you-and-me' in packet
print(sealed, readable)
";

fn encrypted() -> Builder {
    Fleet::builder().controllers(1).on_hosts().controller_flag("--task-network-encryption")
}

/// Sends a request from a task while capturing on the host's interface `link`. Returns the number of WireGuard packets,
/// and the number of packets that contain the request in plain text.
fn eavesdrop(fleet: &Fleet, from: &ecs::Task, address: &str, link: &str) -> (u32, u32) {
    let line = ["python3", "-c", EAVESDROP, address, link, PORT];
    let printed = fleet.in_task(from, &line).expect("the capture script succeeds");
    let (sealed, readable) = printed.trim().split_once(' ').expect("the script prints two numbers");
    (sealed.parse().expect("the count is a number"), readable.parse().expect("the count is a number"))
}

fn public_key(fleet: &Fleet, agent: usize) -> Result<String> {
    fleet.on_host(Member::Agent(agent), &["wg", "show", "berth-wg", "public-key"])
}

#[tokio::test(flavor = "multi_thread")]
async fn task_traffic_between_hosts_is_encrypted() {
    if !require_wireguard() {
        return;
    }
    let mut fleet = encrypted().agents(2).start().await;
    fleet.register_awsvpc("net", &[]).await.unwrap();
    let (here, here_address) = start(&fleet, 0, &[]).await;
    let (there, there_address) = start(&fleet, 1, &[]).await;
    assert_mutually_reachable(&fleet, (&here, &here_address), (&there, &there_address));
    // The payload is larger than the WireGuard tunnel's MTU.
    echo(&fleet, &here, &there_address, "4000").unwrap();

    let (sealed, readable) = eavesdrop(&fleet, &here, &there_address, "eth0");
    assert!(sealed > 0 && readable == 0, "{sealed} went through the tunnel, {readable} can be read");
    let (_, readable) = eavesdrop(&fleet, &here, &there_address, "berth-wg");
    assert!(readable > 0, "whoever listens where nothing is encrypted yet can read it");

    let host = Member::Agent(0);
    let peer = public_key(&fleet, 1).unwrap();
    let block = format!("{}.0/24", there_address.rsplit_once('.').unwrap().0);
    let harm: [&[&str]; 5] = [
        &["wg", "set", "berth-wg", "peer", peer.trim(), "remove"],
        &["wg", "set", "berth-wg", "listen-port", "51820"],
        &["ip", "route", "del", &block],
        &["ip", "address", "flush", "dev", "berth-wg"],
        &["ip", "link", "del", "berth-wg"],
    ];
    for line in harm {
        fleet.on_host(host, line).unwrap();
        until(&format!("{line:?} is repaired"), SOON, async || echo(&fleet, &here, &there_address, "56"))
            .await;
    }

    let known = public_key(&fleet, 0).unwrap();
    fleet.kill(host);
    echo(&fleet, &here, &there_address, "56").expect("tunnels outlive the agent");
    fleet.start(host).await;
    until("the agent has its tunnels", SOON, async || {
        let now = public_key(&fleet, 0)?;
        ensure!(now == known, "{now} was {known}");
        let connected = fleet.api().instances().await?.iter().filter(|it| it.agent_connected()).count();
        ensure!(connected == 2, "{connected} agents are connected");
        echo(&fleet, &here, &there_address, "56")
    })
    .await;
    let private_key = fleet.on_host(host, &["wg", "show", "berth-wg", "private-key"]).unwrap();
    let files = fleet.files_with(private_key.trim());
    assert!(files.len() == 1 && files[0].ends_with("wireguard.key"), "{files:?}");
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_without_wireguard_gets_no_awsvpc_tasks() {
    if !require_wireguard() {
        return;
    }
    let mut fleet = encrypted().agents(2).spare_agents(1).start().await;
    fleet.register_awsvpc("net", &[]).await.unwrap();
    let program = fleet.on_host(Member::Agent(2), &["sh", "-c", "command -v wg"]).unwrap();
    fleet.on_host(Member::Agent(2), &["mount", "--bind", "/dev/null", program.trim()]).unwrap();
    fleet.join(2).await;
    let refused = fleet.start_awsvpc_task("net", 2, &[]).await.unwrap_err().to_string();
    assert!(refused.contains("ATTRIBUTE"), "{refused}");
    fleet.allow("install wireguard-tools");

    // `--remove-task-network` also removes the host's WireGuard interface, which ends its `wireguard-go` process.
    let _ = start(&fleet, 0, &[]).await;
    fleet.kill(Member::Agent(0));
    let is_running =
        |fleet: &Fleet| fleet.on_host(Member::Agent(0), &["pgrep", "-x", "wireguard-go"]).is_ok();
    assert!(host_network_state(&fleet, 0).contains("berth-wg"));
    let program = berth_tests::harness::binary::path("berth-agent").unwrap();
    fleet.on_host(Member::Agent(0), &[program.to_str().unwrap(), "--remove-task-network"]).unwrap();
    assert_eq!(host_network_state(&fleet, 0), "");
    until("the program of the tunnels has ended", SOON, async || {
        ensure!(!is_running(&fleet), "it runs");
        Ok(())
    })
    .await;
    fleet.allow_disturbance();
    fleet.finish().await;
}
