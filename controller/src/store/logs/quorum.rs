//! The replicated log archive: reads and writes go to every controller's disk, and need a majority.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::peer::v1 as pb;
use berth_raft::membership::Member;
use berth_raft::unavailable::Unavailable;
use berth_raft::{Consensus, ControllerId, PeerClient};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tonic::{Response, async_trait};

use super::backfill::{ArchivePeers, Voters};
use super::catch_up::PendingWrite;
use super::{Disk, Kind, completeness, merge};
use crate::limits::{ARCHIVE_COPIES, ARCHIVE_STREAMS_PER_LIST};
use crate::store::logs::LogArchive;

/// The timeout for another controller to store events on its disk.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a controller to respond to a read.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read waits for the remaining controllers once a majority has given a complete result. They may hold
/// events that only a minority stored.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(200);

/// How long a log read waits for the remaining controllers when a majority has responded but may be missing some
/// events.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(5);

const INCOMPLETE: &str = "Older events may be missing: a new controller has not copied them yet, and another \
                          controller is not responding.";

/// A log archive that is replicated across all controllers. Cheap to clone.
#[derive(Clone)]
pub struct ReplicatedArchive {
    kind: Kind,
    consensus: Consensus,
    /// This controller's replica. `None` in simulations, which store no logs.
    disk: Option<Disk>,
    /// Limits the writes in flight to each other controller. A slow controller is skipped rather than waited for.
    copies: Arc<Mutex<BTreeMap<ControllerId, Arc<Semaphore>>>>,
    shutdown: Shutdown,
}

// === impl ReplicatedArchive ===

impl ReplicatedArchive {
    /// Creates the container log archive of the controllers in `consensus`. `disk` is this controller's replica.
    pub fn new(consensus: Consensus, disk: Option<Disk>, shutdown: Shutdown) -> Self {
        if let Some(disk) = &disk {
            disk.catch_up().start(consensus.clock().unix_ms());
        }
        Self { kind: Kind::Logs, consensus, disk, copies: Arc::default(), shutdown }
    }

    /// Sets the kind of archive, which defaults to container logs.
    #[must_use]
    pub fn with_kind(self, kind: Kind) -> Self {
        Self { kind, ..self }
    }

    /// Returns this controller's replica, or an error if it stores no logs.
    pub fn disk(&self) -> Result<&Disk, Unavailable> {
        self.disk.as_ref().ok_or_else(|| Unavailable("this controller does not store logs".into()))
    }

    /// Returns the number of the current Raft membership, and its voters.
    fn current_voters(&self) -> (u64, Vec<Member>) {
        let (number, members) = self.consensus.versioned_members();
        (number, members.into_iter().filter(|member| member.voter).collect())
    }

