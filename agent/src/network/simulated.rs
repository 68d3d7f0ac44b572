//! The task network and the DNS resolver of a simulated instance (`--sim-full`). Neither touches the kernel.
//!
//! The controllers send a simulated instance the same updates as a real one. The instance retains only its own address
//! block and the digests needed to resume a session, because a thousand copies of the fleet's peers and DNS names would
//! not fit into one process.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_proto::agent::v1 as wire;
use berth_proto::agent::v1::controller_message::Message;
use berth_proto::ecs::v1 as ecs;
use berth_proto::rpc::Portable as _;
use berth_types::ec2::network::{Block, HOST_NETWORKS, list_networks};
use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::pool::Pool;
use crate::manifest::DesiredTask;

/// The addresses of simulated hosts, which are not routed anywhere. Source: RFC 2544.
const HOSTS: Block = Block::containing(Ipv4Addr::new(198, 18, 0, 0), 15);

/// Interval between attempts to find a free address.
const RETRY: Duration = Duration::from_millis(500);

/// The network of one simulated instance.
#[derive(Debug)]
pub struct SimulatedNetwork {
    host_address: Ipv4Addr,
    block: watch::Sender<Option<Block>>,
    state: Mutex<State>,
    watched: Option<Arc<WatchedName>>,
}

/// A DNS name whose updates all simulated instances count, so that a benchmark can time them.
#[derive(Debug)]
pub struct WatchedName {
    name: String,
    hosts: Family<[(&'static str, usize); 1], Gauge>,
    changed_at_ms: Gauge,
}

#[derive(Debug, Default)]
struct State {
    pool: Pool,
    addresses: BTreeMap<String, Ipv4Addr>,
    /// The number of records that this instance last received for the watched name.
    watched_size: Option<usize>,
}

// === impl SimulatedNetwork ===

impl SimulatedNetwork {
    /// Creates the network of the simulated instance with this number. The first one has `address`, if that is set.
    pub(crate) fn new(
        number: usize,
        address: Option<Ipv4Addr>,
        watched: Option<Arc<WatchedName>>,
    ) -> Arc<Self> {
        let host_address = address
            .filter(|_| number == 0)
            .or_else(|| HOSTS.task_addresses().nth(number))
            .unwrap_or_else(|| HOSTS.first());
        Arc::new(Self { host_address, block: watch::Sender::new(None), state: Mutex::default(), watched })
    }

    /// Fills in the agent's hello message as a real host with a task network and a DNS resolver would, so that the
    /// controllers send this simulated host the same updates as a real one.
    pub(crate) fn complete(&self, hello: &mut wire::Hello) {
        hello.address = self.host_address.to_string();
        (hello.takes_names, hello.ignores_network) = (true, false);
        hello.attributes.push(ecs::Attribute {
            name: Some(HOST_NETWORKS.to_owned()),
            value: Some(list_networks([HOSTS])),
            ..ecs::Attribute::default()
        });
    }

    /// Consumes a network or DNS message and returns true. Returns false for all other messages.
    pub(crate) fn consume(&self, message: &wire::ControllerMessage) -> bool {
        match &message.message {
            Some(Message::Network(whole)) => drop(self.block.send_replace(whole.block.parse().ok())),
            Some(Message::NetworkDelta(_)) => {}
            Some(Message::Names(names)) => self.count_watched(names),
            Some(Message::NamesUpdate(piece)) => self.search(&piece.names),
            _ => return false,
        }
        true
    }

    /// Returns a task's IP address, which all its containers share. Waits until the instance has a CIDR block with a
    /// free address.
    pub(crate) async fn attach(&self, task: &DesiredTask) -> Ipv4Addr {
        let given = task.interface.as_ref().and_then(|interface| interface.address.parse().ok());
        if let Some(given) = given {
            return given;
        }
        let mut blocks = self.block.subscribe();
        loop {
            let block = blocks.wait_for(Option::is_some).await.ok().and_then(|block| *block);
            if let Some(address) = block.and_then(|block| self.take(&task.id, block)) {
                return address;
            }
            sleep(RETRY).await;
        }
    }

    /// Frees the address of a task that has ended.
    pub(crate) fn detach(&self, task_id: &str) {
        let mut state = self.state.lock();
        if let Some(address) = state.addresses.remove(task_id) {
            state.pool.release(address, Instant::now());
        }
    }

    fn take(&self, task_id: &str, block: Block) -> Option<Ipv4Addr> {
        let mut state = self.state.lock();
        if let Some(address) = state.addresses.get(task_id) {
            return Some(*address);
        }
        let used: BTreeSet<Ipv4Addr> = state.addresses.values().copied().collect();
        let address = state.pool.allocate(block, &used, Instant::now())?;
        state.addresses.insert(task_id.to_owned(), address);
        Some(address)
    }

    /// Looks for the watched name in a chunk of a DNS update, and decodes the chunk only if it contains the name.
    /// Controllers never split an entry across chunks.
    fn search(&self, piece: &[u8]) {
        let Some(watched) = &self.watched else { return };
        if memchr::memmem::find(piece, watched.name.as_bytes()).is_some()
            && let Ok(names) = wire::Names::read(piece)
        {
            self.count_watched(&names);
        }
    }

    fn count_watched(&self, update: &wire::Names) {
        let Some(watched) = &self.watched else { return };
        let Some(name) = update.names.iter().find(|name| name.name == watched.name) else { return };
        let size = name.instances.len();
        let before = self.state.lock().watched_size.replace(size);
        if before == Some(size) {
            return;
        }
        watched.changed_at_ms.set(Clock::system().unix_ms());
        if let Some(before) = before {
            watched.hosts.get_or_create(&[("size", before)]).dec();
        }
        watched.hosts.get_or_create(&[("size", size)]).inc();
    }
}

// === impl WatchedName ===

impl WatchedName {
    /// Creates a watcher for a DNS name, and adds its metrics to the registry.
    pub(crate) fn register(name: &str, registry: &mut Registry) -> Arc<Self> {
        let watched =
            Self { name: name.to_owned(), hosts: Family::default(), changed_at_ms: Gauge::default() };
        let help = "Simulated instances, by their number of records for the watched DNS name";
        registry.register("berth_sim_watched_hosts", help, watched.hosts.clone());
        let help = "Time of the last change of that number, in Unix milliseconds";
        registry.register("berth_sim_watched_at_ms", help, watched.changed_at_ms.clone());
        Arc::new(watched)
    }
}
