//! Rebuilds the state from a surviving controller's own data, unless that would drop writes that are known to have been
//! acknowledged.

use std::path::Path;

use berth_process::telemetry::chain;
use berth_proto::peer::v1::GreetRequest;
use berth_state::state::Installation;
use berth_types::core::time::Timestamp;
use openraft::storage::RaftStateMachine as _;
use tracing::warn;

use super::{RecoveryError, STAGING_DIR, check};
use crate::consensus::{ClusterOptions, Setup};
use crate::disk::DiskError;
use crate::greeting::{self, GreetingReply};
use crate::log_store::salvage::{self, Database, End, Salvaged};
use crate::membership_file::MembershipFile;
use crate::peers::Peers;
use crate::snapshot_store::SnapshotStore;
use crate::start_error::StartError;
use crate::state_machine::StateMachine;

/// The writes that a recovery would drop.
#[derive(Debug, thiserror::Error)]
#[error(
    "--recover would drop every change after {} (revision {revision}): {evidence}. To accept the loss, add \
     `--drop-after {revision}`",
    last_change_at.rfc3339(0)
)]
pub struct Loss {
    /// The newest revision that would be kept.
    revision: u64,
    last_change_at: Timestamp,
    evidence: Evidence,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Evidence {
    #[error("the controller at {address} has {entries} more log entries, so recover that one instead")]
    Elsewhere { address: String, entries: u64 },
    #[error(
        "the log is damaged, and had {entries} more entries. Another controller or a backup may have them"
    )]
    Damaged { entries: u64 },
    #[error("the rest of the log cannot be read. Another controller or a backup may have it")]
    Unreadable,
}

/// Returns the responses of the other controllers. Fails if one is a leader, because a recovery would create a second
/// cluster next to the live one.
pub(super) async fn greet_others(
    before: &MembershipFile,
    setup: &Setup,
    peers: &Peers,
) -> Result<Vec<GreetingReply>, StartError> {
    let everybody = before.controllers.iter().map(|place| place.address.clone());
    let others = everybody.chain(setup.cluster.seeds.iter().cloned()).filter(|other| *other != setup.address);
    let request = GreetRequest { address: setup.address.clone(), ..GreetRequest::default() };
    let heard = greeting::greet(peers, &request, others.collect()).await;
    match greeting::newest_leader(&heard, 0) {
        Some(leader) => Err(RecoveryError::HasLeader { leader: leader.address.clone() }.into()),
        None => Ok(heard),
    }
}

/// Rebuilds the state from the newest local snapshot and all readable log entries after it.
pub(super) async fn rebuild_state(
    dir: &Path,
    cluster: &ClusterOptions,
    others: &[GreetingReply],
) -> Result<Installation, StartError> {
    let (snapshots, newest) = SnapshotStore::open(dir)?;
    let snapshot = newest.as_ref().and_then(|(meta, _state)| meta.last_log_id).map(|last| last.index);
    let (publisher, _feed) = crate::feed::channel();
    let mut state_machine = StateMachine::new(Default::default(), snapshots, newest, publisher);
    let first = snapshot.map_or(0, |snapshot| snapshot + 1);
    let Salvaged { entries, end } = read_log(dir, first).await?;
    let revision = entries.last().map(|last| last.log_id.index).or(snapshot);
    state_machine.apply(entries).await.map_err(|error| StartError::Raft(chain(&error).to_string()))?;
    let state = state_machine.into_state();
    // A state without the installation's id ends before its first write.
    let Some(revision) = revision.filter(|_| cluster.cluster_id.is_empty() || !state.cluster_id().is_empty())
    else {
        return Err(RecoveryError::NoData { path: dir.to_owned() }.into());
    };
    check(dir, &state, &cluster.cluster_id)?;
    let dropped = match evidence(revision, end, others) {
        Some(evidence) if cluster.drop_after != Some(revision) => {
            let loss = Loss { revision, last_change_at: state.last_command_at(), evidence };
            return Err(RecoveryError::WouldDrop(loss).into());
        }
        accepted => accepted.map(|evidence| evidence.to_string()),
    };
    warn!(
        revision,
        dropped,
        "recovering the cluster from this controller's data; writes that only other controllers had \
         acknowledged are lost: the last seconds before they failed, and everything since this controller \
         was last connected"
    );
    Ok(state)
}

