//! The startup check before a controller participates in Raft: whether its data still contains everything that it has
//! acknowledged.
//!
//! | Situation | Action |
//! |---|---|
//! | no data, and a cluster with a leader responds | join it, even with `--bootstrap` |
//! | no data, and a cluster without a leader responds | wait for a leader instead of creating a second cluster |
//! | corrupt data, or data older than what was acknowledged | quarantine it, and replicate the state from the other controllers |
//! | corrupt data, and no leader | wait for a leader, without voting or serving |
//! | corrupt data, and no other controllers | fail, with an error that lists the recovery options |
//! | data from before the cluster was recovered | quarantine it, and join the cluster |
//! | data of a removed controller | with `--join`, quarantine it and rejoin; otherwise wait |
//! | a copy of the data of a running controller | wait, without voting or serving (`copy`) |
//! | data of another cluster | fail |
//!
//! A controller whose data was quarantined rejoins under a new id, because the votes and acknowledgements of its old id
//! are lost.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_process::telemetry::chain;
use berth_proto::peer::v1::GreetRequest;
use berth_state::state::Installation;
use tokio::time::Instant;
use tracing::warn;

use crate::consensus::Setup;
use crate::disk::{Disk, DiskError, sync_dir};
use crate::greeting::{self, GreetingReply};
use crate::log_store::{self, LogStore};
use crate::membership_file::{self, MembershipFile};
use crate::peers::Peers;
use crate::snapshot_store::SnapshotStore;
use crate::start_error::StartError;
use crate::{ControllerId, SnapshotMeta, identity, recovery};

mod copy;

/// A data directory that has passed the startup check.
pub(super) struct CheckedDataDir {
    pub(super) stores: Stores,
    pub(super) membership_file: MembershipFile,
    /// If set, this controller must send a join request, regardless of its command-line flags.
    pub(super) joining: Option<Joining>,
}

pub(super) struct Joining {
    pub(super) addresses: Vec<String>,
    /// The id that this controller had at its start. It has another if its data was quarantined.
    pub(super) former_id: u64,
}

/// The opened contents of a data directory.
pub(super) struct Stores {
    pub(super) disk: Arc<Disk>,
    pub(super) id: ControllerId,
    pub(super) log: LogStore,
    pub(super) snapshots: SnapshotStore,
    pub(super) newest: Option<(SnapshotMeta, Installation)>,
}

/// The inputs to the startup check that come from this controller's own data and command-line flags.
#[derive(Clone, Debug, Default)]
struct LocalState {
    generation: u64,
    /// The index of the newest entry, or `None` if this controller has never been in a cluster.
    last: Option<u64>,
    /// A description of the corruption, if the data is corrupt.
    corruption: Option<String>,
    /// Whether the controller was started with `--join`.
    joins: bool,
    address: String,
}

/// The outcome of the startup check.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Verdict {
    /// Start the controller with its existing data.
    Proceed,
    /// Join the cluster: this controller has no data yet, and the cluster has a leader.
    Join,
    /// Quarantine the data for the given reason, and replicate the state from the other controllers.
    Quarantine(String),
    /// Wait, for the given reason. Meanwhile the controller must not vote or serve requests.
    Wait(String),
}

/// The subdirectory for quarantined data. Earlier quarantines get a number after this name.
pub(super) const QUARANTINE_DIR: &str = "set-aside";

/// All of Raft's files and directories, in a crash-safe order of removal. After each removal, the remaining data is
/// either complete or rejected at startup.
pub(super) const DATA_FILES: [&str; 4] = ["snapshots", log_store::SYNCED, membership_file::FILE, "raft"];

