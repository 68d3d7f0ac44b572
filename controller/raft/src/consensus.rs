//! `Consensus`, the handle through which the rest of the controller starts Raft, reads the state and stops Raft.
//!
//! Writes go through [`crate::proposer::Proposer`] instead, and membership changes are in [`crate::membership`].

mod assemble;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::clock::bounded::BoundedClock;
use berth_process::entropy::Entropy;
use berth_process::identity::AccessKey;
use berth_process::net::Connector;
use berth_process::ops::Readiness;
use berth_process::shutdown::Shutdown;
use berth_process::token::Signer;
use berth_state::state::View;
use berth_types::core::id::Revision;
use berth_types::core::time::Timestamp;
use futures::future::BoxFuture;
use prometheus_client::metrics::histogram::Histogram;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::comparison::ComparisonResults;
use crate::disk::Disk;
use crate::disk_space::DiskSpace;
use crate::feed::{self, Feed};
use crate::leadership::Leadership;
use crate::peer_addresses::PeerAddresses;
use crate::peers::Peers;
use crate::proposal_queue::Submitter;
use crate::read_index::{Index, ReadIndex, RoundError};
use crate::recovery::RecoverySource;
use crate::snapshot_store::SnapshotStore;
use crate::start_error::StartError;
use crate::startup_check::{self, CheckedDataDir, Stores};
use crate::time::ClusterTime;
use crate::write_condition::{Condition, FreshnessHeuristic, LeaderStatus};
use crate::{Config, ControllerId, MemoryDisk, OpenRaft, compaction, membership_file};
use assemble::{NodeContext, spawn_until, start_with};

/// A handle to this controller's Raft node, which is a member of the cluster or about to become one. Cheap to clone.
#[derive(Clone)]
pub struct Consensus(Arc<Inner>);

/// The parameters of `Consensus::start`.
pub struct Setup {
    /// Where the Raft log and the snapshots are stored.
    pub storage: Storage,
    /// The address at which other controllers reach this one, as `host:port`.
    pub address: String,
    pub config: Config,
    /// The clock that timestamps commands.
    pub clock: Clock,
    /// The random source for the controller id at the first start, and for the election timeout.
    pub entropy: Entropy,
    /// Connects to the other controllers.
    pub connector: Connector,
    /// The access key with which controllers authenticate to each other.
    pub peer_key: AccessKey,
    /// The cluster to start in: its id, seed addresses, and the join and recovery options.
    pub cluster: ClusterOptions,
    /// The readiness status. While this controller cannot participate in the cluster, the reason is reported here.
    pub readiness: Readiness,
    /// The shutdown scope in which the background tasks of consensus are spawned.
    pub shutdown: Shutdown,
}

/// The settings that identify this controller's Raft cluster and say how to create or join it. They are known before
/// the data directory is read.
#[derive(Clone, Debug, Default)]
pub struct ClusterOptions {
    /// The expected cluster id. If it is empty, the stored id is not checked.
    pub cluster_id: String,
    /// Addresses at which to look for other controllers, as `host:port`.
    pub seeds: Vec<String>,
    /// Whether the controller was started with `--join`, which lets it rejoin even after it was removed.
    pub joins: bool,
    /// If set, recovers the cluster from this source after a permanent loss of quorum.
    pub recovery: Option<RecoverySource>,
    /// The revision after which a recovery may drop writes that are known to have been acknowledged.
    pub drop_after: Option<u64>,
}

/// Where the Raft log and the snapshots are stored.
#[derive(Clone, Debug)]
pub enum Storage {
    /// Stored in files below this data directory.
    Directory(PathBuf),
    /// Stored in memory, for simulated controllers.
    Memory(MemoryDisk),
}

/// The reason why a linearizable read failed. The read may be retried.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader confirmed the read before the deadline.
    #[error("timed out waiting for the leader to confirm the read: {0}")]
    NoLeader(String),
    /// The leader responded, but this controller did not catch up in time.
    #[error("this controller is behind: it did not reach revision {0} in time")]
    Behind(Revision),
    #[error("too many reads are waiting")]
    Overloaded,
    #[error("this controller is stopping")]
    Stopping,
}