async fn read_log(dir: &Path, first: u64) -> Result<Salvaged, StartError> {
    let original = dir.to_owned();
    if let Some(database) = unless_damaged(move || Database::open(&original)).await? {
        return Ok(salvage::read(dir, Some(&database), first)?);
    }
    let scratch = dir.join(STAGING_DIR);
    // What cannot be removed here is removed before the recovered data is written.
    let remove_scratch = || drop(std::fs::remove_dir_all(&scratch));
    remove_scratch();
    let original = dir.to_owned();
    let copy = scratch.clone();
    let database = unless_damaged(move || Database::open_copy(&original, &copy)).await;
    let salvaged = database.and_then(|database| Ok(salvage::read(dir, database.as_ref(), first)?));
    remove_scratch();
    salvaged
}

/// Returns `None` if the database is damaged. sled panics on some kinds of damage.
async fn unless_damaged(
    open: impl FnOnce() -> Result<Database, DiskError> + Send + 'static,
) -> Result<Option<Database>, StartError> {
    match tokio::task::spawn_blocking(open).await {
        Ok(Ok(database)) => Ok(Some(database)),
        Ok(Err(error)) if !error.is_corruption() => Err(error.into()),
        Ok(Err(_)) | Err(_) => Ok(None),
    }
}

/// Returns what shows that there were writes after `revision`.
fn evidence(revision: u64, end: End, others: &[GreetingReply]) -> Option<Evidence> {
    let furthest = others.iter().max_by_key(|other| other.response.revision);
    if let Some(other) = furthest.filter(|other| other.response.revision > revision) {
        let entries = other.response.revision - revision;
        return Some(Evidence::Elsewhere { address: other.address.clone(), entries });
    }
    match end {
        End::Reached => None,
        End::At(last) => Some(Evidence::Damaged { entries: last - revision }),
        End::Unknown => Some(Evidence::Unreadable),
    }
}

#[cfg(test)]
mod tests {
    use berth_proto::peer::v1::GreetResponse;
    use openraft::CommittedLeaderId;

    use super::*;
    use crate::{LogId, SnapshotMeta};

    #[tokio::test]
    async fn a_known_loss_needs_the_flag_with_its_revision() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let refusal = async |drop_after, others: &[GreetingReply]| {
            let cluster = ClusterOptions { drop_after, ..ClusterOptions::default() };
            match rebuild_state(dir, &cluster, others).await {
                Ok(_) => None,
                Err(StartError::Recovery(error)) => Some(error),
                Err(other) => panic!("{other:?}"),
            }
        };
        assert!(matches!(refusal(None, &[]).await, Some(RecoveryError::NoData { .. })));

        let last_log_id = Some(LogId::new(CommittedLeaderId::new(0, 1.into()), 7));
        let meta = SnapshotMeta { last_log_id, snapshot_id: "7-0-1".to_owned(), ..SnapshotMeta::default() };
        SnapshotStore::open(dir).unwrap().0.save(meta, Installation::default()).await.unwrap();
        let other = |revision| {
            let response = GreetResponse { revision, ..GreetResponse::default() };
            [GreetingReply { address: "b:1".to_owned(), response }]
        };
        assert!(refusal(None, &other(7)).await.is_none());
        for drop_after in [None, Some(6)] {
            let said = refusal(drop_after, &other(9)).await.unwrap().to_string();
            assert!(said.contains("b:1 has 2 more") && said.contains("`--drop-after 7`"), "{said}");
        }
        assert!(refusal(Some(7), &other(9)).await.is_none());
    }

    #[test]
    fn a_log_that_cannot_be_read_is_not_taken_for_an_empty_one() {
        assert_eq!(evidence(7, End::Reached, &[]), None);
        assert_eq!(evidence(7, End::At(10), &[]), Some(Evidence::Damaged { entries: 3 }));
        assert_eq!(evidence(7, End::Unknown, &[]), Some(Evidence::Unreadable));
    }
}