/// The interval at which a controller that waits at startup polls the other controllers, and the interval at which it
/// logs a warning.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Opens the data in `dir`, and waits until the startup check allows this controller to participate.
pub(super) async fn open(dir: &Path, setup: &Setup, peers: &Peers) -> Result<CheckedDataDir, StartError> {
    restrict_to_owner(dir)?;
    recovery::finish(dir)?;
    let before = MembershipFile::read(dir);
    check_cluster(dir, &before.cluster_id, &setup.cluster.cluster_id)?;
    if let Some(source) = &setup.cluster.recovery {
        recovery::run(dir, source, setup, peers).await?;
    } else {
        recovery::remove_marker(dir);
    }
    let membership_file = MembershipFile::read(dir);
    let found = stores(dir, &setup.entropy).await;
    let corruption = match &found {
        Err(error) if error.is_corruption() => Some(chain(error).to_string()),
        _ => None,
    };
    if let Ok(Stores { newest: Some((_meta, state)), .. }) = &found {
        check_cluster(dir, state.cluster_id(), &setup.cluster.cluster_id)?;
    }
    let id = found.as_ref().map_or(0, |stores| stores.id.get());
    let last = found.as_ref().ok().and_then(|stores| stores.log.last().or_else(|| stores.snapshot_index()));
    let own = LocalState {
        generation: membership_file.generation,
        last,
        corruption,
        joins: setup.cluster.joins,
        address: setup.address.clone(),
    };
    let request = GreetRequest {
        controller_id: id,
        address: setup.address.clone(),
        generation: membership_file.generation,
    };
    let mut others: BTreeSet<String> = membership_file.others(id.into()).map(str::to_owned).collect();
    others.extend(setup.cluster.seeds.iter().cloned());
    others.remove(&setup.address);
    let found = match found {
        Err(error) if own.corruption.is_none() => return Err(error),
        Err(error) if others.is_empty() => {
            return Err(StartError::Corrupt { path: dir.to_owned(), source: Box::new(error) });
        }
        found => found,
    };
    Box::pin(copy::run(dir, (id.into(), &membership_file), setup, peers)).await?;
    let (verdict, heard) = wait_for_verdict(&own, peers, &request, &others, setup).await?;
    let is_outdated = matches!(verdict, Verdict::Quarantine(_));
    Box::pin(copy::run_again(dir, (id.into(), &membership_file), &heard, is_outdated, setup, peers)).await?;
    let joining =
        |former_id| Joining { addresses: heard.iter().map(|one| one.address.clone()).collect(), former_id };
    let generation = heard.iter().map(|one| one.response.generation).max().unwrap_or_default();
    let known = |membership_file: MembershipFile| MembershipFile {
        cluster_id: setup.cluster.cluster_id.clone(),
        ..membership_file
    };
    match verdict {
        Verdict::Quarantine(reason) => {
            drop(found);
            let kept =
                quarantine(dir).map_err(|source| StartError::Quarantine { path: dir.to_owned(), source })?;
            warn!(
                reason,
                kept = %kept.display(),
                "quarantined this controller's data; rejoining the cluster"
            );
            let membership_file =
                known(MembershipFile { generation, former_id: Some(id), ..MembershipFile::default() });
            if let Err(error) = membership_file.write(dir) {
                warn!(%error, "cannot save the membership file");
            }
            Ok(CheckedDataDir {
                stores: stores(dir, &setup.entropy).await?,
                membership_file,
                joining: Some(joining(id)),
            })
        }
        Verdict::Join => {
            let membership_file = known(MembershipFile { generation, ..membership_file });
            let joining = Some(joining(membership_file.former_id.unwrap_or(id)));
            Ok(CheckedDataDir { stores: found?, membership_file, joining })
        }
        Verdict::Proceed | Verdict::Wait(_) => {
            // A membership file that was lost has lost the generation too. Those who count this member know it.
            let fellows = heard.iter().filter(|one| one.response.takes_part);
            let generation = fellows.map(|one| one.response.generation).fold(own.generation, u64::max);
            let membership_file = known(MembershipFile { generation, ..membership_file });
            Ok(CheckedDataDir { stores: found?, membership_file, joining: None })
        }
    }
}

