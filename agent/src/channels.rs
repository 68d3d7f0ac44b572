//! The agent's pool of gRPC connections to the controllers.

use std::collections::BTreeMap;

use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_proto::agent::v1::agents_client::AgentsClient;
use parking_lot::Mutex;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;

/// A gRPC client for a controller's agent API, which signs its requests.
pub(crate) type Client = AgentsClient<InterceptedService<Channel, Signer>>;

/// A pool with one connection per controller. The agents of one process can share it, each with a separate stream.
#[derive(Debug)]
pub struct Channels {
    connector: Connector,
    channels: Mutex<BTreeMap<String, Channel>>,
}

// === impl Channels ===

impl Channels {
    /// Creates an empty connection pool.
    #[must_use]
    pub fn new(connector: Connector) -> Self {
        Self { connector, channels: Mutex::default() }
    }

    /// Returns a new, unshared connection to the controller at `address`, so that a stall on it blocks no other
    /// traffic.
    pub(crate) fn dedicated(&self, address: &str) -> Channel {
        self.connector.channel(address)
    }

    /// Forgets the connections. One from an address that the host has lost would take ten seconds to fail.
    pub(crate) fn reset(&self) {
        self.channels.lock().clear();
    }

    /// Returns the shared connection to the controller at `address`, creating it on first use.
    pub fn get(&self, address: &str) -> Channel {
        let mut channels = self.channels.lock();
        channels.entry(address.to_owned()).or_insert_with(|| self.connector.channel(address)).clone()
    }
}

/// Returns whether `text` has the form `HOST:PORT`.
pub(crate) fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}
