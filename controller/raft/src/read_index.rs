//! The read index that a linearizable read must wait for. Concurrent reads share one round (one query for the index).
//!
//! A read must see every write that was acknowledged before it began. The leader knows the newest such write, and
//! confirms with a quorum that it is still the leader. A follower queries the leader. Reads that arrive during a round
//! wait for the next one, because a round only serves reads that began before it.
//!
//! An index that is used to validate a write needs no quorum confirmation. The write may be committed only in the
//! leader's current term, so it cannot be committed if that leader has been replaced.

use std::time::Duration;

use berth_proto::peer::v1::{ReadIndexRequest, ReadIndexResponse};
use berth_types::core::id::Revision;
use openraft::Raft;
use openraft::error::RaftError;
use tokio::sync::{mpsc, oneshot, watch};

use crate::TypeConfig;
use crate::leadership::Leadership;
use crate::limits::READS_IN_FLIGHT;
use crate::peers::Peers;
use crate::stream_pool::LeaderStreams;
use crate::write_condition::LeaderStatus;

/// The queue of reads that wait for a read index. Clones share the queue.
#[derive(Clone)]
pub(super) struct ReadIndex(mpsc::Sender<Waiter>);

/// The reason why a query for the read index failed. Depending on the reason, the read is retried with the next query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RoundError {
    #[error("there is no leader")]
    NoLeader,
    /// The leader was unreachable, or could not confirm its leadership with a quorum.
    #[error("the leader cannot confirm the read: {0}")]
    Unconfirmed(String),
    #[error("this controller is stopping")]
    Stopping,
    #[error("too many reads are waiting")]
    Overloaded,
}

/// The result of a query for the read index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Index {
    pub(super) revision: Revision,
    /// The only Raft term in which a write that was validated at this revision may be committed. `None` if a quorum
    /// confirmed the read index.
    pub(super) term: Option<u64>,
}

pub(super) type Waiter = oneshot::Sender<Result<Index, RoundError>>;

/// The task that queries the read index for the waiting reads.
#[derive(Clone)]
pub(super) struct ReadIndexRounds {
    /// Whether the Raft read index is requested in order to validate writes, rather than to serve reads.
    pub(super) is_for_writes: bool,
    pub(super) leader_status: LeaderStatus,
    pub(super) raft: Raft<TypeConfig>,
    pub(super) peers: Peers,
    pub(super) leadership: watch::Receiver<Leadership>,
    /// The timeout of a call to the leader.
    pub(super) timeout: Duration,
}

/// Creates the queue of waiting reads, and the receiver for the task that serves them.
pub(super) fn channel() -> (ReadIndex, mpsc::Receiver<Waiter>) {
    let (waiters, receiver) = mpsc::channel(READS_IN_FLIGHT);
    (ReadIndex(waiters), receiver)
}

// === impl ReadIndex ===

impl ReadIndex {
    /// Returns the Raft index that a linearizable read must wait for. It comes from a read index query that starts
    /// after this call.
    pub(super) async fn get(&self) -> Result<Index, RoundError> {
        let (waiter, answered) = oneshot::channel();
        self.0.try_send(waiter).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => RoundError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => RoundError::Stopping,
        })?;
        answered.await.unwrap_or(Err(RoundError::Stopping))
    }
}

// === impl ReadIndexRounds ===

impl ReadIndexRounds {
    /// Queries the read index for each batch of waiting requests, until the last [`ReadIndex`] is dropped.
    pub(super) async fn run(self, mut waiters: mpsc::Receiver<Waiter>) {
        let (mut waiting, streams) = (Vec::new(), LeaderStreams::default());
        while waiters.recv_many(&mut waiting, READS_IN_FLIGHT).await > 0 {
            let index = self.round(&streams).await;
            for waiter in waiting.drain(..) {
                // The caller may have stopped waiting.
                drop(waiter.send(index.clone()));
            }
        }
    }

    async fn round(&self, streams: &LeaderStreams<ReadIndexRequest>) -> Result<Index, RoundError> {
        let leader = self.leadership.borrow().leader.clone().ok_or(RoundError::NoLeader)?;
        if leader.id == self.leader_status.id {
            return if self.is_for_writes { self.local_index() } else { self.confirm().await };
        }
        let request = ReadIndexRequest { is_for_change: self.is_for_writes };
        let call = streams.send(&self.peers, &leader, request);
        let mut leadership = self.leadership.clone();
        let answered = tokio::select! {
            biased;
            // Cancel-safe: the query changes nothing.
            answered = tokio::time::timeout(self.timeout, call) => answered,
            // Cancel-safe: it only watches. Later requests queue behind this round, and must not wait for a dead leader.
            _ = leadership.wait_for(|now| !now.is_led_by(leader.id)) => return Err(RoundError::NoLeader),
        };
        let answered = answered.map_err(|_elapsed| RoundError::Unconfirmed("no response".to_owned()))?;
        let response = answered.map_err(|status| RoundError::Unconfirmed(status.message().to_owned()))?;
        let ReadIndexResponse { index, term } = response.into_inner();
        Ok(Index { revision: index, term: Some(term).filter(|term| *term != 0) })
    }

    /// Returns this leader's committed revision and term, without contacting a quorum.
    fn local_index(&self) -> Result<Index, RoundError> {
        let (revision, term) = self.leader_status.committed().ok_or(RoundError::NoLeader)?;
        Ok(Index { revision, term: Some(term) })
    }

    /// Confirms with a quorum that this controller is still the leader, and returns the read index.
    async fn confirm(&self) -> Result<Index, RoundError> {
        match self.raft.get_read_log_id().await {
            Ok((read, _applied)) => Ok(Index { revision: read.map_or(0, |read| read.index), term: None }),
            Err(RaftError::APIError(error)) => Err(RoundError::Unconfirmed(error.to_string())),
            Err(RaftError::Fatal(_)) => Err(RoundError::Stopping),
        }
    }
}