/// Polls the other controllers until the startup check reaches a decision other than to keep waiting.
async fn wait_for_verdict(
    local_state: &LocalState,
    peers: &Peers,
    request: &GreetRequest,
    others: &BTreeSet<String>,
    setup: &Setup,
) -> Result<(Verdict, Vec<GreetingReply>), StartError> {
    let mut reported: Option<Instant> = None;
    loop {
        let heard = if local_state.may_bootstrap() {
            greeting::greet_before_bootstrap(peers, request, others.clone()).await
        } else {
            greeting::greet(peers, request, others.clone()).await
        };
        let reason = match decide(local_state, &heard) {
            Verdict::Wait(reason) => reason,
            verdict => return Ok((verdict, heard)),
        };
        if reported.is_none_or(|reported| reported.elapsed() >= WARN_INTERVAL) {
            warn!(reason, "this controller cannot join the cluster yet");
            setup.readiness.set_ready(false, &*reason);
            reported = Some(Instant::now());
        }
        let pause = tokio::time::sleep(POLL_INTERVAL);
        if setup.shutdown.token().run_until_cancelled(pause).await.is_none() {
            return Err(StartError::Stopping);
        }
    }
}

fn decide(local_state: &LocalState, heard: &[GreetingReply]) -> Verdict {
    let leader = greeting::newest_leader(heard, local_state.generation);
    if let Some(damage) = &local_state.corruption {
        return match leader {
            Some(_) => Verdict::Quarantine(damage.clone()),
            None => Verdict::Wait(format!(
                "this controller's data is damaged: {damage}. It will be replicated again once the other \
                 controllers have a leader; if they are permanently lost, use --recover to recover the \
                 cluster from the readable data"
            )),
        };
    }
    let Some(leader) = leader else {
        // Older Berth releases do not set `has_cluster`, and show that they are in a cluster only by naming its leader.
        let member = heard.iter().find(|one| one.response.has_cluster || one.response.leader_id != 0);
        return match member.filter(|_| local_state.may_bootstrap()) {
            Some(member) => Verdict::Wait(format!(
                "the controller at {} belongs to this cluster, which has no leader. This controller has no data and \
                 will join once there is one; if the quorum is permanently lost, start a survivor with --recover",
                member.address
            )),
            None => Verdict::Proceed,
        };
    };
    let response = &leader.response;
    match local_state.last {
        None => Verdict::Join,
        Some(_) if !response.takes_part && response.generation > local_state.generation => {
            Verdict::Quarantine(format!(
                "the cluster was recovered from the data of the controller at {}",
                leader.address
            ))
        }
        Some(_) if !response.takes_part && response.addresses.contains(&local_state.address) => {
            Verdict::Quarantine("the data is from before this controller last rejoined".to_owned())
        }
        Some(_) if !response.takes_part && local_state.joins => {
            Verdict::Quarantine("this controller was removed".to_owned())
        }
        Some(_) if !response.takes_part => Verdict::Wait(
            "this controller was removed from its cluster; start it with --join to rejoin".to_owned(),
        ),
        Some(last) if response.acknowledged > Some(last) => Verdict::Quarantine(format!(
            "the data is older than what this controller has acknowledged: it ends at entry {last} instead of {}",
            response.acknowledged.unwrap_or_default()
        )),
        Some(_) => Verdict::Proceed,
    }
}

/// Opens the stores in `dir`. sled panics on some kinds of corruption, so a panic is returned as a read error.
pub(super) async fn stores(dir: &Path, entropy: &Entropy) -> Result<Stores, StartError> {
    let (dir, entropy) = (dir.to_owned(), entropy.clone());
    let opened = tokio::task::spawn_blocking(move || Stores::open(&dir, &entropy)).await;
    opened.unwrap_or_else(|panicked| {
        Err(DiskError::Read(io::Error::new(io::ErrorKind::InvalidData, panicked)).into())
    })
}

