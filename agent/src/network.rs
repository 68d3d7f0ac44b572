//! Task networking: a network namespace for each task that has its own IP address, and routes to all other tasks.
//!
//! ```text
//!  task's namespace                    host                                   other hosts
//!  eth0 100.64.3.7/32 ── veth ── berth0123456789 ─► table `berth` ─► route ─► eth0 (same network)
//!     default via 169.254.1.1            (no bridge)                     ├──► berth-vx (elsewhere)
//!                                                                        └──► berth-wg (all, if encrypted)
//! ```
//!
//! The desired state is a function of the controllers' network configuration and of the attached tasks. The actual
//! state is read from the kernel. [`plan`] computes the difference, and [`Network::run`] applies it after every change
//! and on a timer. This restores whatever other software removed, and deletes whatever is unused. Berth recognises its
//! kernel objects by a name or a mark: links by [`link::is_ours`], routes by [`kernel::PROTOCOL`], the nftables tables
//! by their names, and the iptables rules that bypass Docker's by a comment.
//!
//! A task's namespace belongs to its pause container ([`PauseContainers`]). That container has the task's address as a label,
//! from which a restarted agent recovers it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use berth_types::ec2::network::{Block, HOST_NETWORKS, PublicKey, list_networks};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::dns::Dns;
use crate::limits;
use crate::manifest::DesiredTask;
use crate::pause::PauseContainers;

mod aliases;
mod attach;
mod dial;
mod docker_resolver;
mod dump;
mod filter;
mod firewall;
mod firewalld;
mod fleet;
mod host_ports;
mod ipv6;
mod kernel;
mod link;
mod lock;
mod mtu;
pub(crate) mod namespace;
mod perimeter;
mod plan;
mod pool;
pub(crate) mod probe;
mod simulated;
mod task_interface;
mod tunnel;
mod virtual_ip;
mod vpc;

pub(crate) use attach::AttachError;
pub use attach::Attached;
pub(crate) use dial::dial;
pub(crate) use kernel::{OVERLAY_PORT, TASK_INTERFACE};
pub use simulated::{SimulatedNetwork, WatchedName};
pub(crate) use tunnel::PORT as TUNNEL_PORT;

use fleet::Fleet;
use kernel::Kernel;
use link::TaskLink;
use perimeter::Perimeter;
use pool::Pool;
use vpc::Reserved;

/// The default gateway of tasks. It represents the task's host, and is the same address on every host.
pub const GATEWAY: Ipv4Addr = Ipv4Addr::new(169, 254, 1, 1);

/// The task network of one instance.
pub struct Network {
    /// The pause containers that hold the tasks' network namespaces.
    pauses: Arc<PauseContainers>,
    state: Mutex<State>,
    fleet: watch::Sender<Option<Arc<Fleet>>>,
    aliases: watch::Sender<Vec<wire::AliasNetwork>>,
    wanted: Notify,
    /// The MTU of the network between the hosts, if the operator set it.
    mtu: Option<u32>,
    has_ipv6: bool,
    /// This host's WireGuard public key, or the reason why it cannot use WireGuard.
    public_key: Result<PublicKey, String>,
    /// The connection to the kernel. The lock serialises all changes to the kernel's network state.
    kernel: tokio::sync::Mutex<Kernel>,
    probes: probe::Probes,
    _lock: lock::Lock,
}

#[derive(Default)]
struct State {
    members: BTreeMap<String, Member>,
    pool: Pool,
    host_ports: host_ports::HostPorts,
    reserved: Reserved,
    /// The networks outside the cluster that may reach tasks.
    trusted: Vec<Block>,
    /// The DNS resolver, which needs to know the VPC of each task address.
    names: Option<Arc<Dns>>,
    /// The blocks of the hosts that do not answer while no controller can take their tasks out of the names.
    unreachable: Vec<Block>,
}

/// A task that has been assigned an IP address, whether or not its link is set up yet.
#[derive(Clone, Debug)]
struct Member {
    address: Ipv4Addr,
    groups: Vec<String>,
    is_host_isolated: bool,
    interface: Option<wire::TaskInterface>,
    /// Whether the task's link, routes and rules have been set up. Reconciliation maintains them from then on.
    is_attached: bool,
}

/// A part of the network configuration that could not be applied.
struct Failure {
    /// The affected link, or `None` if all links are affected.
    link: Option<String>,
    text: String,
}

// === impl Network ===