struct Inner {
    id: ControllerId,
    address: String,
    config: Config,
    bounded_clock: BoundedClock,
    /// The host's clock with its jumps filtered out, as provided by `bounded_clock`.
    clock: Clock,
    comparison: ComparisonResults,
    time: ClusterTime,
    entropy: Entropy,
    peer_key: AccessKey,
    raft: OpenRaft,
    feed: Feed,
    peers: Peers,
    leadership: watch::Receiver<Leadership>,
    given_up: watch::Receiver<Option<crate::Vote>>,
    directory: watch::Receiver<PeerAddresses>,
    submitter: Submitter,
    forwarder: Submitter,
    read_index: ReadIndex,
    change_index: ReadIndex,
    leader_status: LeaderStatus,
    freshness: FreshnessHeuristic,
    /// Held during a membership change.
    membership_lock: Mutex<()>,
    disk: Option<Arc<Disk>>,
    /// The number of times that the cluster has been recovered, as far as this controller knows.
    generation: AtomicU64,
    seeds: Vec<String>,
    joining: Option<startup_check::Joining>,
    stopping: CancellationToken,
    ending: CancellationToken,
}

/// The delay between a read's attempts to reach the leader.
const READ_RETRY_DELAY: Duration = Duration::from_millis(20);

// === impl Storage ===

impl Storage {
    /// Returns the data directory, or `None` for in-memory storage.
    pub fn directory(&self) -> Option<&Path> {
        match self {
            Self::Directory(directory) => Some(directory),
            Self::Memory(_) => None,
        }
    }
}

// === impl Consensus ===

