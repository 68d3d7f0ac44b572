//! Checks that the public ports of other hosts accept connections.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use berth_proto::agent::v1::{PeerCheck, PublicPort};
use berth_types::ingress::SKIP_PUBLIC_CHECKS;
use rustix::net::sockopt;
use tokio::net::TcpSocket;
use tokio::time::{sleep, timeout};

use super::history::History;
use crate::health::Health;
use crate::limits::PUBLIC_PORT_PERIOD;

pub(super) async fn run(health: &Health) -> Infallible {
    let mut history = History::default();
    loop {
        let checks = futures::future::join_all(health.public_ports().into_iter().map(check));
        let (round, ()) = futures::future::join(checks, sleep(PUBLIC_PORT_PERIOD)).await;
        health.set_port_checks(history.record(round.into_iter().flatten().collect()));
    }
}

async fn check(target: PublicPort) -> Option<(String, PeerCheck)> {
    let address: SocketAddr = target.address.parse().ok()?;
    let port = address.port();
    let failure = match timeout(PUBLIC_PORT_PERIOD, knock(address)).await {
        Ok(Ok(())) => String::new(),
        _ => format!(
            "other hosts no longer reach its public port {address}. To fix it, check its public link, and allow TCP \
             port {port} in its firewall and in the provider's. If the port is closed or limited on purpose, give the \
             host the attribute {SKIP_PUBLIC_CHECKS}={port}"
        ),
    };
    // The name includes the host's block, because a virtual IP that has passed on one host may fail on the next.
    let name = format!("{} {address}", target.block);
    Some((name, PeerCheck { block: target.block, port: port.into(), failure, ..PeerCheck::default() }))
}

/// Delays the last packet of the handshake, and resets the connection instead. The proxy then has no connection to count,
/// to log or to forward.
async fn knock(address: SocketAddr) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    sockopt::set_tcp_quickack(&socket, false)?;
    sockopt::set_socket_linger(&socket, Some(Duration::ZERO))?;
    socket.connect(address).await.map(drop)
}
