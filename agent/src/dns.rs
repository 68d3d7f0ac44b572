//! DNS for the tasks on this host.
//!
//! ```text
//!  controllers ─► agent ─► `berth-agent names`, a separate process
//!                              ▲   Berth's names: resolved from the table that the agent sends
//!  container ─► 169.254.170.2:53   other names: forwarded unchanged to the host's DNS servers
//! ```
//!
//! This is every task's only resolver, because some C libraries query all configured servers in parallel and accept the
//! first response, even from a server that does not know Berth's names. The resolver must therefore run whenever tasks
//! do. While the agent is down, it keeps serving the last table. The next agent starts a resolver of its own version,
//! which takes over the old resolver's sockets along with the queries queued in them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use berth_types::servicediscovery::name_update::{add_replaced, merge};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::process::{Child, Command};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::endpoint::{self, ADDRESS};
use crate::stored_file;

mod aliases;
mod control_socket;
mod hosted_zones;
pub mod process;
mod redirect;
mod relay;
mod response;
mod serve;
mod table;
mod upstream;

#[cfg(any(test, fuzzing))]
pub mod fuzz;

/// DNS changes within this interval are sent to the resolver process as one batch. The agent also polls at this
/// interval while it waits for that process to start or exit.
const DEBOUNCE: Duration = Duration::from_millis(20);
/// Interval between checks that the resolver process is alive, and the minimum interval between writes of the table to
/// disk.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Large DNS tables are written to disk less often: each multiple of this size adds one [`CHECK_INTERVAL`] between writes.
const BYTES_PER_PERIOD: usize = 1 << 20;
/// Maximum number of updates that are queued for the resolver process. Beyond that, the whole table is sent instead.
const MAX_QUEUED_UPDATES: usize = 64;
/// Delay before retrying to start the resolver when another process has its port.
const RETRY: Duration = Duration::from_secs(5);
/// How long to wait for the resolver process to start or exit.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a container's start waits to learn whether a resolver is available.
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// The agent's copy of the DNS table. Supervises the resolver process and keeps it up to date.
#[derive(Debug)]
pub struct Dns {
    dir: PathBuf,
    /// Identifies the installation. Agents of one installation on the same host can share a resolver.
    deployment: String,
    table: Mutex<wire::Names>,
    /// The encoded updates that the DNS resolver process has not received, or `None` if it needs the whole table.
    /// Always lock the `table` mutex before this one.
    updates: Mutex<Option<Vec<Vec<u8>>>>,
    changed: Notify,
    /// Whether a resolver serves this installation, or `None` while that is unknown.
    is_served: watch::Sender<Option<bool>>,
}

/// Returns the command-line arguments of the resolver process.
fn arguments(folder: &Path, deployment: &str) -> [std::ffi::OsString; 3] {
    [process::COMMAND.into(), folder.into(), deployment.into()]
}

/// The addresses of the host's own DNS servers.
pub(crate) fn host_resolvers() -> Vec<Ipv4Addr> {
    upstream::servers()
}

// === impl Names ===

impl Dns {
    /// Loads the DNS table that the previous agent process stored on disk.
    pub(crate) fn open(dir: &Path, deployment: &str) -> Arc<Self> {
        let table = Mutex::new(process::load_table(dir));
        let (dir, deployment) = (dir.to_owned(), deployment.to_owned());
        Arc::new(Self {
            dir,
            deployment,
            table,
            updates: Mutex::new(None),
            changed: Notify::new(),
            is_served: watch::Sender::new(None),
        })
    }

    /// Starts the task that keeps a resolver process running. The process outlives the agent's shutdown.
    pub(crate) fn start(self: &Arc<Self>, shutdown: &Shutdown) {
        let (names, token) = (Arc::clone(self), shutdown.token().clone());
        shutdown.spawn("names", OnError::Shutdown, async move {
            token.run_until_cancelled(names.run()).await;
            Ok::<(), std::convert::Infallible>(())
        });
    }

    /// Returns the DNS server address for a new container, or `None` if no resolver on this host serves the
    /// installation.
    async fn resolver(&self) -> Option<Ipv4Addr> {
        let mut is_served = self.is_served.subscribe();
        let known = timeout(READY_TIMEOUT, is_served.wait_for(Option::is_some)).await;
        matches!(known, Ok(Ok(served)) if *served == Some(true)).then_some(ADDRESS)
    }

    /// Configures a container to use this resolver, with `search_domain` as its first search domain.
    pub(crate) async fn configure_container(
        &self,
        container: &mut ecs::ContainerDefinition,
        search_domain: &str,
    ) {
        let Some(resolver) = self.resolver().await else { return };
        container.dns_servers = vec![resolver.to_string()];
        if !search_domain.is_empty() && container.dns_search_domains.is_empty() {
            // Docker omits the host's search domains when it is given any, so append them.
            let others = upstream::search_domains().into_iter().filter(|other| other != search_domain);
            container.dns_search_domains = std::iter::once(search_domain.to_owned()).chain(others).collect();
        }
    }

    /// Returns the whole DNS table, as last received or read from disk.
    pub(crate) fn table(&self) -> wire::Names {
        self.table.lock().clone()
    }

    /// Prepares an update that replaces whole partitions of the DNS table, by marking the names now in those partitions
    /// as deleted.
    pub(crate) fn add_replaced(&self, parts: &[u32], news: &mut wire::Names) {
        add_replaced(&self.table.lock(), parts, news);
    }

