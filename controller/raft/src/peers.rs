//! gRPC clients for the other controllers, and tracking of their addresses and reachability.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_proto::peer::v1::peers_client::PeersClient;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, ConnectError, Request, Status};
use tracing::{info, warn};

use crate::limits::{PEER_ADDRESSES, PEER_MESSAGE_BYTES};
use crate::{Consensus, ControllerId};

/// A client of another controller.
pub type PeerClient = PeersClient<InterceptedService<Channel, Signer>>;

/// The connections to the other controllers, and their reachability. Cheap to clone.
#[derive(Clone)]
pub(super) struct Peers {
    connector: Connector,
    signer: Signer,
    /// How long a controller may go without responding before it counts as unreachable.
    unreachable_timeout: Duration,
    state: Arc<Mutex<State>>,
    /// Raft's Tokio runtime. It drives the shared connections, whichever runtime opens them.
    runtime: Handle,
}

#[derive(Default)]
struct State {
    clients: BTreeMap<String, PeerClient>,
    /// The address that each controller announced, and when. An entry is removed once calls to that address fail.
    addresses: BTreeMap<ControllerId, (String, Instant)>,
    contacts: BTreeMap<ControllerId, Contact>,
}

/// The outcome of recent calls to one controller.
#[derive(Default)]
struct Contact {
    last_success: Option<Instant>,
    /// The time of the first failed call since the last successful one.
    failing_since: Option<Instant>,
    /// Whether the controller was logged as unreachable, so that its recovery is logged too.
    is_logged: bool,
}

/// The metadata key for the id of the controller that a message is intended for. Another controller may take over an
/// address, and the leader must not attribute the new controller's responses to the previous one.
pub(super) const TARGET_ID_KEY: &str = "berth-controller";

/// The metadata key that marks a rejected proposal whose command is certainly not in any log, and never will be.
pub(super) const NOT_PROPOSED: &str = "berth-not-proposed";

// === impl Consensus ===

impl Consensus {
    /// Returns the shared client of the controller at `address`, for calls other than Raft's.
    pub fn peer_at(&self, address: &str) -> PeerClient {
        self.peers().client(address)
    }

    /// Returns a client of the controller at `address` on a separate connection, so that a stall on it does not stall
    /// Raft.
    pub fn dedicated_peer(&self, address: &str) -> PeerClient {
        self.peers().connect(address)
    }

    /// Opens a new connection with this controller's credentials, for another gRPC service of the controller at
    /// `address`.
    pub fn dedicated_channel(&self, address: &str) -> InterceptedService<Channel, Signer> {
        InterceptedService::new(self.peers().connector.channel(address), self.peers().signer.clone())
    }
}

// === impl Peers ===

impl Peers {
    pub(super) fn new(connector: Connector, signer: Signer, unreachable_timeout: Duration) -> Self {
        Self { connector, signer, unreachable_timeout, state: Arc::default(), runtime: Handle::current() }
    }

    /// Returns a copy with its own connections, whose tokens are timestamped by `clock`.
    pub(super) fn with_clock(&self, clock: Clock) -> Self {
        let state = State { addresses: self.state.lock().addresses.clone(), ..State::default() };
        let signer = self.signer.clone().with_clock(clock);
        Self { signer, state: Arc::new(Mutex::new(state)), ..self.clone() }
    }

    pub(super) fn unreachable_timeout(&self) -> Duration {
        self.unreachable_timeout
    }

    /// Returns the signer that all peer clients share.
    pub(super) fn signer(&self) -> &Signer {
        &self.signer
    }

    /// Returns the cached client of the controller at `address`, creating it if needed.
    pub(super) fn client(&self, address: &str) -> PeerClient {
        let mut state = self.state.lock();
        if let Some(client) = state.clients.get(address) {
            return client.clone();
        }
        if state.clients.len() >= PEER_ADDRESSES {
            state.clients.clear();
        }
        let _entered = self.runtime.enter();
        let client = self.connect(address);
        state.clients.insert(address.to_owned(), client.clone());
        client
    }

    fn connect(&self, address: &str) -> PeerClient {
        PeersClient::with_interceptor(self.connector.channel(address), self.signer.clone())
            .max_decoding_message_size(PEER_MESSAGE_BYTES)
            .max_encoding_message_size(PEER_MESSAGE_BYTES)
    }

    /// Returns the address that controller `id` announced, or else `known`, its address in the Raft membership.
    pub(super) fn address_of(&self, id: ControllerId, known: &str) -> String {
        let state = self.state.lock();
        state.addresses.get(&id).map_or(known, |(place, _told)| place).to_owned()
    }

    /// Opens and closes a connection to the port of controller `id`. `known` is as in [`Self::address_of`].
    pub(super) async fn probe(&self, id: ControllerId, known: &str) -> std::io::Result<()> {
        self.connector.probe(&self.address_of(id, known)).await
    }

    /// Records that controller `id` is at `address`.
    pub(super) fn record_address(&self, id: ControllerId, address: &str) {
        self.state.lock().addresses.insert(id, (address.to_owned(), Instant::now()));
    }

    /// Records that controller `id` has just responded.
    pub(super) fn record_success(&self, id: ControllerId) {
        let contact = Contact { last_success: Some(Instant::now()), ..Contact::default() };
        let before = self.state.lock().contacts.insert(id, contact);
        if before.is_some_and(|before| before.is_logged) {
            info!(controller_id = %id, "a controller is reachable again");
        }
    }

    /// Records a failed call to controller `id`. Calls are retried constantly, so a warning is logged only once, when
    /// the failures have lasted for `unreachable_timeout`.
    pub(super) fn record_failure(&self, id: ControllerId, error: &dyn Display) {
        let mut state = self.state.lock();
        // Keep a recently announced address, because the failed call may have gone to the controller's previous
        // address.
        if state
            .addresses
            .get(&id)
            .is_some_and(|(_place, reported)| reported.elapsed() > self.unreachable_timeout)
        {
            state.addresses.remove(&id);
        }
        let contact = state.contacts.entry(id).or_default();
        let failing = *contact.failing_since.get_or_insert_with(Instant::now);
        if !contact.is_logged && failing.elapsed() > self.unreachable_timeout {
            contact.is_logged = true;
            warn!(controller_id = %id, %error, "a controller is unreachable");
        }
    }

    /// Returns whether controller `id` has responded within `unreachable_timeout`.
    pub(super) fn is_reachable(&self, id: ControllerId) -> bool {
        let heard = self.state.lock().contacts.get(&id).and_then(|contact| contact.last_success);
        heard.is_some_and(|heard| heard.elapsed() <= self.unreachable_timeout)
    }
}

/// Builds a request that only controller `id` accepts.
pub(super) fn request_for<T>(id: ControllerId, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let id = id.to_string().parse().expect("hexadecimal digits are ASCII");
    request.metadata_mut().insert(TARGET_ID_KEY, id);
    request
}

/// Returns whether a failed call certainly had no effect: it was never sent, or the peer rejected it without proposing
/// it.
pub(super) fn had_no_effect(status: &Status) -> bool {
    let refused = status.metadata().contains_key(NOT_PROPOSED) || status.code() == Code::Unauthenticated;
    refused || is_unconnected(status)
}

/// Returns whether the call failed because no connection could be established.
fn is_unconnected(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.is::<ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}
