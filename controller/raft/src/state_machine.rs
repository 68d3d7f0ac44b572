//! The Raft state machine: applies committed entries in order, and publishes read-only views of the state and the
//! changes to it.
//!
//! The state is entirely in memory. The log and the [snapshots](crate::snapshot_store) make it durable: at startup, the
//! newest snapshot is loaded and the log after it is replayed. A view is published after a batch of entries, so no
//! reader sees the state between two commands of one entry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_state::command::Envelope;
use berth_state::state::Installation;
use berth_types::core::messagepack::Malformed;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, ErrorSubject, ErrorVerb, OptionalSend};
use tokio::time::Instant;

use crate::digests::{self, Digests};
use crate::feed::{Changes, Publisher};
use crate::proposal::{Proposal, Replies};
use crate::snapshot_store::{SnapshotError, SnapshotIo, SnapshotStore};
use crate::storage_error::storage_error;
use crate::{ControllerId, Entry, LogId, Snapshot, SnapshotMeta, StorageError, StoredMembership, TypeConfig};

/// One controller's replica of the state, to which openraft applies log entries.
pub(super) struct StateMachine {
    id: ControllerId,
    state: Installation,
    applied: Option<LogId>,
    membership: StoredMembership,
    snapshots: SnapshotStore,
    publisher: Publisher,
    digests: Digests,
}

/// A copy of the state at the moment when openraft requested a snapshot.
pub(super) struct SnapshotBuilder {
    meta: SnapshotMeta,
    state: Installation,
    snapshots: SnapshotStore,
}

/// A committed entry has a command that this build cannot decode. Skipping it would make the state diverge from that of
/// the other controllers, so this error stops the controller.
#[derive(Debug, thiserror::Error)]
#[error("entry {index} holds a command that this build cannot read: it was written by a newer version")]
struct UndecodableEntry {
    index: u64,
    #[source]
    source: Malformed,
}

/// How long entries are applied before yielding to other async tasks.
const YIELD_INTERVAL: Duration = Duration::from_millis(5);

// === impl StateMachine ===

impl StateMachine {
    /// Creates the state machine from the `newest` snapshot, or with an empty state.
    pub(super) fn new(
        id: ControllerId,
        snapshots: SnapshotStore,
        newest: Option<(SnapshotMeta, Installation)>,
        publisher: Publisher,
    ) -> Self {
        let (meta, state) = newest.unwrap_or_default();
        publisher.replace(Arc::new(state.clone()));
        Self {
            id,
            state,
            applied: meta.last_log_id,
            membership: meta.last_membership,
            snapshots,
            publisher,
            digests: Digests::default(),
        }
    }

    /// Returns the tracker of state digests, to which this state machine reports its checkpoints.
    pub(super) fn digests(&self) -> Digests {
        self.digests.clone()
    }

    pub(super) fn into_state(self) -> Installation {
        self.state
    }

    fn apply_entry(&mut self, entry: Entry, changes: &mut Vec<Changes>) -> Result<Replies, StorageError> {
        let log_id = entry.log_id;
        self.applied = Some(log_id);
        match entry.payload {
            EntryPayload::Normal(proposal) => return self.apply_proposal(log_id, &proposal, changes),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(log_id), membership);
            }
            EntryPayload::Blank => {}
        }
        self.state.skip(log_id.index);
        Ok(Replies::default())
    }

    fn apply_proposal(
        &mut self,
        log_id: LogId,
        proposal: &Proposal,
        changes: &mut Vec<Changes>,
    ) -> Result<Replies, StorageError> {
        let revision = log_id.index;
        let mut replies = Vec::with_capacity(proposal.envelopes().len());
        let mut changed: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for bytes in proposal.envelopes() {
            let envelope = Envelope::decode(bytes).map_err(|source| {
                storage_error(
                    ErrorSubject::Apply(log_id),
                    ErrorVerb::Read,
                    &UndecodableEntry { index: revision, source },
                )
            })?;
            let applied = self.state.apply(revision, &envelope);
            if !applied.changes.is_empty() {
                changed.entry(applied.region).or_default().extend(applied.changes);
            }
            replies.push(applied.reply);
        }
        changes.extend(changed.into_iter().map(|(region, changes)| Changes {
            revision,
            region,
            changes: changes.into(),
        }));
        Ok(Replies(replies))
    }

    fn meta(&self) -> SnapshotMeta {
        let (index, term) = self.applied.map_or((0, 0), |applied| (applied.index, applied.leader_id.term));
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            // The snapshot id includes this controller's id, because a controller with another build may encode the
            // same state differently.
            snapshot_id: format!("{index}-{term}-{}", self.id),
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Replies>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let (mut replies, mut changes) = (Vec::with_capacity(entries.len()), Vec::new());
        let (mut turn, mut newest) = (Instant::now(), None);
        for entry in entries {
            let (before, earlier) = (self.state.last_command_at(), changes.len());
            replies.push(self.apply_entry(entry, &mut changes)?);
            let view = newest.insert(Arc::new(self.state.clone()));
            self.publisher
                .history
                .push(view.clone(), changes[earlier..].iter().map(|it| it.changes.len()).sum());
            if digests::is_checkpoint(before, self.state.last_command_at()) {
                self.digests.offer(view.clone());
            }
            if turn.elapsed() > YIELD_INTERVAL {
                tokio::task::yield_now().await;
                turn = Instant::now();
            }
        }
        self.publisher.publish(newest.unwrap_or_else(|| Arc::new(self.state.clone())), changes);
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { meta: self.meta(), state: self.state.clone(), snapshots: self.snapshots.clone() }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<SnapshotIo>, StorageError> {
        self.snapshots.receive().map(Box::new).map_err(|error| snapshot_error(ErrorVerb::Write, &error))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<SnapshotIo>,
    ) -> Result<(), StorageError> {
        let installed = self.snapshots.install(meta, *snapshot).await;
        self.state = installed.map_err(|error| snapshot_error(ErrorVerb::Write, &error))?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.publisher.replace(Arc::new(self.state.clone()));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        self.snapshots.current().map_err(|error| snapshot_error(ErrorVerb::Read, &error))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        let saved = self.snapshots.save(self.meta.clone(), self.state.clone()).await;
        saved.map_err(|error| snapshot_error(ErrorVerb::Write, &error))
    }
}

fn snapshot_error(verb: ErrorVerb, error: &SnapshotError) -> StorageError {
    storage_error(ErrorSubject::Snapshot(None), verb, error)
}
