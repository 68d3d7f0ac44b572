//! The mTLS tunnel to targets that are reachable only through the proxy on their host. Both proxies have a certificate
//! from the installation's CA.
//!
//! The connecting proxy sends the target's address as one line, and receives an empty line once the target has accepted
//! the connection. After that, the tunnel relays bytes unchanged.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use berth_proto::traffic::v1 as wire;
use parking_lot::RwLock;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, server};
use tracing::warn;

use crate::limits;
use crate::transport::socket::Socket;

/// This proxy's end of the mTLS tunnel, with the credentials from the latest routing table. Clones share the
/// credentials.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tunnel(Arc<RwLock<Option<Keys>>>);

#[derive(Clone, Debug)]
struct Keys {
    settings: wire::Passage,
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

/// The maximum length of the line with the target's address, including the newline.
const NAME_BYTES: u64 = 32;

// === impl Passage ===

impl Tunnel {
    /// Updates the tunnel credentials from a routing table. Open connections are not affected.
    pub(crate) fn set(&self, reported: Option<&wire::Passage>) {
        let mut keys = self.0.write();
        if keys.as_ref().map(|keys| &keys.settings) == reported {
            return;
        }
        *keys = reported.and_then(|reported| {
            Keys::new(reported)
                .inspect_err(|error| warn!(%error, "cannot configure mTLS between proxies"))
                .ok()
        });
    }

    /// Connects to `target` through an mTLS tunnel to the proxy on `host`.
    pub(crate) async fn connect(
        &self,
        host: Ipv4Addr,
        target: SocketAddr,
        patience: Duration,
    ) -> io::Result<TlsStream<Socket>> {
        let keys = self.0.read().clone().ok_or_else(|| io::Error::other("this proxy has no certificate"))?;
        let port = u16::try_from(keys.settings.port).map_err(io::Error::other)?;
        let stream = timeout(patience, TcpStream::connect((host, port))).await??;
        stream.set_nodelay(true)?;
        let stream = Socket::new(stream, Some(limits::UNREACHABLE_TIMEOUT))?;
        let name = ServerName::try_from(keys.settings.name).map_err(io::Error::other)?;
        let requested = async {
            let mut stream = TlsConnector::from(keys.client).connect(name, stream).await?;
            stream.write_all(format!("{target}\n").as_bytes()).await?;
            stream.flush().await?;
            stream.read_u8().await?;
            Ok(stream)
        };
        timeout(limits::HANDSHAKE_TIMEOUT, requested).await?
    }

    /// Accepts a tunnel from another proxy. Returns it with the address of the target that the other proxy requests.
    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
    ) -> io::Result<(server::TlsStream<Socket>, SocketAddr)> {
        let keys = self.0.read().clone().ok_or_else(|| io::Error::other("this proxy has no certificate"))?;
        let stream = Socket::new(stream, Some(limits::UNREACHABLE_TIMEOUT))?;
        let accepted = async {
            let mut stream = TlsAcceptor::from(keys.server).accept(stream).await?;
            let target = read_target_address(&mut stream).await?;
            Ok::<_, io::Error>((stream, target))
        };
        timeout(limits::HANDSHAKE_TIMEOUT, accepted).await?
    }
}

async fn read_target_address(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<SocketAddr> {
    let mut line = String::new();
    let mut rest = stream.take(NAME_BYTES);
    // Read byte by byte, because the bytes after the newline belong to the target.
    loop {
        match char::from(rest.read_u8().await?) {
            '\n' => return line.parse().map_err(io::Error::other),
            char => line.push(char),
        }
    }
}

// === impl Keys ===

impl Keys {
    fn new(told: &wire::Passage) -> Result<Self, Box<dyn std::error::Error>> {
        let read =
            |text: &str| CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
        let (authority, chain) = (read(&told.authority_pem)?, read(&told.chain_pem)?);
        let key = || PrivateKeyDer::from_pem_slice(told.private_key_pem.as_bytes());
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authority);
        let (provider, roots) = (Arc::new(berth_process::crypto::provider()), Arc::new(roots));
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(Arc::clone(&roots))
            .with_client_auth_cert(chain.clone(), key()?)?;
        let members = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider)).build()?;
        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(members)
            .with_single_cert(chain, key()?)?;
        Ok(Self { settings: told.clone(), client: Arc::new(client), server: Arc::new(server) })
    }
}