    /// Stores events on one controller, local or remote. Yields `false` if that controller's version does not support
    /// this kind of archive.
    fn store_on(
        &self,
        member: &Member,
        request: pb::StoreLogsRequest,
    ) -> BoxFuture<'static, Result<bool, Unavailable>> {
        if member.id == self.consensus.id() {
            let disk = self.disk().cloned();
            return async move { disk?.store(request).await.map(|()| true).map_err(unavailable) }.boxed();
        }
        let copies = Arc::clone(
            self.copies.lock().entry(member.id).or_insert_with(|| Arc::new(Semaphore::new(ARCHIVE_COPIES))),
        );
        let Ok(permit) = copies.try_acquire_owned() else {
            let text = format!(
                "controller {} is falling behind: {ARCHIVE_COPIES} log writes are pending",
                member.id
            );
            return futures::future::ready(Err(Unavailable(text))).boxed();
        };
        let (kind, peer) = (self.kind, self.consensus.peer_at(&member.address));
        async move {
            let _permit = permit;
            let mut request = tonic::Request::new(request);
            request.set_timeout(STORE_TIMEOUT);
            match tokio::time::timeout(STORE_TIMEOUT, kind.store(peer, request)).await {
                Ok(Ok(is_stored)) => Ok(is_stored),
                Ok(Err(status)) => Err(Unavailable(status.message().to_owned())),
                Err(late) => Err(unavailable(late)),
            }
        }
        .boxed()
    }

    /// Queries all voters. Returns the responses of a majority, plus any others that arrive in time. Also returns
    /// whether they cover every acknowledged log event; if not, adds a warning for the client.
    async fn query_voters<A: HasMark + Send + 'static>(
        &self,
        here: impl Fn(Disk) -> BoxFuture<'static, Result<A, Unavailable>>,
        there: impl Fn(PeerClient) -> BoxFuture<'static, Result<A, Unavailable>>,
    ) -> Result<(Vec<A>, bool), Unavailable> {
        let (_, voters) = self.current_voters();
        let majority = voters.len() / 2 + 1;
        let mut requested = FuturesUnordered::new();
        for member in &voters {
            requested.push(if member.id == self.consensus.id() {
                here(self.disk()?.clone())
            } else {
                there(self.consensus.peer_at(&member.address))
            });
        }
        let (mut responses, mut failure) = (Vec::<A>::new(), None);
        let is_enough = |responses: &[A]| {
            let marks: Vec<_> = responses.iter().map(HasMark::mark).collect();
            responses.len() >= majority
                && completeness::is_read_quorum(&marks, voters.len(), voters.len() - responses.len())
        };
        let mut deadline = Instant::now() + READ_TIMEOUT;
        loop {
            if is_enough(&responses) {
                deadline = deadline.min(Instant::now() + STRAGGLER_TIMEOUT);
            } else if responses.len() >= majority {
                deadline = deadline.min(Instant::now() + COMPLETION_TIMEOUT);
            }
            match tokio::time::timeout_at(deadline, requested.next()).await {
                Ok(Some(Ok(response))) => responses.push(response),
                Ok(Some(Err(error))) => failure = Some(error),
                Ok(None) | Err(_) => break,
            }
        }
        if responses.len() < majority {
            let (count, all) = (responses.len(), voters.len());
            let cause = failure.map_or_else(|| "the others timed out".to_owned(), |failure| failure.0);
            return Err(Unavailable(format!(
                "only {count} of {all} controllers could read their archive: {cause}"
            )));
        }
        let is_complete = is_enough(&responses);
        if !is_complete {
            crate::store::warning::add(INCOMPLETE);
        }
        Ok((responses, is_complete))
    }
}

#[async_trait]
impl LogArchive for ReplicatedArchive {
    async fn store(&self, request: pb::StoreLogsRequest) -> Result<(), Unavailable> {
        let (membership, voters) = self.current_voters();
        let request = pb::StoreLogsRequest { membership, ..request };
        let majority = voters.len() / 2 + 1;
        let (sender, mut responses) = mpsc::channel(voters.len().max(1));
        let pending = Arc::new(PendingWrite::new(self.disk.clone()));
        for member in &voters {
            let (copy, sender) = (self.store_on(member, request.clone()), sender.clone());
            let (pending, id) = (Arc::clone(&pending), member.id.get());
            // Write in a background task, so that slower controllers still get the events after a majority has
            // acknowledged them.
            self.shutdown.spawn("log copy", OnError::Log, async move {
                let stored = copy.await;
                if stored.is_err() {
                    pending.failed_on(id);
                }
                // The receiver is dropped once a majority has acknowledged the write.
                let _ = sender.send(stored).await;
                Ok::<(), std::convert::Infallible>(())
            });
        }
        drop((sender, pending));
        let (mut kept, mut failure) = (0, Unavailable("no controller is available".into()));
        // A controller that is too old to support this archive still counts towards the majority, provided that another
        // controller stored the events. The old controller copies them once it is upgraded.
        let mut is_on_disk = false;
        while let Some(response) = responses.recv().await {
            match response {
                Ok(is_stored) => (kept, is_on_disk) = (kept + 1, is_on_disk || is_stored),
                Err(error) => failure = error,
            }
            if kept >= majority && is_on_disk {
                return Ok(());
            }
        }
        Err(failure)
    }

    async fn read(
        &self,
        request: pb::ReadLogEventsRequest,
    ) -> Result<pb::ReadLogEventsResponse, Unavailable> {
        let here = |disk: Disk| {
            let request = request.clone();
            async move { disk.read(request).await.map_err(unavailable) }.boxed()
        };
        let there = |peer: PeerClient| {
            let (kind, request) = (self.kind, request.clone());
            async move { kind.read(peer, request).await.map_err(from_status) }.boxed()
        };
        let (responses, is_whole) = self.query_voters(here, there).await?;
        let mark = Some(pb::LogArchiveMark { is_whole, ..Default::default() });
        Ok(pb::ReadLogEventsResponse { mark, ..merge::events(&request, responses) })
    }