/// Returns an error if the stored cluster id differs from the expected one. An empty id is not compared.
pub(super) fn check_cluster(dir: &Path, found: &str, expected: &str) -> Result<(), StartError> {
    if found.is_empty() || expected.is_empty() || found == expected {
        return Ok(());
    }
    let (found, expected) = (found.to_owned(), expected.to_owned());
    Err(StartError::WrongCluster { path: dir.to_owned(), found, expected })
}

/// Moves all consensus data in `dir` to the quarantine directory, and returns that directory's path.
pub(super) fn quarantine(dir: &Path) -> io::Result<PathBuf> {
    let aside = dir.join(QUARANTINE_DIR);
    crate::set_aside::vacate(&aside)?;
    fs::create_dir(&aside)?;
    for name in DATA_FILES.into_iter().chain([recovery::MARKER_FILE]) {
        move_if_exists(&dir.join(name), &aside.join(name))?;
    }
    sync_dir(&aside).and_then(|()| sync_dir(dir))?;
    Ok(aside)
}

pub(super) fn move_if_exists(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        moved => moved,
    }
}

/// Creates `dir` and restricts it to its owner, because it contains encrypted secrets and hashed keys.
fn restrict_to_owner(dir: &Path) -> Result<(), StartError> {
    let failed = |source| StartError::from(DiskError::Open { path: dir.to_owned(), source });
    fs::create_dir_all(dir).map_err(failed)?;
    let mode = fs::metadata(dir).map_err(failed)?.permissions().mode();
    if mode & 0o077 != 0
        && let Err(error) = fs::set_permissions(dir, fs::Permissions::from_mode(mode & 0o700))
    {
        warn!(path = %dir.display(), %error, "this controller's data directory is readable by other users");
    }
    Ok(())
}

// === impl LocalState ===

impl LocalState {
    /// Returns whether this controller would create a new cluster if it was started with `--bootstrap`.
    fn may_bootstrap(&self) -> bool {
        self.last.is_none() && self.corruption.is_none() && !self.joins
    }
}

// === impl Stores ===

impl Stores {
    fn open(dir: &Path, entropy: &Entropy) -> Result<Self, StartError> {
        let disk = Arc::new(Disk::open(dir)?);
        let id = identity::load_or_generate(&disk, entropy)?;
        let log = LogStore::open(&disk)?;
        let (snapshots, newest) = SnapshotStore::open(dir)?;
        let stores = Self { disk, id, log, snapshots, newest };
        let snapshot = stores.snapshot_index();
        match stores.log.last_purged().map(|cut| cut.index).filter(|cut| snapshot < Some(*cut)) {
            Some(cut) => Err(StartError::MissingEntries { cut, snapshot }),
            None => Ok(stores),
        }
    }

    fn snapshot_index(&self) -> Option<u64> {
        self.newest.as_ref().and_then(|(meta, _state)| meta.last_log_id).map(|last| last.index)
    }
}

#[cfg(test)]
mod tests {
    use berth_proto::peer::v1::GreetResponse;

    use super::*;

    fn leader(generation: u64, takes_part: bool, acknowledged: Option<u64>) -> Vec<GreetingReply> {
        let response = GreetResponse {
            controller_id: 2,
            generation,
            leader_id: 2,
            leader_address: "b:1".to_owned(),
            takes_part,
            acknowledged,
            level: 0,
            has_cluster: true,
            addresses: vec!["a:1".to_owned()],
            ..GreetResponse::default()
        };
        let follower =
            GreetResponse { controller_id: 3, takes_part: false, acknowledged: None, ..response.clone() };
        let heard = |address: &str, response| GreetingReply { address: address.to_owned(), response };
        vec![heard("c:1", follower), heard("b:1", response)]
    }

    fn own(last: Option<u64>) -> LocalState {
        LocalState { last, ..LocalState::default() }
    }

