//! Names that tasks of this host ask for.
//!
//! ```text
//!  controllers ─► agent ─► `berth-agent names`, a process of its own
//!                              ▲   a name of the cluster: answered from the table that the agent gives it
//!  container ─► 169.254.170.2:53   any other: asked of the host's own resolvers, byte for byte
//! ```
//!
//! Every task has this as its only resolver: some C libraries ask all they know at a time and believe the first, which knows less. So it must be
//! there whenever tasks are. It goes on while the agent is away, with the table as it was; the next agent starts one of its own version, which
//! gets the sockets from the one before, with the questions that wait in them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use berth_model::servicediscovery::view::table::{add_replaced, merge};
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1 as wire;
use berth_proto::ecs::v1 as ecs;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::process::{Child, Command};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::endpoint::{self, ADDRESS};
use crate::secret_file;

mod aliases;
mod answer;
mod door;
mod hosted;
pub mod process;
mod redirect;
mod relay;
mod serve;
mod table;
mod upstream;

#[cfg(any(test, fuzzing))]
pub mod fuzz;

/// Changes within this time are told together.
const PACE: Duration = Duration::from_millis(20);
/// How often it is looked whether the process is there, and how often the table is written to the disk at most.
const LOOK_PERIOD: Duration = Duration::from_secs(1);
/// The table is written one [`LOOK_PERIOD`] less often for each this many bytes.
const BYTES_PER_PERIOD: usize = 1 << 20;
/// Updates that wait for the process; beyond it, it gets the whole table.
const UPDATES: usize = 64;
/// How soon it is tried again to begin, where others have the port.
const RETRY: Duration = Duration::from_secs(5);
/// How long a process has to begin.
const BEGINNING: Duration = Duration::from_secs(5);
/// How long the start of a container waits until it is known who answers for names.
const PATIENCE: Duration = Duration::from_secs(10);

/// What an agent knows of names, and the process that it tells.
#[derive(Debug)]
pub struct Names {
    folder: PathBuf,
    /// Tells those whose tasks ask for the same names.
    deployment: String,
    told: Mutex<wire::Names>,
    /// The encoded updates that the process lacks; none if it needs the whole table. Locked after `told`.
    updates: Mutex<Option<Vec<Vec<u8>>>>,
    changed: Notify,
    /// Whether somebody answers; nothing as long as that is not known.
    is_served: watch::Sender<Option<bool>>,
}

/// What the process is started with.
fn arguments(folder: &Path, deployment: &str) -> [std::ffi::OsString; 3] {
    [process::COMMAND.into(), folder.into(), deployment.into()]
}

/// The addresses of the host's own DNS servers.
pub(crate) fn host_resolvers() -> Vec<Ipv4Addr> {
    upstream::servers()
}

// === impl Names ===

impl Names {
    /// What was known when the agent ended.
    pub(crate) fn open(folder: &Path, deployment: &str) -> Arc<Self> {
        let told = Mutex::new(process::recall(folder));
        let (folder, deployment) = (folder.to_owned(), deployment.to_owned());
        Arc::new(Self {
            folder,
            deployment,
            told,
            updates: Mutex::new(None),
            changed: Notify::new(),
            is_served: watch::Sender::new(None),
        })
    }

    /// Keeps somebody answering until the shutdown, and after it.
    pub(crate) fn start(self: &Arc<Self>, shutdown: &Shutdown) {
        let (names, token) = (Arc::clone(self), shutdown.token().clone());
        shutdown.spawn("names", OnError::Shutdown, async move {
            token.run_until_cancelled(names.run()).await;
            Ok::<(), std::convert::Infallible>(())
        });
    }

    /// The resolver that a new container gets; none where nobody here answers for its cluster.
    async fn resolver(&self) -> Option<Ipv4Addr> {
        let mut is_served = self.is_served.subscribe();
        let known = timeout(PATIENCE, is_served.wait_for(Option::is_some)).await;
        matches!(known, Ok(Ok(served)) if *served == Some(true)).then_some(ADDRESS)
    }

    /// Has a container ask here, and look first in this domain for what has none.
    pub(crate) async fn lead(&self, container: &mut ecs::ContainerDefinition, search_domain: &str) {
        let Some(resolver) = self.resolver().await else { return };
        container.dns_servers = vec![resolver.to_string()];
        if !search_domain.is_empty() && container.dns_search_domains.is_empty() {
            // An engine that is told one forgets those of the host.
            let others = upstream::search_domains().into_iter().filter(|other| other != search_domain);
            container.dns_search_domains = std::iter::once(search_domain.to_owned()).chain(others).collect();
        }
    }

    /// The whole table, as last received or read from disk.
    pub(crate) fn table(&self) -> wire::Names {
        self.told.lock().clone()
    }

    /// Lists the names in these parts of the table as gone in an update that replaces them.
    pub(crate) fn add_replaced(&self, parts: &[u32], news: &mut wire::Names) {
        add_replaced(&self.told.lock(), parts, news);
    }