impl Network {
    /// Takes over this host's task network, with the WireGuard key in `dir`. If that is not possible, logs the reason
    /// and returns `None`. Tasks that need their own IP address are then placed on other hosts.
    pub(crate) async fn open(
        dir: &Path,
        mtu: Option<u32>,
        pauses: Arc<PauseContainers>,
        shutdown: &Shutdown,
    ) -> Option<Arc<Self>> {
        match Self::try_open(dir, pauses, shutdown).await {
            Ok(network) => Some(Arc::new(Self { mtu, ..network })),
            Err(error) => {
                tracing::info!(error, "task networking (awsvpc) is unavailable on this host");
                None
            }
        }
    }

    async fn try_open(dir: &Path, pauses: Arc<PauseContainers>, shutdown: &Shutdown) -> Result<Self, String> {
        let lock = lock::Lock::take()?;
        firewall::check().await?;
        let mut kernel =
            Kernel::connect(shutdown).map_err(|error| format!("open a netlink connection: {error}"))?;
        let public_key = kernel.load_identity(dir).await;
        let mut state = State::default();
        // Errors are ignored, because the next reconciliation reads the host's networks again.
        state.reserve(&kernel.observe().await.unwrap_or_default(), None);
        Ok(Self {
            pauses,
            state: Mutex::new(state),
            fleet: watch::Sender::new(None),
            aliases: watch::Sender::default(),
            wanted: Notify::new(),
            mtu: None,
            has_ipv6: ipv6::sysctl::is_enabled(),
            public_key,
            kernel: tokio::sync::Mutex::new(kernel),
            probes: probe::Probes::default(),
            _lock: lock,
        })
    }

    /// Starts the loop that reconciles the kernel's network state until shutdown. Tasks keep their addresses after the
    /// shutdown.
    pub(crate) fn start(self: &Arc<Self>, shutdown: &Shutdown) {
        let (network, token) = (self.clone(), shutdown.token().clone());
        let run = async move {
            tokio::join!(network.run(&token), token.run_until_cancelled(firewalld::maintain()));
            Ok::<(), std::convert::Infallible>(())
        };
        shutdown.spawn("task network", OnError::Shutdown, run);
    }

    async fn run(&self, token: &CancellationToken) {
        let mut ticks = tokio::time::interval(limits::NETWORK_PERIOD);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut reported = String::new();
        loop {
            // All three branches are cancel-safe: a pending notification is retained, and a missed tick fires in the
            // next iteration.
            tokio::select! {
                biased;
                () = token.cancelled() => return,
                () = self.wanted.notified() => {}
                _ = ticks.tick() => {}
            }
            // Reading the kernel's state can fail if another process changes it at the same time, so retry once without
            // logging.
            let outcome = match self.reconcile().await {
                Ok(()) => Ok(()),
                Err(_) => self.reconcile().await,
            };
            match outcome {
                Ok(()) => reported.clear(),
                // The error is expected, because the shutdown has closed the netlink connection.
                Err(_) if token.is_cancelled() => return,
                // Do not log the same error repeatedly.
                Err(error) if error == reported => {}
                Err(error) => {
                    tracing::warn!(error, "cannot configure the task network");
                    reported = error;
                }
            }
        }
    }

    /// Applies a controller's network configuration, unless its generation is older than the current one.
    pub fn apply_update(&self, message: &wire::FleetNetwork) {
        let fleet = match Fleet::from_message(message) {
            Ok(fleet) => fleet,
            Err(error) => {
                tracing::warn!(error, "received an invalid network configuration from a controller");
                return;
            }
        };
        let (was_encrypted, encrypted) = (self.is_encrypted(), fleet.encrypted);
        let is_cut_off = fleet.lacks_tunnels_for_nat();
        let was_cut_off = self.fleet.borrow().as_ref().is_some_and(|known| known.lacks_tunnels_for_nat());
        let is_newer = self.fleet.send_if_modified(|known| {
            let is_newer = known.as_ref().is_none_or(|known| known.generation <= fleet.generation);
            if is_newer {
                *known = Some(Arc::new(fleet));
            }
            is_newer
        });
        if !is_newer {
            return;
        }
        if is_cut_off && !was_cut_off {
            tracing::warn!(
                "this host is behind NAT, so other hosts cannot reach its tasks; start all controllers with \
                 --task-network-encryption"
            );
        }
        match &self.public_key {
            _ if was_encrypted && !encrypted => {
                tracing::warn!("task traffic between hosts is no longer encrypted");
            }
            Err(missing) if encrypted && !was_encrypted => {
                tracing::warn!(
                    missing,
                    "tasks cannot reach other hosts: the task network requires encryption, which this host \
                     cannot provide"
                );
            }
            _ => {}
        }
        self.wanted.notify_one();
    }

    /// Returns this host's WireGuard public key, or `None` if it cannot use WireGuard.
    pub(crate) fn public_key(&self) -> Option<PublicKey> {
        self.public_key.as_ref().ok().copied()
    }

