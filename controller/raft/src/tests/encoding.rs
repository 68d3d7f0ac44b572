//! Tests that openraft's types have the encoding that `rmp-serde` gave them up to format 4.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use berth_types::core::messagepack;
use bytes::Bytes;
use openraft::error::{Fatal, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, VoteRequest};
use openraft::{BasicNode, CommittedLeaderId, EntryPayload, ErrorSubject, ErrorVerb, Membership};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::proposal::Proposal;
use crate::{ControllerId, Entry, LogId, SnapshotMeta, StorageError, StoredMembership, TypeConfig, Vote};

fn check<T: Serialize + DeserializeOwned>(message: &T) {
    let bytes = rmp_serde::to_vec_named(message).unwrap();
    assert_eq!(messagepack::to_vec(message), bytes);
    assert_eq!(messagepack::to_vec(&messagepack::from_slice::<T>(&bytes).unwrap()), bytes);
}

#[test]
fn messages_between_controllers_keep_their_bytes() {
    let id = ControllerId::from(7);
    let (vote, log_id) = (Vote::new_committed(3, id), LogId::new(CommittedLeaderId::new(3, id), 300));
    let members =
        Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, BasicNode::new("a:7400"))]));
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Proposal::new(vec![Bytes::from_static(b"command")])),
        EntryPayload::Membership(members.clone()),
    ];
    let entries = payloads.into_iter().map(|payload| Entry { log_id, payload }).collect();
    check(&AppendEntriesRequest::<TypeConfig> {
        vote,
        prev_log_id: None,
        entries,
        leader_commit: Some(log_id),
    });
    check(&VoteRequest::new(vote, Some(log_id)));

    let last_membership = StoredMembership::new(Some(log_id), members);
    let meta = SnapshotMeta { last_log_id: Some(log_id), last_membership, snapshot_id: "300-1".to_owned() };
    check(&InstallSnapshotRequest::<TypeConfig> { vote, meta, offset: 0, data: vec![0, 200], done: true });

    let full_disk =
        StorageError::from_io_error(ErrorSubject::Logs, ErrorVerb::Write, io::Error::other("full"));
    let responses: [Result<AppendEntriesResponse<ControllerId>, RaftError<ControllerId>>; 4] = [
        Ok(AppendEntriesResponse::Success),
        Ok(AppendEntriesResponse::HigherVote(vote)),
        Err(RaftError::Fatal(Fatal::Stopped)),
        Err(RaftError::Fatal(Fatal::StorageError(full_disk))),
    ];
    responses.iter().for_each(check);
}
