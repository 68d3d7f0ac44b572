//! gRPC client channels. They connect lazily, reconnect, and use TLS if the installation's CA is configured.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::{BoxedIo, CONNECT_TIMEOUT, CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
use crate::tls;

/// A function that opens a connection to `host:port`.
pub type Dial = Arc<dyn Fn(String) -> BoxFuture<'static, io::Result<BoxedIo>> + Send + Sync>;

/// A factory of gRPC channels. Cheap to clone.
#[derive(Clone)]
pub struct Connector {
    dial: Dial,
    /// Opens a connection without TLS.
    dial_plain: Dial,
}

/// The interval of HTTP/2 pings. A dead peer is detected after this interval plus `KEEPALIVE_TIMEOUT`, even on an idle
/// connection.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
pub(super) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

// === impl Connector ===

impl Connector {
    /// Creates a TCP connector. If `ca_pem` is given, it uses TLS and accepts only servers with a certificate from that
    /// CA. An invalid `ca_pem` is reported later, as a connection error.
    pub fn tcp(ca_pem: Option<String>) -> Self {
        let tls =
            ca_pem.map(|pem| tls::client_config(&pem).map(|config| TlsConnector::from(Arc::new(config))));
        let tls = Arc::new(tls.transpose());
        Self::over_tcp(Arc::new(move |address| {
            let tls = Arc::clone(&tls);
            async move {
                match &*tls {
                    Ok(tls) => open(&address, tls.as_ref()).await,
                    Err(error) => Err(io::Error::new(
                        io::ErrorKind::InvalidInput,
                        crate::telemetry::chain(error).to_string(),
                    )),
                }
            }
            .boxed()
        }))
    }

    /// Creates a TLS connector that verifies each server against the CAs that `trust` holds at the time of connecting.
    pub fn trusting(trust: tls::Trust) -> Self {
        Self::over_tcp(Arc::new(move |address| {
            let tls = TlsConnector::from(trust.config());
            async move { open(&address, Some(&tls)).await }.boxed()
        }))
    }

    /// Creates a connector that opens connections with `dial`, without TLS. Used for simulated networks.
    pub fn custom(dial: Dial) -> Self {
        Self { dial_plain: Arc::clone(&dial), dial }
    }

    fn over_tcp(dial: Dial) -> Self {
        Self { dial, dial_plain: Arc::new(|address| async move { open(&address, None).await }.boxed()) }
    }

    /// Opens a connection to `address` and closes it. The peer's kernel answers this, even if the server is stalled.
    pub async fn probe(&self, address: &str) -> io::Result<()> {
        (self.dial_plain)(address.to_owned()).await.map(drop)
    }

    /// Returns a channel to `address` (`host:port`). The channel connects on first use and reconnects after a failure.
    /// While it cannot connect, every call fails immediately with `Unavailable`.
    pub fn channel(&self, address: &str) -> Channel {
        let (dial, address) = (Arc::clone(&self.dial), address.to_owned());
        // `dial` receives the address unparsed. This URI only sets the `:authority` header of requests.
        Endpoint::from_static("http://berth")
            .connect_timeout(CONNECT_TIMEOUT)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(service_fn(move |_authority: Uri| {
                let connecting = dial(address.clone());
                let address = address.clone();
                async move { connecting.await.map(TokioIo::new).map_err(|error| connect_error(&address, &error)) }
            }))
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

async fn open(address: &str, tls: Option<&TlsConnector>) -> io::Result<BoxedIo> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let Some(tls) = tls else {
        return Ok(Box::new(stream));
    };
    let name = ServerName::try_from(tls::SERVER_NAME).expect("the server name is a valid DNS name");
    Ok(Box::new(tls.connect(name, stream).await?))
}

/// Adds the address to a connection error, because a caller that tries several addresses sees only the channel's error.
pub(super) fn connect_error(address: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot connect to {address}: {error}"))
}