    #[test]
    fn an_empty_controller_does_not_bootstrap_beside_a_cluster_without_a_leader() {
        let heard = |has_cluster, leader_id| {
            let response =
                GreetResponse { controller_id: 3, has_cluster, leader_id, ..GreetResponse::default() };
            [GreetingReply { address: "c:1".to_owned(), response }]
        };
        assert!(matches!(decide(&own(None), &heard(true, 0)), Verdict::Wait(_)), "an election");
        assert!(matches!(decide(&own(None), &heard(false, 2)), Verdict::Wait(_)), "an older follower");
        assert_eq!(decide(&own(None), &heard(false, 0)), Verdict::Proceed, "another new controller");
        assert_eq!(decide(&own(Some(9)), &heard(true, 0)), Verdict::Proceed, "it is needed for the quorum");
    }

    #[test]
    fn local_data_is_used_unless_it_is_corrupt_stale_or_superseded() {
        let damaged = LocalState { corruption: Some("a gap".to_owned()), ..own(Some(9)) };
        let joins = LocalState { joins: true, ..own(Some(9)) };
        let is_over = |verdict| matches!(verdict, Verdict::Quarantine(_));
        let waits = |verdict| matches!(verdict, Verdict::Wait(_));
        assert_eq!(decide(&own(Some(9)), &[]), Verdict::Proceed);
        assert_eq!(decide(&own(Some(9)), &leader(0, true, Some(9))), Verdict::Proceed);
        assert_eq!(decide(&own(Some(9)), &leader(0, true, None)), Verdict::Proceed);
        assert_eq!(decide(&own(None), &[]), Verdict::Proceed);
        assert_eq!(decide(&own(None), &leader(0, false, None)), Verdict::Join);
        assert!(is_over(decide(&own(Some(9)), &leader(0, true, Some(10)))), "an older copy");
        assert!(waits(decide(&own(Some(9)), &leader(0, false, None))), "removed");
        assert!(is_over(decide(&joins, &leader(0, false, None))), "removed, and told to join");
        assert!(is_over(decide(&own(Some(9)), &leader(1, false, None))), "begun again without it");
        assert!(is_over(decide(&damaged, &leader(0, true, Some(9)))));
        assert!(waits(decide(&damaged, &leader(0, true, Some(9))[..1])), "a follower alone cannot fill it");
        let replaced = LocalState { address: "a:1".to_owned(), ..own(Some(9)) };
        assert!(is_over(decide(&replaced, &leader(0, false, None))), "the same snapshot for a second time");
        let newer = LocalState { generation: 2, ..own(Some(9)) };
        assert_eq!(
            decide(&newer, &leader(1, false, None)),
            Verdict::Proceed,
            "what is left of an older cluster"
        );
    }

    #[test]
    fn data_of_another_cluster_is_rejected() {
        let check = |found, expected| {
            check_cluster(Path::new("d"), found, expected).map_err(|error| error.to_string())
        };
        assert_eq!([check("a", "a"), check("", "a"), check("a", "")], [Ok(()), Ok(()), Ok(())]);
        assert!(check("a", "b").is_err_and(|error| error.contains("belongs to cluster a")));
    }

    #[test]
    fn quarantine_moves_all_data_and_keeps_the_previous_quarantine() {
        let dir = tempfile::tempdir().unwrap();
        for text in ["one", "two"] {
            fs::create_dir(dir.path().join("raft")).unwrap();
            fs::write(dir.path().join("raft/db"), text).unwrap();
            fs::write(dir.path().join(membership_file::FILE), text).unwrap();
            let aside = quarantine(dir.path()).unwrap();
            assert_eq!(fs::read_to_string(aside.join("raft/db")).unwrap(), text);
            assert_eq!(fs::read_to_string(aside.join(membership_file::FILE)).unwrap(), text);
            assert!(!dir.path().join("raft").exists());
        }
        assert_eq!(fs::read_to_string(dir.path().join("set-aside.1/raft/db")).unwrap(), "one");
    }
}
