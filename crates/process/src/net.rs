//! Networking: a gRPC server over an injected listener, and client channels over an injected connector.
//!
//! No other module of Berth opens a socket for gRPC. A real process uses [`bind`] and [`Connector::tcp`]. A simulation
//! supplies its own [`Listen`] and uses [`Connector::custom`], so the same code runs over the simulated network.
//!
//! Both sides send HTTP/2 pings, even on idle connections. A peer that disappears without closing the connection (power
//! loss, a pulled cable, an expired NAT entry) is detected within seconds, and its streams end.

mod client;
mod rotation;
mod server;
mod web;

use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket};

use crate::tls;

pub use client::{Connector, Dial};
pub use rotation::{Rotation, serves};
pub use server::{Encrypted, Error, Protocol, TlsVersion, serve, serve_as, serve_with};
pub use web::WebConnector;

/// A bidirectional byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// A connection over any transport.
pub type BoxedIo = Box<dyn Io>;

/// A source of incoming connections.
pub trait Listen: Send + 'static {
    /// Accepts the next connection and returns it with the peer's address. Must be cancel-safe: dropping the future
    /// before it completes must not lose a connection. An error affects only one connection; the listener remains
    /// usable.
    fn accept(&mut self) -> impl Future<Output = io::Result<(BoxedIo, SocketAddr)>> + Send;

    /// Returns the listening address.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A TCP listener that implements [`Listen`].
#[derive(Debug)]
pub struct TcpListen(TcpListener);

/// The listen backlog. It is large enough for all agents of a failed controller to reconnect at once.
const BACKLOG: u32 = 4_096;

/// The timeout for establishing a connection, after which the client tries another address. TCP retransmits a SYN after
/// 1 s and after 3 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The HTTP/2 flow-control window of a stream. It is sized for a 10 Gbit/s link with 3 ms of latency, and limits how
/// much data a peer can make us buffer.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;

/// The HTTP/2 flow-control window of a connection. It is large enough that a few slowly read streams do not stall the
/// other streams.
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// Listens on a TCP address. Port 0 selects a free port, which [`Listen::local_addr`] returns.
///
/// Must be called within a tokio runtime.
pub fn bind(address: SocketAddr) -> io::Result<TcpListen> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Lets a restarted process bind its port while connections of the previous process still linger.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG).map(TcpListen)
}

// === impl TcpListen ===

impl Listen for TcpListen {
    async fn accept(&mut self) -> io::Result<(BoxedIo, SocketAddr)> {
        let (stream, peer) = self.0.accept().await?;
        stream.set_nodelay(true)?;
        Ok((Box::new(stream), peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

impl fmt::Debug for dyn Io {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Io")
    }
}

impl From<tls::Error> for io::Error {
    fn from(error: tls::Error) -> Self {
        Self::new(io::ErrorKind::InvalidInput, error)
    }
}

#[cfg(test)]
mod tests;
