//! Relays an mTLS tunnel from another proxy to a target on this host. `tls::tunnel` describes the protocol.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::balancing::target::Target;
use crate::limits;
use crate::server::tap::Tap;
use crate::server::tcp;
use crate::traffic::Traffic;
use crate::transport::keepalive::{Activity, IdleTimer};
use crate::transport::socket::Socket;

/// How long an incoming tunnel waits for its target to appear in the local routing table. That table may lag behind the
/// connecting proxy's table.
const ROUTING_LAG: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The idle timeout of a tunnel. It is practically unlimited, because the two endpoints apply their own timeouts.
const IDLE_TIMEOUT: Duration = Duration::from_secs(366 * 24 * 3_600);

/// Accepts a tunnel from another proxy, and relays it to the target that it requests.
pub(crate) async fn serve(traffic: &Traffic, stream: TcpStream, peer: SocketAddr) {
    let passed = async {
        let (mut client, name) = traffic.tunnel().accept(stream).await?;
        let target =
            timeout(limits::CONNECT_TIMEOUT, TcpStream::connect(wait_for_target(traffic, name).await?))
                .await??;
        target.set_nodelay(true)?;
        client.write_u8(b'\n').await?;
        client.flush().await?;
        tcp::copy(
            client,
            Socket::new(target, None)?,
            IdleTimer::new(IDLE_TIMEOUT, Activity::Payload),
            &mut [0; 2],
            // The proxy at the other end counts the responses.
            Tap::default(),
        )
        .await
    };
    if let Err(error) = passed.await {
        debug!(%peer, %error, "an mTLS tunnel from another proxy failed");
    }
}

/// Returns the address `name` if the routing table lists it as a tunnelled target. Otherwise returns an error, so that
/// a tunnel cannot reach arbitrary addresses.
async fn wait_for_target(traffic: &Traffic, name: SocketAddr) -> io::Result<SocketAddr> {
    let began = Instant::now();
    loop {
        let routes = traffic.routes();
        let is_it = |target: &Arc<Target>| target.address == name && target.transport.host().is_some();
        if routes.groups.values().any(|group| group.targets().iter().any(is_it)) {
            return Ok(name);
        }
        if began.elapsed() > ROUTING_LAG {
            return Err(io::Error::other(format!("{name} is not a registered target")));
        }
        sleep(POLL_INTERVAL).await;
    }
}
