//! Tests of UDP traffic through the proxy.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::thread;

use berth_process::shutdown::Shutdown;
use berth_proto::traffic::v1 as wire;
use wire::{Protocol, TargetHealth};

use super::{GROUP, TEST_TIMEOUT, until};
use crate::threads::Threads;
use crate::traffic::Traffic;
use crate::transport::socket_store::Sockets;

/// Starts a UDP server that replies to every packet with `name`. It also accepts TCP connections on the same port, for
/// health checks.
fn serve(name: &'static str) -> SocketAddr {
    let (socket, listener) = loop {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
        // The same port number may already be in use for UDP.
        if let Ok(socket) = UdpSocket::bind(listener.local_addr().expect("the listener is bound")) {
            break (socket, listener);
        }
    };
    let address = listener.local_addr().expect("the listener is bound");
    thread::spawn(move || listener.incoming().for_each(drop));
    thread::spawn(move || {
        let mut buffer = [0; 100];
        while let Ok((_, client)) = socket.recv_from(&mut buffer) {
            socket.send_to(name.as_bytes(), client).expect("the reply is sent");
        }
    });
    address
}

fn table(port: u16, targets: &[SocketAddr]) -> wire::Table {
    let check = wire::HealthCheck {
        interval_ms: 100,
        timeout_ms: 1_000,
        healthy_threshold: 2,
        unhealthy_threshold: 2,
        protocol: Protocol::Tcp.into(),
        ..wire::HealthCheck::default()
    };
    let group = wire::TargetGroup {
        arn: GROUP.to_owned(),
        targets: targets.iter().map(ToString::to_string).collect(),
        health_check: Some(check),
        protocol: Protocol::Tcp.into(),
        ..wire::TargetGroup::default()
    };
    let shares = vec![wire::Share { target_group: GROUP.to_owned(), weight: 1 }];
    let listener =
        wire::Listener { port: port.into(), shares, is_datagram: true, ..wire::Listener::default() };
    wire::Table { listeners: vec![listener], target_groups: vec![group], ..wire::Table::default() }
}

/// Creates a UDP socket that is connected to `asked`, and so receives packets only from that address.
fn client(requested: SocketAddr) -> UdpSocket {
    let client = UdpSocket::bind("127.0.0.1:0").expect("a loopback port is free");
    client.connect(requested).expect("the socket connects");
    client.set_read_timeout(Some(TEST_TIMEOUT / 100)).expect("the timeout is not zero");
    client
}

fn query_name(client: &UdpSocket) -> Option<String> {
    let mut buffer = [0; 100];
    client.send(b"who?").ok()?;
    let length = client.recv(&mut buffer).ok()?;
    Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn udp_flows_stick_to_a_target_and_reply_from_the_requested_address() {
    let (first, second) = (serve("first"), serve("second"));
    let port = UdpSocket::bind("127.0.0.1:0")
        .and_then(|free| free.local_addr())
        .expect("a loopback port is free")
        .port();
    let shutdown = Shutdown::new();
    let traffic = Traffic::new(shutdown.child(), Threads::default(), Sockets::default());
    traffic.serve(&table(port, &[first, second]));
    let are_well = || traffic.report().iter().all(|report| report.health() == TargetHealth::Healthy);
    until(are_well).await;

    // The host has several addresses, and the client accepts replies only from the address that it sent to.
    let requested = SocketAddr::from(([127, 0, 0, 2], port));
    // Wait for the port to open: until then, all 100 attempts below would be rejected immediately.
    until(|| query_name(&client(requested)).is_some()).await;
    let client_of = |name: &str| {
        let find = || Some(client(requested)).filter(|client| query_name(client).as_deref() == Some(name));
        (0..100).find_map(|_| find()).expect("each target gets a client")
    };
    let (stays, moves) = (client_of("first"), client_of("second"));
    // From here on, every request should get a response, so use a timeout that is long enough for a busy machine.
    for client in [&stays, &moves] {
        client.set_read_timeout(Some(TEST_TIMEOUT)).expect("the timeout is not zero");
    }
    for _ in 0..10 {
        assert_eq!(
            (query_name(&stays).as_deref(), query_name(&moves).as_deref()),
            (Some("first"), Some("second"))
        );
    }
    traffic.serve(&table(port, &[first]));
    assert_eq!(
        (query_name(&stays).as_deref(), query_name(&moves).as_deref()),
        (Some("first"), Some("first"))
    );
    // The removed target has no flows left, so it disappears from the report.
    until(|| traffic.report().len() == 1).await;
    shutdown.drain(TEST_TIMEOUT).await.expect("all tasks stop before the deadline");
}
