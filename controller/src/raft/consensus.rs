//! The handle that the rest of the controller holds: start, look, read, stop.
//!
//! Writes have a door of their own, [`crate::proposer::Proposer`]; who takes part is changed in [`super::membership`].

mod assemble;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use berth_model::core::id::Revision;
use berth_model::core::time::Timestamp;
use berth_model::state::View;
use berth_process::clock::Clock;
use berth_process::clock::bounded::Bounded;
use berth_process::clock::steady::Steady;
use berth_process::entropy::Entropy;
use berth_process::identity::AccessKey;
use berth_process::net::Connector;
use berth_process::ops::Readiness;
use berth_process::shutdown::Shutdown;
use berth_process::token::Signer;
use prometheus_client::metrics::histogram::Histogram;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::MemoryDisk;
use super::basis::{Condition, Lead, Optimism};
use super::comparison::Findings;
use super::directory::Directory;
use super::disk::Disk;
use super::entrance::{self, Opened, Stores};
use super::leadership::Leadership;
use super::peers::Peers;
use super::read_index::{Index, ReadIndex, RoundError};
use super::salvage::Salvage;
use super::snapshot_store::SnapshotStore;
use super::standing;
use super::start_error::StartError;
use super::submit::Submitter;
use super::{Config, ControllerId, OpenRaft, compaction};
use crate::budget::Space;
use crate::feed::{self, Feed};
use assemble::{Place, spawn_until, start_with};

/// A running member of the controllers' group, or one that is about to become a member. Cheap to clone.
#[derive(Clone)]
pub struct Consensus(Arc<Inner>);

/// What consensus is started with.
pub struct Setup {
    /// Where the log and the snapshots are kept.
    pub storage: Storage,
    /// Where the other controllers reach this one, as `host:port`.
    pub address: String,
    /// How it is tuned.
    pub config: Config,
    /// Stamps commands.
    pub clock: Clock,
    /// Draws the id at the first start, and the election timeout.
    pub entropy: Entropy,
    /// Connects to the other controllers.
    pub connector: Connector,
    /// With which controllers call each other.
    pub peer_key: AccessKey,
    /// What is known of its cluster.
    pub origin: Origin,
    /// Told why this controller does not take part, for as long as that is so.
    pub readiness: Readiness,
    /// Whose tasks its tasks are.
    pub shutdown: Shutdown,
}

/// What a controller is told of its cluster before it looks at its data.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// The cluster's id; empty where there is none to compare with.
    pub cluster_id: String,
    /// Where other controllers may be, as `host:port`.
    pub seeds: Vec<String>,
    /// Whether it was told to join, also if it was removed.
    pub joins: bool,
    /// Begins the cluster again.
    pub salvage: Option<Salvage>,
}

/// Where the log and the snapshots are kept.
#[derive(Clone, Debug)]
pub enum Storage {
    /// In files below this directory.
    Directory(PathBuf),
    /// In memory, for simulated controllers.
    Memory(MemoryDisk),
}

/// Why a linearizable read was not possible. A read may be tried again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader could be asked before the time was over.
    #[error("timed out waiting for the leader to confirm the read: {0}")]
    NoLeader(String),
    /// The leader answered, and this controller did not catch up in time.
    #[error("this controller is behind: it did not reach revision {0} in time")]
    Behind(Revision),
    /// Too many reads wait already.
    #[error("too many reads are waiting")]
    Overloaded,
    /// This controller is stopping.
    #[error("this controller is stopping")]
    Stopping,
}

struct Inner {
    id: ControllerId,
    address: String,
    config: Config,
    bounded: Bounded,
    /// The reading of `bounded`.
    clock: Clock,
    findings: Findings,
    /// What commands are stamped with.
    steady: Steady,
    entropy: Entropy,
    peer_key: AccessKey,
    raft: OpenRaft,
    feed: Feed,
    peers: Peers,
    leadership: watch::Receiver<Leadership>,
    directory: watch::Receiver<Directory>,
    submitter: Submitter,
    forwarder: Submitter,
    read_index: ReadIndex,
    change_index: ReadIndex,
    lead: Lead,
    optimism: Optimism,
    /// Held while who takes part is changed.
    changing_members: Mutex<()>,
    disk: Option<Arc<Disk>>,
    /// How often the cluster was begun again, as far as this controller knows.
    generation: AtomicU64,
    seeds: Vec<String>,
    joining: Option<Vec<String>>,
    stopping: CancellationToken,
    ending: CancellationToken,
}

/// Between two attempts of a read to find the leader.
const READ_PAUSE: Duration = Duration::from_millis(20);