    /// Applies a DNS update from a controller, and queues it for the resolver process.
    pub(crate) fn apply_update(&self, news: wire::Names) {
        let (mut reported, mut updates) = (self.table.lock(), self.updates.lock());
        match &mut *updates {
            Some(waiting) if waiting.len() < MAX_QUEUED_UPDATES && table::Table::can_update(&news) => {
                waiting.push(news.encode_to_vec());
            }
            _ => *updates = None,
        }
        merge(&mut reported, news);
        self.changed.notify_one();
    }

    /// Records the VPC of each task's address, which determines the private hosted zones that the task can resolve.
    pub(crate) fn set_clients(&self, clients: BTreeMap<String, String>) {
        let mut reported = self.table.lock();
        reported.clients = clients;
        if !reported.records.is_empty() {
            *self.updates.lock() = None;
            self.changed.notify_one();
        }
    }

    async fn run(&self) {
        let mut reported = false;
        // Always start a new resolver, because a resolver that is already running may come from another version of the
        // agent.
        let mut child = self.spawn_resolver().await;
        let (mut write_at, mut is_written) = (Instant::now() + CHECK_INTERVAL, true);
        loop {
            let is_own = child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)));
            if self.sync_resolver(is_own).await.is_err() {
                child = self.spawn_resolver().await;
                if child.is_none() && !reported {
                    tracing::info!(
                        "the DNS resolver's address is in use by another cluster or process on this host"
                    );
                    reported = true;
                }
                if child.is_none() {
                    sleep(RETRY).await;
                }
                continue;
            }
            self.is_served.send_replace(Some(true));
            let look = sleep(CHECK_INTERVAL);
            let changed = async {
                self.changed.notified().await;
                sleep(DEBOUNCE).await;
            };
            tokio::pin!(look, changed);
            loop {
                tokio::select! {
                    // Cancel-safe: both futures are pinned outside the loop.
                    () = &mut changed => {
                        is_written = false;
                        break;
                    }
                    () = &mut look => {
                        let is_there = child.as_mut().is_none_or(|child| matches!(child.try_wait(), Ok(None)));
                        if !is_there || !is_written {
                            break;
                        }
                        look.as_mut().reset(Instant::now() + CHECK_INTERVAL);
                    }
                }
            }
            if !is_written && write_at <= Instant::now() {
                let periods = u32::try_from(1 + self.write().await / BYTES_PER_PERIOD).unwrap_or(1);
                (write_at, is_written) = (Instant::now() + CHECK_INTERVAL * periods, true);
            }
        }
    }

    /// Sends the pending updates or the whole table to the resolver process. Incremental updates go only to a resolver
    /// that this agent started (`is_own`), because others may not support them.
    async fn sync_resolver(&self, is_own: bool) -> std::io::Result<()> {
        let (updates, table) = {
            let reported = self.table.lock();
            let updates = self.updates.lock().replace(Vec::new()).filter(|_| is_own);
            let table = updates.is_none().then(|| reported.encode_to_vec());
            (updates.unwrap_or_default(), table)
        };
        let result = match table {
            Some(table) => control_socket::send_table(&self.dir, &table).await,
            None => control_socket::update(&self.dir, &updates).await,
        };
        result.inspect_err(|_| *self.updates.lock() = None)
    }

    /// Starts the resolver process. Returns `None` if it cannot bind its port. Tasks then use another agent's resolver,
    /// if one serves the same installation.
    async fn spawn_resolver(&self) -> Option<Child> {
        let none_but_others =
            control_socket::resolver_pid(&self.dir).await.is_none() && endpoint::has_dns_listener();
        if none_but_others {
            self.is_served.send_replace(Some(process::is_served(&self.deployment)));
            return None;
        }
        self.write().await;
        let program = std::env::current_exe().ok()?;
        let mut command = Command::new(program);
        // Use a separate process group, so that a signal that interrupts the agent does not stop DNS for tasks.
        command.args(arguments(&self.dir, &self.deployment)).stdin(Stdio::null()).process_group(0);
        let mut child = command.spawn().ok()?;
        let begun = Instant::now();
        while begun.elapsed() < STARTUP_TIMEOUT {
            if matches!(child.try_wait(), Ok(Some(_)) | Err(_)) {
                break;
            }
            if child.id().is_some() && control_socket::resolver_pid(&self.dir).await == child.id() {
                return Some(child);
            }
            sleep(DEBOUNCE).await;
        }
        self.is_served.send_replace(Some(process::is_served(&self.deployment)));
        None
    }

    /// Writes the DNS table to disk, and returns its size in bytes.
    async fn write(&self) -> usize {
        let (path, table) = (process::path(&self.dir), self.table.lock().encode_to_vec());
        let bytes = table.len();
        let written = tokio::task::spawn_blocking(move || stored_file::write_bytes(&path, &table)).await;
        if let Err(error) = written.map_err(std::io::Error::other).flatten() {
            tracing::debug!(%error, "cannot cache DNS records on disk; after a restart they are unavailable until a controller \
                 responds");
        }
        bytes
    }
}

/// Waits for the resolver process to exit after its address was removed, and then deletes the rules that redirected
/// traffic to it.
pub(crate) async fn remove() {
    let begun = Instant::now();
    while endpoint::has_dns_listener() && begun.elapsed() < STARTUP_TIMEOUT {
        sleep(DEBOUNCE).await;
    }
    redirect::remove().await;
    relay::remove().await;
}