    fn is_encrypted(&self) -> bool {
        self.fleet.borrow().as_ref().is_some_and(|fleet| fleet.encrypted)
    }

    /// Returns the CIDR block from which this instance assigns task addresses, as text.
    #[must_use]
    pub fn block(&self) -> Option<String> {
        self.fleet.borrow().as_ref().and_then(|fleet| fleet.block).map(|block| block.to_string())
    }

    async fn reconcile(&self) -> Result<(), String> {
        let failures = self.bring_up_to_date(firewall::Recheck::Always).await?;
        let texts: Vec<String> = failures.into_iter().map(|failure| failure.text).collect();
        if texts.is_empty() { Ok(()) } else { Err(texts.join("; ")) }
    }

    /// Applies as much of the desired state to the kernel as possible, and returns the parts that failed.
    async fn bring_up_to_date(&self, recheck: firewall::Recheck) -> Result<Vec<Failure>, String> {
        let mut kernel = self.kernel.lock().await;
        let observed = kernel.observe().await?;
        let (wanted, filter) = self.wanted(&observed);
        let ipv6_script = wanted.ipv6.is_some().then(|| filter.ipv6_script());
        self.probes.choose_targets(&wanted, &observed);
        let hidden = wanted.tasks.iter().filter(|task| wanted.hidden.contains(&task.address));
        let mut failures = Vec::from_iter(hidden.map(|task| Failure {
            link: Some(task.name.clone()),
            text: format!("hosts now use the task address {}; replace the task", task.address),
        }));
        // Apply the firewall rules before creating links, so that forbidden traffic never passes, even briefly.
        if let Err(text) = kernel.firewall.apply(filter, recheck).await {
            failures.push(Failure { link: None, text });
        }
        for step in plan::plan(&wanted, &observed) {
            if let Err(error) = kernel.apply(&step, &observed).await {
                failures
                    .push(Failure { link: Some(step.link().to_owned()), text: format!("{step:?}: {error}") });
            }
        }
        failures.extend(kernel.apply_ipv6(&wanted, &observed, ipv6_script).await);
        if failures.iter().all(|failure| failure.link.is_some()) {
            self.state.lock().host_ports.route_loopback();
        }
        Ok(failures)
    }

    /// Computes the desired links and routes, and the desired packet filter.
    fn wanted(&self, observed: &plan::Observed) -> (plan::Desired, filter::Filter) {
        let fleet = self.fleet.borrow().clone();
        let mut state = self.state.lock();
        state.reserve(observed, fleet.as_deref());
        // Skip tasks that are being released: their links disappear with their namespaces and must not be recreated.
        let process = |id: &str| self.pauses.holder(id)?.pid;
        let links = state.members.iter().filter_map(|(id, member)| Some(member.link(id, process(id)?)));
        // A task whose pause process has exited has lost its network. The task engine is notified of the exit, and
        // there is nothing to repair.
        let tasks: Vec<TaskLink> = links.filter(TaskLink::has_namespace).collect();
        let said = |(id, member): (&String, &Member)| {
            let said = filter::TaskSettings {
                groups: member.groups.clone(),
                is_host_isolated: member.is_host_isolated,
                interface: member.interface.clone(),
                host_ports: state.host_ports.of(id),
            };
            (link::name(id), said)
        };
        let mut filter = filter::Filter::new(
            &self.with_starting(&tasks, &state),
            &state.members.iter().map(said).collect(),
            fleet.as_deref(),
            &state.reserved,
        );
        filter.virtual_ips = self.virtual_ips(&state);
        filter.perimeter =
            fleet.as_deref().map(|fleet| Perimeter::new(fleet, &state.reserved, &state.trusted));
        let wanted = plan::Desired {
            ipv6: self.ipv6_routes(&state, fleet.as_deref()),
            tasks,
            routed: fleet.as_ref().map(|fleet| fleet.vpcs.routes(&state.reserved)).unwrap_or_default(),
            hidden: state
                .members
                .values()
                .filter_map(Member::subnet_address)
                .filter(|it| state.reserved.contains(*it))
                .collect(),
            block: fleet.as_ref().and_then(|fleet| fleet.block),
            peers: fleet.as_ref().map(|fleet| fleet.peers.clone()),
            overlay_only: fleet.as_ref().is_some_and(|fleet| fleet.overlay_only),
            encrypted: fleet.as_ref().is_some_and(|fleet| fleet.encrypted),
            public_key: self.public_key(),
            behind_nat: fleet.as_ref().is_some_and(|fleet| fleet.behind_nat),
            mtu: self.mtu,
        };
        (wanted, filter)
    }

