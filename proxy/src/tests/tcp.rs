//! Relayed TCP connections: back-pressure, keepalives, descriptors, the PROXY protocol and response counts.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use berth_process::tls::CertificateAuthority;
use berth_proto::traffic::v1 as wire;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{KeepAlive, TcpKeepIdle, TcpKeepInterval};

use super::tunnel::tunnel_settings;
use super::{GET, GROUP, Server, connect, ok, send, serve, start_with, table, unchecked};
use crate::limits::{UNREACHABLE_TIMEOUT, WATCHED_TURNS};
use crate::traffic::Traffic;

const SUCCESS: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
const FAILURE: &str = "HTTP/1.1 500 Internal Server Error\r\nContent-Length: 0\r\n\r\n";

fn echo() -> Server {
    Server::raw(|stream, _| {
        let mut byte = [0];
        while (&stream).read_exact(&mut byte).is_ok() && (&stream).write_all(&byte).is_ok() {}
    })
}

fn is_open(mut stream: &TcpStream) -> bool {
    stream.write_all(b"a").is_ok() && stream.read_exact(&mut [0]).is_ok()
}

fn network(port: u16, server: &Server, idle_timeout_s: u32) -> wire::Table {
    let mut table = table(port, &[server]);
    table.listeners[0].stream_idle_timeout_s = idle_timeout_s;
    table.target_groups[0].health_check.as_mut().unwrap().path.clear();
    table
}

/// Starts a target that returns each read in one write, so that a client decides what the target replies.
fn mirror() -> Server {
    Server::raw(|mut stream, _| {
        let mut bytes = [0; 1_024];
        while let Ok(length @ 1..) = stream.read(&mut bytes)
            && stream.write_all(&bytes[..length]).is_ok()
        {}
    })
}

fn verified(port: u16, server: &Server) -> wire::Table {
    let mut table = network(port, server, 60);
    table.target_groups[0].verifies_targets = true;
    table
}

/// Has a [`mirror`] send these replies on one connection, and checks that they arrive unchanged. Returns the responses
/// and the errors that the proxy has counted.
fn count_replies(traffic: &Traffic, port: u16, replies: &[&str]) -> (u64, u64) {
    let mut client = connect(port);
    for reply in replies {
        client.write_all(reply.as_bytes()).unwrap();
        let mut received = vec![0; reply.len()];
        client.read_exact(&mut received).unwrap();
        assert_eq!(received, reply.as_bytes());
    }
    let target = &traffic.routes().groups[GROUP].targets()[0];
    target.counters.take(target.address).map_or((0, 0), |counted| (counted.responses, counted.errors))
}

fn assert_statuses_are_counted(traffic: &Traffic, port: u16) {
    let count = |replies: &[&str]| count_replies(traffic, port, replies);
    assert_eq!(count(&[SUCCESS, FAILURE, SUCCESS]), (3, 1));
    assert_eq!(count(&["HTTP/1.1 100 Continue\r\n\r\n", FAILURE]), (1, 1));
    assert_eq!(count(&[SUCCESS, "HTTP/1.1 101 Switching Protocols\r\n\r\n", FAILURE]), (1, 0));
    assert_eq!(count(&[SUCCESS, "HTTP/1.1 5", "00 Split\r\n\r\n", FAILURE]), (2, 1));
    assert_eq!(count(&["+PONG\r\n", FAILURE]), (0, 0));
    assert_eq!(count(&[SUCCESS; 40]), (WATCHED_TURNS.into(), 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn statuses_are_counted_in_a_spliced_connection() {
    let server = mirror();
    let (traffic, port, _shutdown) = start_with(|port| verified(port, &server)).await;
    assert_statuses_are_counted(&traffic, port);
    traffic.serve(&network(port, &server, 60));
    assert_eq!(count_replies(&traffic, port, &[FAILURE]), (0, 0), "the group does not verify its targets");
}

#[tokio::test(flavor = "multi_thread")]
async fn statuses_are_counted_once_in_a_connection_that_is_copied_through_a_tunnel() {
    let server = mirror();
    let authority = CertificateAuthority::generate("a cluster").unwrap();
    let entrance = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let (traffic, port, _shutdown) = start_with(|port| {
        let mut table = verified(port, &server);
        let tunnel = wire::Listener { port: entrance.into(), is_passage: true, ..wire::Listener::default() };
        table.listeners.push(tunnel);
        table.passage = Some(tunnel_settings(entrance, &authority, authority.issue_for_proxy().unwrap()));
        table.target_groups[0].health_check = None;
        table.target_groups[0].hosts = [(server.address.to_string(), "127.0.0.1".to_owned())].into();
        table
    })
    .await;
    assert_statuses_are_counted(&traffic, port);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_connect_target_may_stop_reading() {
    let server = Server::raw(|mut stream, _| {
        std::thread::park_timeout(UNREACHABLE_TIMEOUT + Duration::from_secs(2));
        let mut bytes = Vec::new();
        let _ = stream.read_to_end(&mut bytes).and_then(|_| stream.write_all(&bytes));
    });
    let (_traffic, port, _shutdown) = start_with(|port| {
        let mut table = unchecked(port, &server);
        (table.listeners[0].stream_idle_timeout_s, table.listeners[0].is_of_names) = (3_600, true);
        table
    })
    .await;
    let (mut client, sent) = (connect(port), "0123456789a".repeat(2_000_000));
    client.write_all(sent.as_bytes()).unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    assert!(io::read_to_string(client).unwrap() == sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn tcp_keepalives_restart_the_idle_timeout() {
    let server = echo();
    let (_traffic, port, _shutdown) = start_with(|port| network(port, &server, 2)).await;
    let probing = connect(port);
    setsockopt(&probing, TcpKeepIdle, &1).unwrap();
    setsockopt(&probing, TcpKeepInterval, &1).unwrap();
    setsockopt(&probing, KeepAlive, &true).unwrap();
    for _ in 0..2 {
        assert_eq!(connect(port).read(&mut [0]).unwrap(), 0, "a silent connection times out");
    }
    assert!(is_open(&probing));
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_hold_no_pipes() {
    berth_process::files::raise_open_file_limit();
    let server = echo();
    let (_traffic, port, _shutdown) = start_with(|port| network(port, &server, 60)).await;
    let clients: Vec<_> = (0..100).map(|_| connect(port)).collect();
    assert!(clients.iter().all(is_open));
    let open =
        std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|entry| entry.ok()?.path().read_link().ok());
    let pipes = open.filter(|name| name.to_string_lossy().starts_with("pipe:")).count();
    // The bound is loose, because threads keep spare pipes and other tests share the process.
    assert!(pipes < 3 * clients.len(), "{pipes} pipe descriptors");
}

#[tokio::test(flavor = "multi_thread")]
async fn health_checks_carry_the_proxy_protocol_header() {
    let server = Server::raw(|mut stream, requests| {
        let mut header = [0; 16];
        if stream.read_exact(&mut header).is_ok() && header.starts_with(b"\r\n\r\n\0\r\nQUIT\n") {
            stream.read_exact(&mut vec![0; header[15].into()]).unwrap();
            serve(stream, |_| ok("served"), requests);
        }
    });
    // `start_with` returns once the target is healthy.
    let (_traffic, port, _shutdown) = start_with(|port| {
        let mut table = table(port, &[&server]);
        (table.listeners[0].stream_idle_timeout_s, table.target_groups[0].tells_client) = (60, true);
        table
    })
    .await;
    assert!(send(port, GET).ends_with("served"));
}
