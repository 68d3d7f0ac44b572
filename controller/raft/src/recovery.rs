//! Recovers a cluster after a permanent loss of quorum, from the data of one surviving controller or from a backup.
//!
//! Either source yields a state. Recovery builds a data directory that contains only a snapshot of that state, with
//! this controller as the only member. The controller gets a new id, so that it is not mistaken for its former self,
//! and the revision is higher than any that a client or an agent may have seen.
//!
//! The new directory is complete before the old one is touched, and the swap resumes after a crash.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use berth_process::backup;
use berth_state::state::Installation;
use berth_types::core::time::Timestamp;
use openraft::{BasicNode, CommittedLeaderId, Membership};
use tracing::{info, warn};

use crate::consensus::Setup;
use crate::disk::{Disk, sync_dir};
use crate::membership_file::{ControllerAddress, MembershipFile};
use crate::peers::Peers;
use crate::snapshot_store::SnapshotStore;
use crate::start_error::StartError;
use crate::startup_check::{DATA_FILES, QUARANTINE_DIR, move_if_exists};
use crate::{LogId, SnapshotMeta, StoredMembership, identity, log_store};

mod survivor;

use survivor::Loss;

/// The source that a cluster is recovered from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoverySource {
    /// Recovers the cluster from this controller's own data.
    Survivor,
    /// A backup file, restored on a controller that has no data.
    Backup(PathBuf),
    /// Recover from this controller's own data if it has any, and otherwise from the backup file.
    Either(PathBuf),
}

