//! Connections to controllers, which fail quickly when the controller's host is unreachable.
//!
//! Fast failure matters because a virtual IP can move only to a proxy that has a session with a controller. HTTP/2
//! pings alone would need up to ten seconds to notice a partition.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use berth_process::net::{BoxedIo, Connector};
use berth_process::tls;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::transport::socket::Socket;

/// How long sent data may stay unacknowledged before the connection fails. It measures TCP acknowledgements, so a
/// controller that is merely busy does not lose its sessions.
const UNREACHABLE_AFTER: Duration = Duration::from_millis(1_500);

/// Creates a connector that trusts the installation's CA.
pub(crate) fn new(trust: tls::Trust) -> Connector {
    Connector::custom(Arc::new(move |address| Box::pin(connect(TlsConnector::from(trust.config()), address))))
}

async fn connect(connector: TlsConnector, address: String) -> io::Result<BoxedIo> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let name = tls::SERVER_NAME.try_into().map_err(io::Error::other)?;
    Ok(Box::new(connector.connect(name, Socket::new(stream, Some(UNREACHABLE_AFTER))?).await?))
}
