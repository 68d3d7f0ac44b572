//! Connections to external servers, which are not part of the installation and are identified by a URL.

use std::fmt;
use std::io;
use std::sync::Arc;

use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::client::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, connect_error};
use super::{BoxedIo, CONNECT_TIMEOUT};
use crate::tls;

/// A connector for external servers. Cheap to clone.
#[derive(Clone)]
pub struct WebConnector(TlsConnector);

// === impl WebConnector ===

impl WebConnector {
    /// Creates a connector that trusts the system's CAs and the CAs in `extra_pem`.
    pub fn new(extra_pem: Option<&str>) -> Result<Self, tls::Error> {
        Ok(Self(TlsConnector::from(Arc::new(tls::web_config(extra_pem)?))))
    }

    /// Returns this connector's TLS settings, for use with an HTTP client library.
    pub fn tls_config(&self) -> rustls::ClientConfig {
        rustls::ClientConfig::clone(self.0.config())
    }

    /// Connects without TLS.
    pub async fn open(&self, host: &str, port: u16) -> io::Result<BoxedIo> {
        let stream = TcpStream::connect((strip_brackets(host), port)).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }

    /// Connects over TLS, and verifies that the server's certificate is valid for `host`.
    pub async fn open_tls(&self, host: &str, port: u16) -> io::Result<BoxedIo> {
        self.open_tls_for(tls::ALPN_HTTP1, host, port).await
    }

    /// Returns a gRPC channel to `url`, over TLS if the scheme is `https`. The channel connects on first use and
    /// reconnects after a failure.
    pub fn channel(&self, url: &Uri) -> Channel {
        let (web, target) = (self.clone(), url.clone());
        // With an `https` URI tonic would add a second TLS layer, so this URI is a placeholder. Requests carry the URL
        // set by `origin`.
        Endpoint::from_static("http://web")
            .origin(url.clone())
            .connect_timeout(CONNECT_TIMEOUT)
            // Ping only while a response is pending, because gRPC servers disconnect clients that ping idle
            // connections.
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(false)
            .connect_with_connector_lazy(service_fn(move |_authority: Uri| {
                let (web, url) = (web.clone(), target.clone());
                async move { web.open_url(&url).await.map(TokioIo::new) }
            }))
    }

    async fn open_url(&self, url: &Uri) -> io::Result<BoxedIo> {
        let host = url.host().unwrap_or_default();
        let is_tls = url.scheme_str() == Some("https");
        let port = url.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let opened = match is_tls {
            true => self.open_tls_for(tls::ALPN_H2, host, port).await,
            false => self.open(host, port).await,
        };
        opened.map_err(|error| connect_error(&format!("{host}:{port}"), &error))
    }

    async fn open_tls_for(&self, protocol: &[u8], host: &str, port: u16) -> io::Result<BoxedIo> {
        let name = ServerName::try_from(strip_brackets(host).to_owned());
        let name = name.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let stream = self.open(host, port).await?;
        Ok(Box::new(self.0.with_alpn(vec![protocol.to_vec()]).connect(name, stream).await?))
    }
}

/// Strips the brackets that enclose an IPv6 address in a URL.
fn strip_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

impl fmt::Debug for WebConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Web")
    }
}