impl Consensus {
    /// Loads the stored data and starts Raft. A new controller stays idle until it is bootstrapped or admitted to a
    /// cluster.
    ///
    /// An unboxed future is compiled by the crate that awaits it. The box keeps openraft in this crate, which is
    /// optimised for speed, and out of the controller, which is optimised for size.
    #[inline(never)]
    pub fn start(setup: Setup) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::load_and_start(setup))
    }

    async fn load_and_start(setup: Setup) -> Result<Self, StartError> {
        let errors = setup.config.validation_errors();
        if !errors.is_empty() {
            return Err(StartError::Config(errors));
        }
        let shutdown = setup.shutdown.clone();
        let signer = Signer::new(
            &setup.peer_key.access_key_id,
            &setup.peer_key.secret_access_key,
            setup.clock.clone(),
        );
        let peers = Peers::new(setup.connector.clone(), signer, setup.config.unreachable_timeout());
        match setup.storage.clone() {
            Storage::Directory(dir) => {
                let CheckedDataDir { stores, membership_file, joining } =
                    Box::pin(startup_check::open(&dir, &setup, &peers)).await?;
                let Stores { disk, id, log, snapshots, newest } = stores;
                let most = setup.config.snapshot_every_mib << 20;
                let log_bytes = DiskSpace::of(&dir).map_or(most, |space| space.log_bytes(most));
                let place = NodeContext {
                    id,
                    peers,
                    generation: membership_file.generation,
                    joining,
                    disk: Some(disk),
                };
                let started = Box::pin(start_with(setup, place, log.clone(), (snapshots, newest))).await?;
                let compaction = compaction::run(started.0.raft.clone(), log, log_bytes);
                spawn_until(&started.0.stopping, &shutdown, "log-compaction", compaction);
                startup_check::check_cluster(&dir, started.view().cluster_id(), &membership_file.cluster_id)?;
                let noting = membership_file::follow(started.0.raft.server_metrics(), dir, membership_file);
                spawn_until(&started.0.stopping, &shutdown, "standing", noting);
                Ok(started)
            }
            Storage::Memory(disk) => {
                let id = disk.id(|| ControllerId::generate(&setup.entropy));
                let snapshots = SnapshotStore::memory(Arc::clone(&disk.snapshot))?;
                let place = NodeContext { id, peers, generation: 0, joining: None, disk: None };
                Box::pin(start_with(setup, place, disk, snapshots)).await
            }
        }
    }

    pub fn id(&self) -> ControllerId {
        self.0.id
    }

    /// Returns the address at which other controllers reach this one, as `host:port`.
    pub fn address(&self) -> &str {
        &self.0.address
    }

    /// Returns the newest local state, which may be behind the leader's. Call [`Self::linearize`] if that matters.
    pub fn view(&self) -> View {
        self.0.feed.view()
    }

    /// Returns the feed that publishes each new version of the replicated state, and what changed in it.
    pub fn feed(&self) -> &Feed {
        &self.0.feed
    }

    /// Returns the addresses to send a join request to, if the startup check decided that this controller must join an
    /// existing cluster.
    pub fn join_addresses(&self) -> Option<&[String]> {
        self.0.joining.as_ref().map(|it| it.addresses.as_slice())
    }

    pub(super) fn former_id(&self) -> u64 {
        self.0.joining.as_ref().map_or(0, |it| it.former_id)
    }

    /// Returns a watch of the current leader and term.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.clone()
    }

    /// Returns whether the leader of `vote` has been silent for too long to count as the leader.
    pub(super) fn has_given_up_on(&self, vote: crate::Vote) -> bool {
        *self.0.given_up.borrow() == Some(vote)
    }

    /// Returns a watch of the controllers' addresses.
    pub fn directory(&self) -> watch::Receiver<PeerAddresses> {
        self.0.directory.clone()
    }

    /// Returns a view that contains every write that any controller acknowledged before this call.
    pub async fn linearize(&self) -> Result<View, ReadError> {
        // If the disk is full, Raft may be blocked. In a cluster of one controller the local state is current anyway,
        // because no other controller can have acknowledged a write.
        if self.is_alone_on_full_disk(0) && self.0.leadership.borrow().is_leader {
            return Ok(self.view());
        }
        let deadline = Instant::now() + self.config().read_timeout.get();
        let revision = self.read_revision(deadline).await?;
        match tokio::time::timeout_at(deadline, self.0.feed.wait_for_revision(revision)).await {
            Ok(Ok(view)) => Ok(view),
            Ok(Err(feed::FeedClosed)) => Err(ReadError::Stopping),
            Err(_elapsed) => Err(ReadError::Behind(revision)),
        }
    }

    /// Returns the state against which to validate a write, and the precondition for the resulting command; see
    /// [`crate::write_condition`]. A follower asks the leader for the revision to use. Returns `None` if no leader is available.
    pub async fn basis(&self) -> Option<(View, Condition)> {
        let deadline = Instant::now() + self.config().read_timeout.get();
        let (revision, term) = match self.0.leader_status.committed() {
            Some(own) => own,
            None => self.0.change_index.get().await.ok().and_then(|it| Some((it.revision, it.term?)))?,
        };
        let reached = self.0.feed.wait_for_revision(revision);
        let view = tokio::time::timeout_at(deadline, reached).await.ok()?.ok()?;
        Some((view, Condition::Term(term)))
    }

    /// Returns this controller's local state for validating a write, and the condition on which the write may be
    /// applied. Unlike [`Self::basis`], this does not query the leader. Returns `None` unless this is a follower whose
    /// state is probably current.
    pub async fn local_basis(&self) -> Option<(View, Condition)> {
        let view = self.view();
        let condition = Condition::Revision(view.revision());
        self.0.freshness.is_likely_current(&view).await.then_some((view, condition))
    }

    /// Records that the leader rejected a command because its condition did not hold.
    pub(crate) fn note_rejection(&self) {
        self.0.freshness.note_rejection();
    }

    /// Returns the committed revision and the Raft term, which a follower needs in order to validate a write. Returns
    /// `None` unless this controller is an established leader.
    pub(super) async fn change_index(&self) -> Option<Index> {
        let (revision, term) = self.0.leader_status.committed()?;
        self.0.leader_status.commits.expedite(revision);
        Some(Index { revision, term: Some(term) })
    }

    /// Returns an encoded message that tells a follower the commit index, or no bytes if this leader has committed nothing.
    pub(super) fn commit_notice(&self) -> Vec<u8> {
        self.0
            .leader_status
            .commits
            .notice(self.id())
            .as_ref()
            .map(crate::network::encode)
            .unwrap_or_default()
    }

    /// Returns the read index: the revision that a linearizable read starting now must wait for.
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
            if Instant::now() + READ_RETRY_DELAY >= deadline {
                return Err(ReadError::NoLeader(last.to_string()));
            }
            tokio::time::sleep(READ_RETRY_DELAY).await;
        }
    }

    /// Stops Raft, releases its files and ends the background tasks. Acknowledged writes are durable even without this
    /// call.
    ///
    /// The background tasks keep running after shutdown begins, because API calls in flight still need them. So let
    /// those calls finish, call `stop`, and only then drain the shutdown scope.
    pub async fn stop(&self) {
        self.0.stopping.cancel();
        if let Err(error) = self.0.raft.shutdown().await {
            tracing::error!(%error, "consensus panicked while stopping");
        }
    }

    /// Returns the token that is cancelled when this controller begins to shut down, before consensus stops.
    pub(super) fn ending(&self) -> &CancellationToken {
        &self.0.ending
    }

    pub(super) fn raft(&self) -> &OpenRaft {
        &self.0.raft
    }

    pub(super) fn peers(&self) -> &Peers {
        &self.0.peers
    }

    /// Returns the queue for proposals while this controller is the leader.
    pub(crate) fn submitter(&self) -> &Submitter {
        &self.0.submitter
    }

    /// Returns the queue for proposals that a follower forwards to the leader.
    pub(crate) fn forwarder(&self) -> &Submitter {
        &self.0.forwarder
    }

    pub(crate) fn config(&self) -> &Config {
        &self.0.config
    }

    /// Returns the host's clock with its jumps filtered out; see [`crate::time`].
    pub fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// Returns the cluster time, for timestamps that go into the log or are compared with those in it.
    pub fn now(&self) -> Timestamp {
        self.0.time.now()
    }

    pub(crate) fn time(&self) -> &ClusterTime {
        &self.0.time
    }

    pub(super) fn bounded_clock(&self) -> &BoundedClock {
        &self.0.bounded_clock
    }

    pub(super) fn comparison(&self) -> &ComparisonResults {
        &self.0.comparison
    }

    /// Returns the data directory, or `None` if the log is in memory.
    pub(super) fn data_dir(&self) -> Option<&Path> {
        self.0.disk.as_ref().map(|disk| disk.data_dir())
    }

    pub fn entropy(&self) -> &Entropy {
        &self.0.entropy
    }

    pub(super) fn seeds(&self) -> &[String] {
        &self.0.seeds
    }

    /// Returns the number of times that the cluster has been recovered from a survivor or a backup.
    pub fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Relaxed)
    }

    pub(super) fn set_generation(&self, generation: u64) {
        self.0.generation.store(generation, Ordering::Relaxed);
    }

    pub(super) fn peer_key(&self) -> &AccessKey {
        &self.0.peer_key
    }

    pub(super) fn membership_lock(&self) -> &Mutex<()> {
        &self.0.membership_lock
    }

    /// Returns the size of the log's files, or `None` if the log is in memory.
    pub(super) fn disk_bytes(&self) -> Option<u64> {
        self.0.disk.as_ref().and_then(|disk| disk.size_bytes().ok())
    }

    /// Returns the histogram of log sync durations, or `None` if the log is in memory.
    pub(super) fn sync_seconds(&self) -> Option<Histogram> {
        self.0.disk.as_ref().map(|disk| disk.sync_seconds())
    }

    /// Returns whether this controller has recently heard from controller `id`.
    pub(super) fn is_reachable(&self, id: ControllerId) -> bool {
        self.0.peers.is_reachable(id)
    }
}