// === impl Storage ===

impl Storage {
    /// Where the files are, if there are any.
    pub(crate) fn directory(&self) -> Option<&Path> {
        match self {
            Self::Directory(directory) => Some(directory),
            Self::Memory(_) => None,
        }
    }
}

// === impl Consensus ===

impl Consensus {
    /// Reads what is stored and takes part again; a new controller waits until it is bootstrapped or taken in.
    pub async fn start(setup: Setup) -> Result<Self, StartError> {
        let mistakes = setup.config.mistakes();
        if !mistakes.is_empty() {
            return Err(StartError::Config(mistakes));
        }
        let shutdown = setup.shutdown.clone();
        let signer = Signer::new(
            &setup.peer_key.access_key_id,
            &setup.peer_key.secret_access_key,
            setup.clock.clone(),
        );
        let peers = Peers::new(setup.connector.clone(), signer, setup.config.silence_max());
        match setup.storage.clone() {
            Storage::Directory(dir) => {
                let Opened { stores, standing, joining } =
                    Box::pin(entrance::open(&dir, &setup, &peers)).await?;
                let Stores { disk, id, log, snapshots, newest } = stores;
                let most = setup.config.snapshot_every_mib << 20;
                let log_bytes = Space::of(&dir).map_or(most, |space| space.log_bytes(most));
                let place = Place { id, peers, generation: standing.generation, joining, disk: Some(disk) };
                let started = Box::pin(start_with(setup, place, log.clone(), (snapshots, newest))).await?;
                let compaction = compaction::run(started.0.raft.clone(), log, log_bytes);
                spawn_until(&started.0.stopping, &shutdown, "log-compaction", compaction);
                entrance::check_cluster(&dir, started.view().cluster_id(), &standing.cluster_id)?;
                let noting = standing::follow(started.0.raft.server_metrics(), dir, standing);
                spawn_until(&started.0.stopping, &shutdown, "standing", noting);
                Ok(started)
            }
            Storage::Memory(disk) => {
                let id = disk.id(|| ControllerId::draw(&setup.entropy));
                let snapshots = SnapshotStore::memory(Arc::clone(&disk.snapshot))?;
                let place = Place { id, peers, generation: 0, joining: None, disk: None };
                Box::pin(start_with(setup, place, disk, snapshots)).await
            }
        }
    }

    /// This controller's id.
    pub fn id(&self) -> ControllerId {
        self.0.id
    }

    /// Where the others reach this controller, as `host:port`.
    pub fn address(&self) -> &str {
        &self.0.address
    }

    /// The newest state here. It may be behind the leader's: [`Self::linearize`] first if that matters.
    pub fn view(&self) -> View {
        self.0.feed.view()
    }

    /// Views and changes as they come.
    pub fn feed(&self) -> &Feed {
        &self.0.feed
    }

    /// Whom to ask to be taken in, when what was here before consensus began leaves nothing else.
    pub fn joining(&self) -> Option<&[String]> {
        self.0.joining.as_deref()
    }