/// The reason why the cluster cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// Recovery is unnecessary, because the cluster has a leader.
    #[error("the cluster has a leader, {leader}: start this controller without --recover to rejoin it")]
    HasLeader {
        /// The leader's address.
        leader: String,
    },
    #[error(
        "there is no usable data in {} to recover. To restore a backup, move its directory `raft` away if it has one, \
         and use `--restore FILE`",
        path.display())]
    NoData {
        /// The data directory.
        path: PathBuf,
    },
    /// The recovery would drop acknowledged writes, so the operator has to ask for that.
    #[error(transparent)]
    WouldDrop(Loss),
    #[error("cannot read the backup {}", path.display())]
    Unreadable {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The file is not a valid backup.
    #[error("cannot use the backup {}", path.display())]
    Backup {
        path: PathBuf,
        #[source]
        source: backup::Error,
    },
    /// The recovered data cannot be written, or swapped in for the old data.
    #[error("cannot replace the data in {}", path.display())]
    Replace {
        /// The data directory.
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

// === impl RecoverySource ===

impl RecoverySource {
    /// Returns the command-line flags that request this kind of recovery. The recovery marker starts with them.
    fn flag(&self) -> &'static str {
        match self {
            Self::Survivor => "--recover",
            Self::Backup(_) => "--restore",
            // Record both flags as done. Otherwise `--recover` would take effect at the next start, when the restored
            // controller has data.
            Self::Either(_) => "--recover --restore",
        }
    }

    /// Returns the recovery that a start with these flags must perform, or `None` if the recovery marker in `dir`
    /// records it as done.
    fn pending(&self, dir: &Path, has_log: bool) -> Option<&Self> {
        let source = match self {
            Self::Either(_) if has_log => &Self::Survivor,
            source => source,
        };
        let done = fs::read_to_string(dir.join(MARKER_FILE)).unwrap_or_default();
        // Starting without `--recover` allows a later `--recover` to take effect again, even if `--restore` is still
        // set.
        if has_log && matches!(source, Self::Backup(_)) && done.starts_with(Self::Survivor.flag()) {
            remove_marker(dir);
        }
        let own_flag = if matches!(source, Self::Survivor) { "--recover" } else { "--restore" };
        // Recovery marker files of older Berth releases start with `revision`, and do not name the command-line flag.
        let is_done = done.contains(own_flag) || done.starts_with("revision");
        // A marker without a log is left over from data that the operator has moved away to restore again.
        (!is_done || !has_log && *source != Self::Survivor).then_some(source)
    }
}

/// After a recovery, the revision is the Unix time in milliseconds multiplied by this factor. The factor exceeds any
/// cluster's commit rate, and is small enough for revisions to stay exact as JSON numbers.
const REVISIONS_PER_MS: u64 = 1_000;

/// How far a disaster recovery advances the state's revision number if the clock is wrong. This is more than any
/// cluster could have committed since its last backup.
const REVISIONS_SKIPPED: u64 = 10_000_000_000;

/// The names of the new data directory while it is being built, and once it is complete.
const STAGING_DIR: &str = "recovery.tmp";
const COMPLETE_DIR: &str = "recovery";

/// The marker file that records a completed recovery, so that a recovery flag left on the command line does not repeat
/// it. A start without the flag deletes the marker.
pub(super) const MARKER_FILE: &str = "recovered";

/// Recovers the cluster from `source`. Does nothing if that recovery already ran, or if a backup is given to a
/// controller that has data.
pub(super) async fn run(
    dir: &Path,
    source: &RecoverySource,
    setup: &Setup,
    peers: &Peers,
) -> Result<(), StartError> {
    let has_log = dir.join("raft").exists();
    let Some(source) = source.pending(dir, has_log) else {
        info!(
            flag = source.flag(),
            "the cluster was already recovered; restart this controller without the flag before using it again"
        );
        return Ok(());
    };
    let before = MembershipFile::read(dir);
    let (state, generation) = match source {
        RecoverySource::Backup(file) | RecoverySource::Either(file) if has_log => {
            info!(
                backup = %file.display(),
                "this controller already has data; ignoring the backup until `raft` is moved away"
            );
            return Ok(());
        }
        RecoverySource::Backup(file) | RecoverySource::Either(file) => {
            read(file, &setup.cluster.cluster_id, dir)?
        }
        RecoverySource::Survivor if !has_log => {
            return Err(RecoveryError::NoData { path: dir.to_owned() }.into());
        }
        RecoverySource::Survivor => {
            let others = survivor::greet_others(&before, setup, peers).await?;
            (survivor::rebuild_state(dir, &setup.cluster, &others).await?, before.generation)
        }
    };
    build_data_dir(dir, state, generation + 1, (setup, source.flag())).await?;
    finish(dir)
}

/// Deletes the recovery marker at a start without a recovery flag, so that the next use of a flag recovers again.
pub(super) fn remove_marker(dir: &Path) {
    let forgotten = fs::remove_file(dir.join(MARKER_FILE));
    if let Err(error) =
        forgotten.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
    {
        warn!(%error, "cannot remove the recovery marker");
    }
}

/// Replaces the old data with the recovery directory, if that directory has been completely built. Also resumes a
/// replacement that a crash interrupted.
pub(super) fn finish(dir: &Path) -> Result<(), StartError> {
    let new = dir.join(COMPLETE_DIR);
    if !new.exists() {
        return Ok(());
    }
    let exchange = || {
        let aside = dir.join(QUARANTINE_DIR);
        for name in DATA_FILES.into_iter().chain([MARKER_FILE]) {
            if new.join(name).exists() {
                // Move the old file to the quarantine directory, unless it was already moved before a crash.
                move_if_exists(&dir.join(name), &aside.join(name))?;
                fs::rename(new.join(name), dir.join(name))?;
            }
        }
        sync_dir(&aside)?;
        fs::remove_dir_all(&new)?;
        sync_dir(dir)
    };
    exchange().map_err(|source| RecoveryError::Replace { path: dir.to_owned(), source }.into())
}

/// Reads a backup, and returns its state and its cluster's generation (number of recoveries).
fn read(file: &Path, cluster_id: &str, dir: &Path) -> Result<(Installation, u64), StartError> {
    let unreadable = |source| RecoveryError::Unreadable { path: file.to_owned(), source };
    let input = io::BufReader::new(fs::File::open(file).map_err(unreadable)?);
    let (header, state, _blobs) =
        backup::open(input).map_err(|source| RecoveryError::Backup { path: file.to_owned(), source })?;
    let state = Installation::decode_snapshot(&state).map_err(crate::SnapshotError::from)?;
    check(dir, &state, cluster_id)?;
    warn!(
        backup = %file.display(), taken_at_ms = header.taken_at_ms, revision = header.revision,
        includes_images = header.includes_images,
        "recovering the cluster from a backup; changes made after the backup are lost"
    );
    Ok((state, header.generation))
}

fn check(dir: &Path, state: &Installation, expected: &str) -> Result<(), StartError> {
    if expected.is_empty() || state.cluster_id() == expected {
        return Ok(());
    }
    let found = state.cluster_id().to_owned();
    Err(StartError::WrongCluster { path: dir.to_owned(), found, expected: expected.to_owned() })
}

/// Builds the recovered data directory, without touching the old data.
async fn build_data_dir(
    dir: &Path,
    mut state: Installation,
    generation: u64,
    (setup, flag): (&Setup, &str),
) -> Result<(), StartError> {
    let draft = dir.join(STAGING_DIR);
    let failed = |source| StartError::from(RecoveryError::Replace { path: dir.to_owned(), source });
    let empty = |path: &Path| {
        let emptied = fs::remove_dir_all(path);
        emptied.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
        fs::create_dir(path)
    };
    let aside = dir.join(QUARANTINE_DIR);
    empty(&draft).map_err(failed)?;
    crate::set_aside::vacate(&aside).and_then(|()| fs::create_dir(&aside)).map_err(failed)?;
    let id = identity::load_or_generate(&Arc::new(Disk::open(&draft)?), &setup.entropy)?;
    let now = Timestamp::from_unix_ms(setup.clock.unix_ms());
    let revision = next_revision(&state, now);
    state.resume_at(revision, now.max(state.last_command_at()));
    // The snapshot has term 0, so that the log after it starts like that of a new cluster.
    let last = Some(LogId::new(CommittedLeaderId::new(0, id), revision));
    let places = std::collections::BTreeMap::from([(id, BasicNode::new(&setup.address))]);
    let membership = Membership::new(vec![[id].into()], places);
    let meta = SnapshotMeta {
        last_log_id: last,
        last_membership: StoredMembership::new(last, membership),
        snapshot_id: format!("{revision}-0-{id}"),
    };
    let (snapshots, _none) = SnapshotStore::open(&draft)?;
    snapshots.save(meta, state).await?;
    let standing = MembershipFile {
        cluster_id: setup.cluster.cluster_id.clone(),
        generation,
        controllers: vec![ControllerAddress { id: id.to_string(), address: setup.address.clone() }],
        former_id: None,
    };
    let note = format!("{flag} at revision {revision}\n");
    standing
        .write(&draft)
        .and_then(|()| fs::write(draft.join(MARKER_FILE), note))
        // Replace the old log's watermark file, which records how far that log was synced, with an empty file.
        .and_then(|()| fs::write(draft.join(log_store::SYNCED), []))
        .and_then(|()| sync_dir(&draft))
        .and_then(|()| fs::rename(&draft, dir.join(COMPLETE_DIR)))
        .and_then(|()| sync_dir(dir))
        .map_err(failed)
}

/// Returns a state revision that no agent has seen. It is derived from the clock, because a backup does not record
/// whether it has been restored before.
fn next_revision(state: &Installation, now: Timestamp) -> u64 {
    let by_clock = u64::try_from(now.unix_ms()).unwrap_or(0).saturating_mul(REVISIONS_PER_MS);
    let skipped = state.revision() + REVISIONS_SKIPPED;
    if now > state.last_command_at() && by_clock > state.revision() {
        by_clock
    } else {
        by_clock.max(skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a data directory whose marker records a recovery from `source`.
    fn recovered(source: &RecoverySource) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(MARKER_FILE), format!("{} at revision 7\n", source.flag())).unwrap();
        dir
    }

    #[test]
    fn a_restart_with_the_same_flags_does_not_recover_again() {
        for source in [
            RecoverySource::Survivor,
            RecoverySource::Backup("file".into()),
            RecoverySource::Either("file".into()),
        ] {
            assert_eq!(source.pending(recovered(&source).path(), true), None, "{source:?}");
        }
    }

    #[test]
    fn recover_works_again_after_a_start_with_only_restore() {
        let (restore, both) = (RecoverySource::Backup("file".into()), RecoverySource::Either("file".into()));
        for source in [&RecoverySource::Survivor, &restore, &both] {
            let dir = recovered(source);
            restore.pending(dir.path(), true);
            assert_eq!(both.pending(dir.path(), true), Some(&RecoverySource::Survivor), "{source:?}");
        }
    }

    #[test]
    fn a_second_restore_runs_once_the_log_is_moved_away() {
        let restore = RecoverySource::Backup("file".into());
        assert_eq!(restore.pending(recovered(&restore).path(), false), Some(&restore));
    }
}
