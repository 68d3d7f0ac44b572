//! Writes the replicated state to a backup file, on demand and on a schedule.
//!
//! A backup contains the whole replicated state, and optionally the images and S3 objects. It contains neither
//! container logs nor keys, so `controller.json` must be backed up with it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_process::backup::{Header, head, summarize};
use berth_raft::Consensus;
use berth_raft::disk_space::DiskSpace;
use berth_state::blob::view::referenced;
use berth_state::state::{Installation, State, View};
use berth_types::core::digest::Digest;
use berth_types::core::time::Timestamp;
use berth_types::ecs::cluster::ClusterStatus;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::service::ServiceStatus;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tokio::io::AsyncWriteExt as _;
use tracing::{info, warn};

use crate::store::blobs::{Blobs, ByteStream};

mod images;
mod retention;

pub(crate) use images::restore_blobs;

/// The settings of periodic backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// A directory that is used only for backups.
    pub dir: PathBuf,
    /// The interval between backups.
    pub interval: Duration,
    /// The number of backups to retain. Older ones are deleted.
    pub retained: usize,
    /// Whether backups include images and S3 objects.
    pub images: bool,
}

/// The contents of a backup, as a stream that has not been written yet.
pub(crate) struct Backup {
    pub(crate) content: ByteStream,
    /// The total size of the images and S3 objects in the backup.
    blob_bytes: u64,
}

const EXTENSION: &str = "berth-backup";

/// The file name of the backup that is being written. If a crash leaves it behind, the next backup overwrites it.
const TEMP_FILE: &str = "unfinished.tmp";

/// The delay before a failed backup is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// How many bytes of a backup are written between syncs. A large backup is synced in steps, because one long sync could
/// stall the Raft log on the same disk.
const SYNC_BYTES: u64 = 16 << 20;

/// Creates a backup of `view`. If `images` is set, the backup includes the blobs that the state references.
pub(crate) async fn take(
    view: View,
    generation: u64,
    now: Timestamp,
    images: Option<Blobs>,
) -> io::Result<Backup> {
    let includes_images = images.is_some();
    let encoded = tokio::task::spawn_blocking(move || {
        let blobs = referenced(&view);
        (encode(&view, generation, now, &blobs, includes_images), blobs)
    });
    let (state, blobs) = encoded.await.map_err(io::Error::other)?;
    let state = stream::iter([Ok(Bytes::from(state))]);
    Ok(match images {
        Some(store) => {
            let blob_bytes = blobs.values().sum();
            Backup { content: state.chain(images::section(store, blobs)).boxed(), blob_bytes }
        }
        None => Backup { content: state.boxed(), blob_bytes: 0 },
    })
}