    /// Recovers the addresses of existing tasks from their pause containers.
    pub(crate) fn adopt(&self) {
        let addresses = self.pauses.tasks().into_iter().filter_map(|(id, address)| Some((id, address?)));
        self.state.lock().members.extend(addresses.map(|(id, address)| (id, Member::new(address))));
    }

    /// Fills in an adopted task's security groups, host isolation and VPC interface from the manifest.
    pub(crate) fn restore_task_settings(&self, desired: &DesiredTask) {
        let mut state = self.state.lock();
        if let Some(member) = state.members.get_mut(&desired.id) {
            member.groups.clone_from(&desired.security_groups);
            member.is_host_isolated = desired.is_host_isolated;
            member.interface.clone_from(&desired.interface);
            state.host_ports.restore(desired);
        }
        state.announce();
        self.wanted.notify_one();
    }

    /// Lets `networks` reach this host's tasks.
    pub(crate) fn trust(&self, networks: &[Block]) {
        self.state.lock().trusted = networks.to_vec();
    }

    /// Registers the DNS resolver, which is then sent the VPC of each task after every change.
    pub(crate) fn announce_tasks_to(&self, names: Arc<Dns>) {
        self.state.lock().names = Some(names);
    }

    /// Reserves `servers`, the addresses of the controllers and DNS servers. Returns the instance attribute that lists
    /// all addresses that must not be assigned to a task.
    pub(crate) fn host_networks(&self, servers: Vec<Ipv4Addr>) -> ecs::Attribute {
        let reserved = &mut self.state.lock().reserved;
        reserved.servers = servers.into_iter().collect();
        let servers = reserved.servers.iter().map(|server| Block::containing(*server, 32));
        let value = list_networks(reserved.networks.iter().copied().chain(servers));
        ecs::Attribute {
            name: Some(HOST_NETWORKS.to_owned()),
            value: Some(value),
            ..ecs::Attribute::default()
        }
    }
}

// === impl Member ===

impl Member {
    fn new(address: Ipv4Addr) -> Self {
        Self { address, groups: Vec::new(), is_host_isolated: false, interface: None, is_attached: false }
    }

    /// Returns the task's address if it was allocated from the task's VPC subnet.
    fn subnet_address(&self) -> Option<Ipv4Addr> {
        self.interface.as_ref()?.address.parse().ok().filter(|given| *given == self.address)
    }
}

// === impl State ===

impl State {
    /// Returns a task's address, and allocates one if it has none. Returns `None` if no address is free.
    fn assign_address(&mut self, task: &DesiredTask, block: Block) -> Option<Ipv4Addr> {
        if let Some(member) = self.members.get(&task.id) {
            return Some(member.address);
        }
        let used: BTreeSet<Ipv4Addr> = self.members.values().map(|member| member.address).collect();
        // Check the address that the controllers assigned. They may not know every address in use on this host, for
        // example after a restore.
        let given = task.interface.as_ref().and_then(|interface| interface.address.parse().ok());
        let given = given.filter(|given| !used.contains(given) && !self.reserved.contains(*given));
        let address = given.or_else(|| self.pool.allocate(block, &used, Instant::now()))?;
        let member = Member {
            groups: task.security_groups.clone(),
            is_host_isolated: task.is_host_isolated,
            interface: task.interface.clone(),
            ..Member::new(address)
        };
        self.members.insert(task.id.clone(), member);
        self.announce();
        Some(address)
    }

    fn announce(&self) {
        let Some(names) = &self.names else { return };
        let client = |member: &Member| {
            (
                member.address.to_string(),
                member.interface.as_ref().map(|it| it.vpc_id.clone()).unwrap_or_default(),
            )
        };
        names.set_clients(self.members.values().map(client).collect());
    }

    fn reserve(&mut self, observed: &plan::Observed, fleet: Option<&Fleet>) {
        let own = observed.subnets.iter().map(|subnet| subnet.block);
        self.reserved.networks = own.chain(observed.foreign.iter().copied()).collect();
        self.reserved.peers = fleet.iter().flat_map(|fleet| &fleet.peers).map(|peer| peer.address).collect();
    }
}

/// Removes the task network from this host.
pub(crate) async fn remove_all() -> Result<(), String> {
    let lock = lock::Lock::take()?;
    let shutdown = Shutdown::new();
    let mut kernel =
        Kernel::connect(&shutdown).map_err(|error| format!("open a netlink connection: {error}"))?;
    let observed = kernel.observe().await?;
    let nothing = plan::Desired { peers: Some(Vec::new()), ..plan::Desired::default() };
    for step in plan::plan(&nothing, &observed) {
        kernel.apply(&step, &observed).await?;
    }
    kernel.remove_ipv6().await?;
    kernel.firewall.remove().await?;
    firewalld::remove().await;
    shutdown.trigger();
    drop(lock);
    Ok(())
}