    /// What a controller says of names.
    pub(crate) fn follow(&self, news: wire::Names) {
        let (mut told, mut updates) = (self.told.lock(), self.updates.lock());
        match &mut *updates {
            Some(waiting) if waiting.len() < UPDATES && table::Table::can_update(&news) => {
                waiting.push(news.encode_to_vec());
            }
            _ => *updates = None,
        }
        merge(&mut told, news);
        self.changed.notify_one();
    }

    /// Records the VPC of each task's address, which decides the private hosted zones that it sees.
    pub(crate) fn set_clients(&self, clients: BTreeMap<String, String>) {
        let mut told = self.told.lock();
        told.clients = clients;
        if !told.records.is_empty() {
            *self.updates.lock() = None;
            self.changed.notify_one();
        }
    }

    async fn run(&self) {
        let mut told = false;
        // One that is there may be of another version.
        let mut child = self.begin().await;
        let (mut write_at, mut is_written) = (Instant::now() + LOOK_PERIOD, true);
        loop {
            let is_own = child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)));
            if self.tell(is_own).await.is_err() {
                child = self.begin().await;
                if child.is_none() && !told {
                    tracing::info!(
                        "the DNS resolver's address is in use by another cluster or process on this host"
                    );
                    told = true;
                }
                if child.is_none() {
                    sleep(RETRY).await;
                }
                continue;
            }
            self.is_served.send_replace(Some(true));
            let look = sleep(LOOK_PERIOD);
            let changed = async {
                self.changed.notified().await;
                sleep(PACE).await;
            };
            tokio::pin!(look, changed);
            loop {
                tokio::select! {
                    // Cancel-safe: both are polled in place.
                    () = &mut changed => {
                        is_written = false;
                        break;
                    }
                    () = &mut look => {
                        let is_there = child.as_mut().is_none_or(|child| matches!(child.try_wait(), Ok(None)));
                        if !is_there || !is_written {
                            break;
                        }
                        look.as_mut().reset(Instant::now() + LOOK_PERIOD);
                    }
                }
            }
            if !is_written && write_at <= Instant::now() {
                let periods = u32::try_from(1 + self.write().await / BYTES_PER_PERIOD).unwrap_or(1);
                (write_at, is_written) = (Instant::now() + LOOK_PERIOD * periods, true);
            }
        }
    }

    /// Brings the process up to date. Only one that this agent started is known to understand updates.
    async fn tell(&self, is_own: bool) -> std::io::Result<()> {
        let (updates, table) = {
            let told = self.told.lock();
            let updates = self.updates.lock().replace(Vec::new()).filter(|_| is_own);
            let table = updates.is_none().then(|| told.encode_to_vec());
            (updates.unwrap_or_default(), table)
        };
        let result = match table {
            Some(table) => door::tell(&self.folder, &table).await,
            None => door::update(&self.folder, &updates).await,
        };
        result.inspect_err(|_| *self.updates.lock() = None)
    }

    /// Starts the process; none where it cannot take its port. Then tasks ask whoever answers for the same deployment, if anybody does.
    async fn begin(&self) -> Option<Child> {
        let none_but_others = door::process(&self.folder).await.is_none() && endpoint::has_names();
        if none_but_others {
            self.is_served.send_replace(Some(process::is_served(&self.deployment)));
            return None;
        }
        self.write().await;
        let program = std::env::current_exe().ok()?;
        let mut command = Command::new(program);
        // In a group of its own: what interrupts the agent does not interrupt tasks.
        command.args(arguments(&self.folder, &self.deployment)).stdin(Stdio::null()).process_group(0);
        let mut child = command.spawn().ok()?;
        let begun = Instant::now();
        while begun.elapsed() < BEGINNING {
            if matches!(child.try_wait(), Ok(Some(_)) | Err(_)) {
                break;
            }
            if child.id().is_some() && door::process(&self.folder).await == child.id() {
                return Some(child);
            }
            sleep(PACE).await;
        }
        self.is_served.send_replace(Some(process::is_served(&self.deployment)));
        None
    }

    /// Returns the size of the table.
    async fn write(&self) -> usize {
        let (path, table) = (process::path(&self.folder), self.told.lock().encode_to_vec());
        let bytes = table.len();
        let written = tokio::task::spawn_blocking(move || secret_file::write(&path, &table)).await;
        if let Err(error) = written.map_err(std::io::Error::other).flatten() {
            tracing::debug!(%error, "cannot cache DNS records on disk; after a restart they are unavailable until a controller \
                 responds");
        }
        bytes
    }
}

/// Waits until nobody answers any more, now that there is no address, and takes away what led tasks there.
pub(crate) async fn remove() {
    let begun = Instant::now();
    while endpoint::has_names() && begun.elapsed() < BEGINNING {
        sleep(PACE).await;
    }
    redirect::remove().await;
    relay::remove().await;
}