/// Encodes the backup's header and the state.
fn encode(
    state: &Installation,
    generation: u64,
    now: Timestamp,
    blobs: &BTreeMap<Digest, u64>,
    includes_images: bool,
) -> Vec<u8> {
    let count = |of: fn(&State) -> usize| {
        state.every_region().map(|region| u64::try_from(of(region)).unwrap_or(u64::MAX)).sum()
    };
    let header = Header {
        cluster_id: state.cluster_id().to_owned(),
        region: state.scope().region.clone(),
        account: state.scope().account.clone(),
        generation,
        taken_at_ms: now.unix_ms(),
        revision: state.revision(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        clusters: count(|region| {
            region.clusters().filter(|cluster| cluster.status == ClusterStatus::Active).count()
        }),
        services: count(|region| {
            region.services().filter(|service| service.status == ServiceStatus::Active).count()
        }),
        running_tasks: count(|region| region.tasks().filter(|task| task.is_running()).count()),
        instances: count(|region| {
            region.instances().filter(|instance| instance.status != InstanceStatus::Inactive).count()
        }),
        blobs: blobs.len() as u64,
        blob_bytes: blobs.values().sum(),
        includes_images,
        ..Header::default()
    };
    let state = state.encode_snapshot();
    let mut bytes = head(header, &state);
    bytes.extend_from_slice(&state);
    bytes
}

/// Writes periodic backups until the future is dropped. The newest file in the directory determines when the next
/// backup is due.
pub(crate) async fn run(schedule: Schedule, consensus: Consensus, blobs: Blobs) {
    loop {
        let now = Timestamp::from_unix_ms(consensus.clock().unix_ms());
        let due = time_until_due(&schedule, now);
        if !due.is_zero() {
            tokio::time::sleep(due.min(RETRY_INTERVAL)).await;
            continue;
        }
        let Ok(view) = consensus.linearize().await else {
            tokio::time::sleep(RETRY_INTERVAL).await;
            continue;
        };
        let written =
            match take(view, consensus.generation(), now, schedule.images.then(|| blobs.clone())).await {
                Ok(backup) => write_and_prune(&schedule, backup, now).await,
                Err(error) => Err(error),
            };
        match written {
            Ok(path) if summarize(&path).is_ok_and(|written| written.missing_blobs > Some(0)) => {
                warn!(path = %path.display(), "the backup lacks blobs; it replaces no backup that lacks fewer")
            }
            Ok(path) => {
                info!(path = %path.display(), includes_images = schedule.images, "a backup was written")
            }
            Err(error) => {
                warn!(dir = %schedule.dir.display(), %error, "backup failed; retrying in a minute");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Returns the time until the next backup is due.
fn time_until_due(schedule: &Schedule, now: Timestamp) -> Duration {
    let times = backups(&schedule.dir).unwrap_or_default().into_iter().filter_map(|path| taken_ms(&path));
    // Ignore a backup dated in the future: the clock was wrong when it was taken.
    let taken_ms = times.filter(|taken| *taken <= now.unix_ms()).max();
    taken_ms.map_or(Duration::ZERO, |taken| {
        let age = u64::try_from(now.unix_ms() - taken).unwrap_or(0);
        schedule.interval.saturating_sub(Duration::from_millis(age))
    })
}

/// Writes a backup atomically, and deletes the earlier backups that it makes surplus.
async fn write_and_prune(schedule: &Schedule, backup: Backup, now: Timestamp) -> io::Result<PathBuf> {
    tokio::fs::create_dir_all(&schedule.dir).await?;
    let (path, draft) =
        (schedule.dir.join(format!("{:013}.{EXTENSION}", now.unix_ms())), schedule.dir.join(TEMP_FILE));
    if let Err(error) = write(&draft, backup).await {
        let _ = tokio::fs::remove_file(&draft).await;
        return Err(error);
    }
    let schedule = schedule.clone();
    let finish = move || {
        fs::rename(&draft, &path)?;
        File::open(&schedule.dir)?.sync_all()?;
        let earlier = backups(&schedule.dir)?.into_iter().filter(|other| *other < path);
        retention::surplus(&path, earlier, schedule.retained).iter().try_for_each(fs::remove_file)?;
        Ok(path)
    };
    tokio::task::spawn_blocking(finish).await.map_err(io::Error::other)?
}

/// Writes a backup to `path`. Fails if its container images would leave less free disk space than the blob store is
/// required to leave, because the data directory may be on the same file system.
async fn write(path: &Path, Backup { mut content, blob_bytes }: Backup) -> io::Result<()> {
    let mut file = tokio::fs::File::create(path).await?;
    let (mut written, mut synced) = (0, None);
    while let Some(chunk) = content.next().await {
        if synced.is_none_or(|synced| written - synced >= SYNC_BYTES) {
            // Flush first, because tokio reports an error of the last write only on a flush.
            file.flush().await?;
            file.sync_data().await?;
            synced = Some(written);
            if blob_bytes > written && !DiskSpace::of(path)?.has_room_for_blobs(blob_bytes - written) {
                let message = format!("there is no room for {} MiB of images", blob_bytes.div_ceil(1 << 20));
                return Err(io::Error::new(io::ErrorKind::StorageFull, message));
            }
        }
        let chunk = chunk?;
        file.write_all(&chunk).await?;
        written += chunk.len() as u64;
    }
    file.flush().await?;
    file.sync_all().await
}

/// Returns the time in the name of a periodic backup, or `None` for any other file.
fn taken_ms(path: &Path) -> Option<i64> {
    let digits = path.file_name()?.to_str()?.strip_suffix(EXTENSION)?.strip_suffix('.')?;
    digits.parse().ok().filter(|taken| format!("{taken:013}") == digits)
}

/// Lists the periodic backups in `dir`, oldest first.
fn backups(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let paths: io::Result<Vec<PathBuf>> = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect();
    let mut paths = paths?;
    paths.retain(|path| taken_ms(path).is_some());
    paths.sort_unstable();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn backup(content: &'static [u8]) -> Backup {
        Backup { content: stream::iter([Ok(Bytes::from_static(content))]).boxed(), blob_bytes: 0 }
    }

    #[tokio::test]
    async fn writes_backups_when_due_and_deletes_the_oldest() {
        let dir = tempfile::tempdir().unwrap();
        let schedule =
            Schedule { dir: dir.path().join("backups"), interval: HOUR, retained: 2, images: false };
        let at = |hours: i64| Timestamp::from_unix_ms(1_700_000_000_000 + hours * 3_600_000);
        assert_eq!(time_until_due(&schedule, at(0)), Duration::ZERO);
        let first = write_and_prune(&schedule, backup(b"one"), at(0)).await.unwrap();
        assert_eq!(time_until_due(&schedule, at(0)), HOUR);
        assert_eq!(time_until_due(&schedule, at(3)), Duration::ZERO);
        assert_eq!(time_until_due(&schedule, at(-3)), Duration::ZERO, "the clock was wrong");
        write_and_prune(&schedule, backup(b"two"), at(1)).await.unwrap();
        let third = write_and_prune(&schedule, backup(b"three"), at(2)).await.unwrap();
        assert!(!first.exists());
        assert_eq!(backups(&schedule.dir).unwrap().last(), Some(&third));
        assert_eq!(fs::read(third).unwrap(), b"three");

        let too_large = Backup { blob_bytes: u64::MAX, ..backup(b"four") };
        assert_eq!(
            write_and_prune(&schedule, too_large, at(3)).await.unwrap_err().kind(),
            io::ErrorKind::StorageFull
        );
        assert_eq!(
            fs::read_dir(&schedule.dir).unwrap().count(),
            2,
            "a failure deletes none and leaves no draft"
        );

        let by_hand = schedule.dir.join(format!("0101.{EXTENSION}"));
        fs::write(&by_hand, "saved by the operator").unwrap();
        let corrected = write_and_prune(&schedule, backup(b"five"), at(-3)).await.unwrap();
        assert!(corrected.exists() && by_hand.exists(), "backups from the future evict no other");
        assert_eq!(time_until_due(&schedule, at(-3)), HOUR);
    }

    #[test]
    fn a_backup_decodes_to_the_original_state() {
        let bytes = encode(&Installation::default(), 3, Timestamp::from_unix_ms(5), &BTreeMap::new(), false);
        let (header, state) = berth_process::backup::read(&bytes).unwrap();
        assert_eq!((header.generation, header.taken_at_ms), (3, 5));
        assert_eq!(Installation::decode_snapshot(state).unwrap(), Installation::default());
    }
}
