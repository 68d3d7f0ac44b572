//! Opens the agent's own connections to tasks, to which security groups do not apply.

use std::net::SocketAddr;

use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::{TcpSocket, TcpStream};

/// The packet mark that the filter accepts. It avoids the higher bits, which VPNs and other orchestrators test.
pub(super) const MARK: u32 = 190;

pub(crate) async fn dial(to: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // An agent that may not mark packets cannot filter them either.
    let _ = setsockopt(&socket, sockopt::Mark, &MARK);
    socket.connect(to).await
}
