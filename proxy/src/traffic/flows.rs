//! The table of UDP flows, which all UDP listeners share.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};

use lru::LruCache;
use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::sync::oneshot;

use crate::balancing::target::{InFlight, Target};
use crate::limits;
use crate::transport::timeout::IdleTimeout;

/// A client's address, and the local IP address that it sends to.
pub(crate) type Endpoints = (SocketAddr, IpAddr);

/// The active UDP flows, keyed by listener port and endpoints. The least recently used flow is evicted first.
#[derive(Debug)]
pub(crate) struct Flows(Mutex<LruCache<(u16, Endpoints), FlowEntry>>);

#[derive(Debug)]
struct FlowEntry {
    flow: Weak<Flow>,
    /// Dropping this sender ends the flow.
    _end: oneshot::Sender<()>,
}

/// A UDP flow between one client and its target.
#[derive(Debug)]
pub(crate) struct Flow {
    pub(crate) endpoints: Endpoints,
    pub(crate) in_flight: InFlight,
    /// The socket that is connected to the target.
    pub(crate) socket: UdpSocket,
    pub(crate) timeout: IdleTimeout,
}

// === impl Flows ===

impl Flows {
    pub(crate) fn find(&self, port: u16, endpoints: Endpoints) -> Option<Arc<Flow>> {
        self.0.lock().get(&(port, endpoints))?.flow.upgrade()
    }

    /// Adds a flow. `end` is dropped when the flow is evicted or replaced.
    pub(crate) fn insert(&self, port: u16, flow: &Arc<Flow>, end: oneshot::Sender<()>) {
        self.0.lock().put((port, flow.endpoints), FlowEntry { flow: Arc::downgrade(flow), _end: end });
    }
}

impl Default for Flows {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(limits::FLOWS)))
    }
}

// === impl Flow ===

impl Flow {
    pub(crate) fn target(&self) -> &Target {
        self.in_flight.target()
    }
}
