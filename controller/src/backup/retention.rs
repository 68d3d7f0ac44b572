//! Chooses the periodic backups to delete. A backup never evicts one that may have the only copy of what it lacks.

use std::path::{Path, PathBuf};

use berth_process::backup::{Error, Summary, summarize};

/// Returns the backups among `earlier`, which is sorted oldest first, that `new` makes surplus.
pub(super) fn surplus(new: &Path, earlier: impl Iterator<Item = PathBuf>, retained: usize) -> Vec<PathBuf> {
    let new = summarize(new).unwrap_or_default();
    let (mut replaceable, mut before_restore) = (Vec::new(), None);
    for path in earlier {
        match summarize(&path) {
            Ok(old) if old.header.cluster_id != new.header.cluster_id || lack(&old) < lack(&new) => continue,
            // The last backup before a restore has the changes that the restore discarded.
            Ok(old) if old.header.generation < new.header.generation => before_restore = Some(path.clone()),
            // These may be good backups.
            Err(Error::Read(_) | Error::Version(_)) => continue,
            Ok(_) | Err(Error::NotABackup | Error::InvalidHeader | Error::Checksum) => {}
        }
        replaceable.push(path);
    }
    replaceable.truncate((replaceable.len() + 1).saturating_sub(retained.max(1)));
    replaceable.retain(|path| Some(path) != before_restore.as_ref());
    replaceable
}

/// Orders backups by how much they lack. One without images lacks the most.
fn lack(backup: &Summary) -> u64 {
    backup.missing_blobs.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use berth_process::backup::{Header, end, head};

    use super::*;

    #[test]
    fn a_backup_evicts_only_those_that_have_no_more_than_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, cluster: &str, generation, included: Option<u64>| {
            let (cluster_id, includes_images) = (cluster.to_owned(), included.is_some());
            let header = Header { cluster_id, generation, includes_images, blobs: 2, ..Header::default() };
            let path = dir.path().join(name);
            std::fs::write(&path, [head(header, b""), included.map(end).unwrap_or_default()].concat())
                .unwrap();
            path
        };
        let earlier = [
            file("foreign", "other", 1, None),
            file("before a restore", "own", 0, None),
            file("complete", "own", 1, Some(2)),
            file("incomplete", "own", 1, Some(1)),
            file("state", "own", 1, None),
        ];
        for (included, first_evicted) in [(Some(2), 2), (Some(1), 3), (Some(0), 4), (None, 4)] {
            let new = file("new", "own", 1, included);
            assert_eq!(surplus(&new, earlier.iter().cloned(), 1), earlier[first_evicted..], "{included:?}");
        }
    }
}
