//! Connections to controllers, which fail quickly when the controller's host is unreachable.
//!
//! Fast failure matters because a virtual IP can move only to a proxy that has a session with a controller. HTTP/2
//! pings alone would need up to ten seconds to notice a partition.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use berth_process::net::{BoxedIo, Connector};
use berth_process::own_address::{self, OwnAddress};
use berth_process::tls;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::transport::socket::Socket;

/// How long sent data may stay unacknowledged before the connection fails. It measures TCP acknowledgements, so a
/// controller that is merely busy does not lose its sessions.
const UNREACHABLE_AFTER: Duration = Duration::from_millis(1_500);

/// Creates a connector that trusts the installation's CA. If one of `controllers` is on this host, it follows that one to
/// the host's new address.
pub(crate) fn new(trust: tls::Trust, controllers: Vec<String>, data_dir: &Path) -> Connector {
    let addresses = controllers.iter().filter_map(|controller| own_address::of_endpoint(controller));
    let addresses = Mutex::new(Vec::from_iter(addresses.map(|address| OwnAddress::open(address, data_dir))));
    Connector::custom(Arc::new(move |configured| {
        let mut current = configured.clone();
        for own in addresses.lock().iter_mut() {
            own.check(&controllers);
            current = own.translate(&current);
        }

        let tls = TlsConnector::from(trust.config());
        if current == configured {
            return Box::pin(connect(tls, configured));
        }
        // On a copy of a host, the controller that responds is still at the configured address.
        let attempts = [current, configured].map(|address| Box::pin(connect(tls.clone(), address)));
        Box::pin(async { Ok(futures::future::select_ok(attempts).await?.0) })
    }))
}

async fn connect(connector: TlsConnector, address: String) -> io::Result<BoxedIo> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let name = tls::SERVER_NAME.try_into().map_err(io::Error::other)?;
    Ok(Box::new(connector.connect(name, Socket::new(stream, Some(UNREACHABLE_AFTER))?).await?))
}
