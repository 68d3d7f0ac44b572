//! Measures how much a proxy's anonymous memory grows with HTTP/1.1 connections that made one request and stay open.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::wait::throughout;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::setup::{HOST, Testbed};
use super::{Contender, memory_kib};
use crate::gauge::Gauge;

const CONNECTIONS: u64 = 3_000;
/// The number of connections opened before the measurement, to trigger one-time allocations.
const WARM_UP: u64 = 50;
const SILENCE: Duration = Duration::from_secs(1);

pub(super) async fn measure(gauge: &mut Gauge, all: &[Contender], site: &Testbed) -> Result<()> {
    let mut config = berth_process::tls::client_config(&site.ca_pem)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let config = Arc::new(config);
    for one in all {
        // Keep all connections open. Otherwise the TLS connections would reuse freed memory, and seem to need less.
        let mut open = Vec::new();
        for (kind, port, tls) in [("plain", one.ports[0][0], None), ("TLS", one.ports[0][1], Some(&config))] {
            for _ in 0..WARM_UP {
                open.push(connect(port, tls)?);
            }
            let before = memory_kib(one.pid)?;
            for _ in 0..CONNECTIONS {
                open.push(connect(port, tls)?);
            }
            throughout("the connections are idle", SILENCE, async || Ok(())).await;
            let bytes = memory_kib(one.pid)?.saturating_sub(before) * 1_024 / CONNECTIONS;
            gauge.record(&format!("proxy: bytes for an idle {kind} connection"), one.name, bytes as f64);
        }
    }
    Ok(())
}

fn connect(port: u16, tls: Option<&Arc<ClientConfig>>) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    let Some(config) = tls else { return request(&mut stream).map(|()| stream) };
    let mut secure = StreamOwned::new(ClientConnection::new(Arc::clone(config), HOST.try_into()?)?, stream);
    request(&mut secure)?;
    Ok(secure.sock)
}

fn request(stream: &mut (impl Read + Write)) -> Result<()> {
    stream.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")?;
    let mut response = [0; 2_048];
    let read = stream.read(&mut response)?;
    ensure!(response[..read].starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&response[..read]));
    Ok(())
}
