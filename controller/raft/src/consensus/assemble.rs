//! Starts openraft on a log store, and spawns the background tasks of consensus.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use berth_process::clock::bounded::BoundedClock;
use berth_process::shutdown::{OnError, Shutdown};
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

use super::{Consensus, Inner, Setup};
use crate::commits::Commits;
use crate::comparison::ComparisonResults;
use crate::disk::Disk;
use crate::election::{self, ElectionTimer};
use crate::forward::Forwarder;
use crate::leadership::{self, Leadership};
use crate::network::Network;
use crate::overlap::{Log, OverlappedLog};
use crate::peer_addresses::{self, PeerAddresses};
use crate::peers::Peers;
use crate::read_index::{self, ReadIndexRounds};
use crate::snapshot_store::SnapshotStore;
use crate::state_machine::StateMachine;
use crate::time::ClusterTime;
use crate::write_condition::{FreshnessHeuristic, LeaderStatus};
use crate::{ControllerId, OpenRaft, SnapshotMeta, StartError, feed, proposal_queue};

/// The identity, peers and disk that a controller starts Raft with.
pub(super) struct NodeContext {
    pub(super) id: ControllerId,
    pub(super) peers: Peers,
    pub(super) generation: u64,
    pub(super) joining: Option<crate::startup_check::Joining>,
    pub(super) disk: Option<Arc<Disk>>,
}

pub(super) async fn start_with<L: Log>(
    setup: Setup,
    node_context: NodeContext,
    log: L,
    (snapshots, newest): (SnapshotStore, Option<(SnapshotMeta, berth_state::state::Installation)>),
) -> Result<Consensus, StartError> {
    let Setup { address, config, clock, entropy, peer_key, cluster, shutdown, .. } = setup;
    let NodeContext { id, peers, generation, joining, disk } = node_context;
    let stopping = CancellationToken::new();
    let bounded_clock = BoundedClock::new(clock);
    let clock = bounded_clock.clock();
    // Sign Raft's calls with a time that ignores jumps of the host's clock, so that they stay valid after a jump. The
    // clock comparison calls are instead signed with the host's unfiltered time, because their purpose is to check that
    // time.
    let (witnesses, peers) = (peers.with_clock(clock.host()), peers.with_clock(clock.clone()));
    let (publisher, feed) = feed::channel();
    let time = ClusterTime::new(clock.clone(), feed.clone());
    let commits = Commits::default();
    let log = OverlappedLog::new(id, log, commits.clone());
    let network = Network::new(id, peers.clone(), entropy.clone(), commits.clone());
    let state_machine = StateMachine::new(id, snapshots, newest, publisher);
    let digests = state_machine.digests();
    spawn_until(&stopping, &shutdown, "digests", digests.clone().run());
    let openraft_config =
        config.to_openraft().validate().map_err(|error| StartError::Raft(error.to_string()))?;
    let raft = OpenRaft::new(id, Arc::new(openraft_config), network, log, state_machine).await;
    let raft = raft.map_err(|fatal| StartError::Raft(fatal.to_string()))?;
    election::elect_if_alone(&raft).await;
    let (silent_leader, given_up) = watch::channel(None);
    let elections = ElectionTimer {
        id,
        raft: raft.clone(),
        peers: peers.clone(),
        config: config.clone(),
        entropy: entropy.clone(),
        silent_leader,
    };
    spawn_until(&stopping, &shutdown, "elections", elections.run());

    // The leader counts as having a quorum for up to three heartbeats after the last acknowledgement.
    let leader_status =
        LeaderStatus { id, metrics: raft.metrics(), commits, max_quorum_ack_age: config.heartbeat.get() * 3 };
    let freshness = FreshnessHeuristic::new(raft.clone(), config.heartbeat.get());

    let (leading, leadership) = watch::channel(Leadership::default());
    let (listing, directory) = watch::channel(PeerAddresses::default());
    let admission = proposal_queue::admission();
    let (submitter, submissions) = proposal_queue::channel(Arc::clone(&admission));
    let (forwarder, forwarded) = proposal_queue::channel(admission);
    let (read_index, waiters) = read_index::channel();
    let (change_index, changing) = read_index::channel();
    let forwarding = Forwarder {
        streams: Default::default(),
        id,
        raft: raft.clone(),
        peers: peers.clone(),
        leadership: leadership.clone(),
        timeout: config.propose_timeout.get(),
    };
    let rounds = ReadIndexRounds {
        is_for_writes: false,
        leader_status: leader_status.clone(),
        raft: raft.clone(),
        peers: peers.clone(),
        leadership: leadership.clone(),
        // The leader may take one such timeout to confirm the read.
        timeout: config.unreachable_timeout() * 2,
    };
    shutdown.spawn(
        "leadership",
        OnError::Shutdown,
        leadership::follow(
            (raft.metrics(), raft.server_metrics()),
            given_up.clone(),
            leading,
            config.clone(),
            stopping.clone(),
        ),
    );
    spawn_until(&stopping, &shutdown, "directory", peer_addresses::follow(raft.server_metrics(), listing));
    let proposals = proposal_queue::run(raft.clone(), leader_status.clone(), time.clone(), submissions);
    spawn_until(&stopping, &shutdown, "proposals", proposals);
    spawn_until(&stopping, &shutdown, "forwarded-proposals", forwarding.run(time.clone(), forwarded));
    let changes = ReadIndexRounds { is_for_writes: true, ..rounds.clone() };
    spawn_until(&stopping, &shutdown, "change-rounds", changes.run(changing));
    spawn_until(&stopping, &shutdown, "read-rounds", rounds.run(waiters));
    let consensus = Consensus(Arc::new(Inner {
        id,
        address,
        config,
        time,
        clock,
        bounded_clock,
        comparison: ComparisonResults::new(digests),
        entropy,
        peer_key,
        raft,
        feed,
        peers,
        leadership,
        directory,
        given_up,
        submitter,
        forwarder,
        read_index,
        change_index,
        leader_status,
        freshness,
        membership_lock: Mutex::new(()),
        disk,
        generation: AtomicU64::new(generation),
        seeds: cluster.seeds,
        joining,
        stopping: stopping.clone(),
        ending: shutdown.token().clone(),
    }));
    consensus.resume_expiry_time();
    spawn_until(&stopping, &shutdown, "clock", consensus.clone().watch_clock(witnesses.clone()));
    spawn_until(&stopping, &shutdown, "expiry-time", consensus.clone().store_expiry_time());
    spawn_until(&stopping, &shutdown, "comparisons", consensus.clone().compare(witnesses));
    spawn_until(&stopping, &shutdown, "membership-changes", consensus.clone().finish_changes());
    spawn_until(&stopping, &shutdown, "level", consensus.clone().raise_level());
    let (touch, token) = (consensus.clone().maintain_peer_contact(), stopping);
    shutdown.spawn("greetings", OnError::Shutdown, async move {
        token.run_until_cancelled_owned(touch).await.unwrap_or(Ok(()))
    });
    Ok(consensus)
}

/// Spawns a task that is cancelled when consensus stops. Callers that wait on the task then see its channels close.
pub(super) fn spawn_until<T>(
    stopping: &CancellationToken,
    shutdown: &Shutdown,
    name: &'static str,
    task: impl Future<Output = T> + Send + 'static,
) {
    let stopping = stopping.clone();
    shutdown.spawn(name, OnError::Shutdown, async move {
        stopping.run_until_cancelled_owned(task).await;
        Ok::<(), StartError>(())
    });
}