    async fn group_sizes(&self, group_ids: &[u64]) -> Result<Vec<u64>, Unavailable> {
        let request = pb::MeasureLogGroupsRequest { group_ids: group_ids.to_vec() };
        let here = |disk: Disk| {
            let response = disk.group_sizes(&request);
            async move { Ok(response) }.boxed()
        };
        let there = |mut peer: PeerClient| {
            let request = request.clone();
            async move { peer.measure_log_groups(request).await.map(Response::into_inner).map_err(from_status) }
                .boxed()
        };
        merge::sizes(self.query_voters(here, there).await?.0)
            .ok_or_else(|| Unavailable("log group sizes are not available yet".into()))
    }

    async fn streams(&self, group_id: u64, prefix: &str) -> Result<Vec<pb::LogStreamRecord>, Unavailable> {
        let limit = u32::try_from(ARCHIVE_STREAMS_PER_LIST).unwrap_or(u32::MAX);
        let (mut found, mut after) = (Vec::new(), String::new());
        loop {
            let request = pb::ListLogStreamsRequest {
                group_id,
                prefix: prefix.to_owned(),
                after: after.clone(),
                limit,
            };
            let here = |disk: Disk| {
                let request = request.clone();
                async move { disk.streams(request).await.map_err(unavailable) }.boxed()
            };
            let there = |mut peer: PeerClient| {
                let request = request.clone();
                async move { peer.list_log_streams(request).await.map(Response::into_inner).map_err(from_status) }
                    .boxed()
            };
            let (responses, _) = self.query_voters(here, there).await?;
            // If some controllers returned partial lists, drop the streams after the point where the first of those
            // lists ends. They are requested again in the next iteration.
            let ends = responses.iter().filter(|response| response.is_partial);
            let end = ends.filter_map(|response| response.streams.last().map(|last| last.name.clone())).min();
            found.extend(merge::streams(responses.into_iter().map(|response| response.streams).collect()));
            match end {
                Some(end) => {
                    found.retain(|record| record.name <= end);
                    after = end;
                }
                None => return Ok(found),
            }
        }
    }
}

/// The timeout for fetching one page of the archive from another controller.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

#[async_trait]
impl ArchivePeers for ReplicatedArchive {
    fn own_id(&self) -> u64 {
        self.consensus.id().get()
    }

    fn now_ms(&self) -> i64 {
        self.consensus.clock().unix_ms()
    }

    fn voters(&self) -> Voters {
        let (number, voters) = self.current_voters();
        let this = self.consensus.id();
        let includes_self = voters.iter().any(|voter| voter.id == this);
        let others = voters.into_iter().filter(|voter| voter.id != this);
        let others = others.map(|voter| (voter.id.get(), voter.address)).collect();
        Voters { number, includes_self, others }
    }

    async fn page(
        &self,
        address: &str,
        request: pb::CopyLogsRequest,
    ) -> Result<pb::CopyLogsResponse, Unavailable> {
        let peer = self.consensus.peer_at(address);
        match tokio::time::timeout(PAGE_TIMEOUT, self.kind.page(peer, request)).await {
            Ok(response) => response.map_err(from_status),
            Err(late) => Err(unavailable(late)),
        }
    }
}

/// A response that carries the completeness status of the disk that it was read from.
trait HasMark {
    /// Returns the responding disk's completeness status, which describes the events that it may lack.
    fn mark(&self) -> pb::LogArchiveMark;
}

// === impl HasMark ===

impl HasMark for pb::ReadLogEventsResponse {
    fn mark(&self) -> pb::LogArchiveMark {
        self.mark.unwrap_or(UNMARKED)
    }
}

impl HasMark for pb::ListLogStreamsResponse {
    fn mark(&self) -> pb::LogArchiveMark {
        self.mark.unwrap_or(UNMARKED)
    }
}

impl HasMark for pb::MeasureLogGroupsResponse {
    fn mark(&self) -> pb::LogArchiveMark {
        self.mark.unwrap_or(UNMARKED)
    }
}

/// The log archive completeness status that is assumed for a controller whose version is too old to report one.
const UNMARKED: pb::LogArchiveMark = pb::LogArchiveMark { is_whole: true, voters: 0, voters_since: 0 };

fn unavailable(error: impl std::fmt::Display) -> Unavailable {
    Unavailable(error.to_string())
}

fn from_status(status: tonic::Status) -> Unavailable {
    Unavailable(status.message().to_owned())
}