    /// Who leads.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.clone()
    }

    /// Where the controllers are.
    pub fn directory(&self) -> watch::Receiver<Directory> {
        self.0.directory.clone()
    }

    /// A view that has every write which was acknowledged before this was called, by whichever controller.
    pub async fn linearize(&self) -> Result<View, ReadError> {
        // Raft may be waiting for the disk. Nobody else can have acknowledged anything.
        if self.is_alone_on_full_disk(0) && self.0.leadership.borrow().is_leader {
            return Ok(self.view());
        }
        let deadline = Instant::now() + self.config().read_timeout.get();
        let revision = self.read_revision(deadline).await?;
        match tokio::time::timeout_at(deadline, self.0.feed.wait_for_revision(revision)).await {
            Ok(Ok(view)) => Ok(view),
            Ok(Err(feed::Ended)) => Err(ReadError::Stopping),
            Err(_elapsed) => Err(ReadError::Behind(revision)),
        }
    }

    /// A view to validate a write on, and the condition for its command; see [`super::basis`]. On a follower this asks the leader.
    /// Nothing when there is no leader at hand.
    pub async fn basis(&self) -> Option<(View, Condition)> {
        let deadline = Instant::now() + self.config().read_timeout.get();
        let (revision, term) = match self.0.lead.committed() {
            Some(own) => own,
            None => self.0.change_index.get().await.ok().and_then(|it| Some((it.revision, it.term?)))?,
        };
        let reached = self.0.feed.wait_for_revision(revision);
        let view = tokio::time::timeout_at(deadline, reached).await.ok()?.ok()?;
        Some((view, Condition::Term(term)))
    }

    /// The same without asking, on a follower whose view is probably current.
    pub async fn local_basis(&self) -> Option<(View, Condition)> {
        let view = self.view();
        let condition = Condition::Revision(view.revision());
        self.0.optimism.trusts(&view).await.then_some((view, condition))
    }

    /// A command's condition did not hold.
    pub(crate) fn note_rejection(&self) {
        self.0.optimism.note_rejection();
    }

    /// The revision and the term of a follower's basis.
    pub(super) async fn change_index(&self) -> Option<Index> {
        let (revision, term) = self.0.lead.committed()?;
        self.0.lead.commits.expedite(revision);
        Some(Index { revision, term: Some(term) })
    }

    /// The revision that a read which begins now has to wait for.
    pub(super) async fn read_revision(&self, deadline: Instant) -> Result<Revision, ReadError> {
        loop {
            let round = tokio::time::timeout_at(deadline, self.0.read_index.get()).await;
            let last =
                match round.unwrap_or_else(|_elapsed| Err(RoundError::Unconfirmed("no response".into()))) {
                    Ok(index) => return Ok(index.revision),
                    Err(RoundError::Stopping) => return Err(ReadError::Stopping),
                    Err(RoundError::Overloaded) => return Err(ReadError::Overloaded),
                    Err(error @ (RoundError::NoLeader | RoundError::Unconfirmed(_))) => error,
                };
            if Instant::now() + READ_PAUSE >= deadline {
                return Err(ReadError::NoLeader(last.to_string()));
            }
            tokio::time::sleep(READ_PAUSE).await;
        }
    }

    /// Stops taking part and lets go of the files. Nothing that was acknowledged depends on it. Its tasks end with
    /// this and not with the scope they are in, because calls that are under way at the end of the process still need
    /// them: let the calls finish, stop, and only then drain.
    pub async fn stop(&self) {
        self.0.stopping.cancel();
        if let Err(error) = self.0.raft.shutdown().await {
            tracing::error!(%error, "consensus panicked while stopping");
        }
    }

    /// Cancelled when this controller is about to end, before consensus stops.
    pub(super) fn ending(&self) -> &CancellationToken {
        &self.0.ending
    }

    pub(super) fn raft(&self) -> &OpenRaft {
        &self.0.raft
    }

    pub(super) fn peers(&self) -> &Peers {
        &self.0.peers
    }

    /// Where proposals go on the leader.
    pub(crate) fn submitter(&self) -> &Submitter {
        &self.0.submitter
    }

    /// Where proposals go on every other controller.
    pub(crate) fn forwarder(&self) -> &Submitter {
        &self.0.forwarder
    }

    pub(crate) fn config(&self) -> &Config {
        &self.0.config
    }

    /// The host's clock without its jumps; see [`super::time`].
    pub(crate) fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// The time for what goes into the log, and for what is compared with what is in it.
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::from_unix_ms(self.0.steady.unix_ms(|| self.feed().view().newest().unix_ms()))
    }

    pub(super) fn bounded(&self) -> &Bounded {
        &self.0.bounded
    }

    pub(super) fn findings(&self) -> &Findings {
        &self.0.findings
    }

    /// Where the log is; nothing when it is kept in memory.
    pub(super) fn data_dir(&self) -> Option<&Path> {
        self.0.disk.as_ref().map(|disk| disk.data_dir())
    }

    pub(crate) fn entropy(&self) -> &Entropy {
        &self.0.entropy
    }

    pub(super) fn seeds(&self) -> &[String] {
        &self.0.seeds
    }

    /// How often the cluster was begun again from what was left of it.
    pub(crate) fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Relaxed)
    }

    pub(super) fn set_generation(&self, generation: u64) {
        self.0.generation.store(generation, Ordering::Relaxed);
    }

    pub(super) fn peer_key(&self) -> &AccessKey {
        &self.0.peer_key
    }

    pub(super) fn changing_members(&self) -> &Mutex<()> {
        &self.0.changing_members
    }

    /// The size of the log's files; nothing when it is kept in memory.
    pub(super) fn disk_bytes(&self) -> Option<u64> {
        self.0.disk.as_ref().and_then(|disk| disk.size_bytes().ok())
    }

    /// How long the log took to become durable; nothing when it is kept in memory.
    pub(super) fn sync_seconds(&self) -> Option<Histogram> {
        self.0.disk.as_ref().map(|disk| disk.sync_seconds())
    }

    /// Whether this controller heard of `id` lately.
    pub(super) fn is_reachable(&self, id: ControllerId) -> bool {
        self.0.peers.is_heard(id)
    }
}
