//! Relayed TCP connections: back-pressure, keepalives, descriptors and the PROXY protocol.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use berth_proto::traffic::v1 as wire;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{KeepAlive, TcpKeepIdle, TcpKeepInterval};

use super::{GET, Server, connect, ok, send, serve, start_with, table, unchecked};
use crate::limits::UNREACHABLE_TIMEOUT;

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
