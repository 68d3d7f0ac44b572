//! Backups: the state of the cluster as a file, when somebody asks and at set times.
//!
//! One has everything that consensus agreed on. It has neither the logs of containers nor the keys: `controller.json` belongs
//! beside it.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_model::core::time::Timestamp;
use berth_model::ecs::cluster::ClusterStatus;
use berth_model::ecs::container_instance::InstanceStatus;
use berth_model::ecs::service::ServiceStatus;
use berth_model::state::State;
use berth_process::backup::{Header, head};
use tracing::{info, warn};

use crate::raft::Consensus;

/// Where backups are written, how often, and how many are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// A directory of their own.
    pub dir: PathBuf,
    /// From one to the next.
    pub every: Duration,
    /// Older ones go.
    pub kept: usize,
}

const EXTENSION: &str = "berth-backup";

/// How soon one is tried again that could not be written.
const AGAIN: Duration = Duration::from_secs(60);

/// A backup of this state.
pub(crate) fn encode(state: &State, generation: u64, now: Timestamp) -> Vec<u8> {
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
        ..Header::default()
    };
    let state = state.encode_snapshot();
    let mut bytes = head(header, &state);
    bytes.extend_from_slice(&state);
    bytes
}

/// Writes backups for as long as it is not dropped. The newest one that is there says when the next is due.
pub(crate) async fn run(schedule: Schedule, consensus: Consensus) {
    loop {
        let now = Timestamp::from_unix_ms(consensus.clock().unix_ms());
        let due = due(&schedule, now);
        if !due.is_zero() {
            tokio::time::sleep(due.min(AGAIN)).await;
            continue;
        }
        let Ok(view) = consensus.linearize().await else {
            tokio::time::sleep(AGAIN).await;
            continue;
        };
        let (generation, to) = (consensus.generation(), schedule.clone());
        let written =
            tokio::task::spawn_blocking(move || keep(&to, &encode(&view, generation, now), now)).await;
        match written.unwrap_or_else(|ended| Err(io::Error::other(ended))) {
            Ok(path) => info!(path = %path.display(), "a backup was written"),
            Err(error) => {
                warn!(dir = %schedule.dir.display(), %error, "backup failed; retrying in a minute");
                tokio::time::sleep(AGAIN).await;
            }
        }
    }
}

/// How long until the next one.
fn due(schedule: &Schedule, now: Timestamp) -> Duration {
    let newest = backups(&schedule.dir).unwrap_or_default().pop();
    let taken_ms = newest.and_then(|newest| newest.file_stem()?.to_str()?.parse::<i64>().ok());
    // One from the future is of a clock that was wrong.
    let taken_ms = taken_ms.filter(|taken| *taken <= now.unix_ms());
    taken_ms.map_or(Duration::ZERO, |taken| {
        let age = u64::try_from(now.unix_ms() - taken).unwrap_or(0);
        schedule.every.saturating_sub(Duration::from_millis(age))
    })
}

/// Writes one, whole or not at all, and lets the oldest go.
fn keep(schedule: &Schedule, bytes: &[u8], now: Timestamp) -> io::Result<PathBuf> {
    fs::create_dir_all(&schedule.dir)?;
    let path = schedule.dir.join(format!("{:013}.{EXTENSION}", now.unix_ms()));
    let draft = path.with_extension("tmp");
    let mut file = File::create(&draft)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&draft, &path)?;
    File::open(&schedule.dir)?.sync_all()?;
    let all = backups(&schedule.dir)?;
    let gone = all.len().saturating_sub(schedule.kept.max(1));
    all[..gone].iter().try_for_each(fs::remove_file)?;
    Ok(path)
}

/// Those that are there, oldest first.
fn backups(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let paths: io::Result<Vec<PathBuf>> = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect();
    let mut paths = paths?;
    paths.retain(|path| path.extension().is_some_and(|found| found == EXTENSION));
    paths.sort_unstable();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn one_is_written_when_it_is_due_and_the_oldest_goes() {
        let dir = tempfile::tempdir().unwrap();
        let schedule = Schedule { dir: dir.path().join("backups"), every: HOUR, kept: 2 };
        let at = |hours: i64| Timestamp::from_unix_ms(1_700_000_000_000 + hours * 3_600_000);
        assert_eq!(due(&schedule, at(0)), Duration::ZERO);
        let first = keep(&schedule, b"one", at(0)).unwrap();
        assert_eq!(due(&schedule, at(0)), HOUR);
        assert_eq!(due(&schedule, at(3)), Duration::ZERO);
        assert_eq!(due(&schedule, at(-3)), Duration::ZERO, "the clock was wrong");
        keep(&schedule, b"two", at(1)).unwrap();
        let third = keep(&schedule, b"three", at(2)).unwrap();
        assert!(!first.exists());
        assert_eq!(backups(&schedule.dir).unwrap().last(), Some(&third));
        assert_eq!(fs::read(third).unwrap(), b"three");
    }

    #[test]
    fn a_backup_is_read_as_what_it_is_of() {
        let bytes = encode(&State::default(), 3, Timestamp::from_unix_ms(5));
        let (header, state) = berth_process::backup::read(&bytes).unwrap();
        assert_eq!((header.generation, header.taken_at_ms), (3, 5));
        assert_eq!(State::decode_snapshot(state).unwrap(), State::default());
    }
}
