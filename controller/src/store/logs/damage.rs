//! Opens an archive whose files may be damaged.
//!
//! fjall's `version` and `lock` hold no data, and are written again. Any other damage sets the archive aside, and an
//! empty one is filled from the other controllers.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use tracing::{info, warn};

/// The content of the file `version`. Source: fjall 3, `version.rs`.
const VERSION: &[u8] = b"FJL\x03";

/// Calls `open` for the archive in `path`, and again if that had to be set aside.
pub(super) fn open_or_replace(
    path: &Path,
    open: impl Fn() -> Result<(), fjall::Error>,
) -> Result<(), fjall::Error> {
    rebuild_markers(path)?;
    let damage = match catch_unwind(AssertUnwindSafe(&open)) {
        Ok(Err(error)) if is_damage(&error) => error.to_string(),
        Ok(opened) => return opened,
        Err(_panic) => "its files contradict each other".to_owned(),
    };
    let aside = path.with_extension("damaged");
    warn!(error = damage, kept = %aside.display(), "the log archive is damaged; starting with an empty one");
    berth_raft::set_aside::vacate(&aside)?;
    fs::rename(path, &aside)?;
    open()
}

fn rebuild_markers(path: &Path) -> io::Result<()> {
    if !path.join("keyspaces").try_exists()? {
        return Ok(());
    }
    let version = path.join("version");
    if !fs::read(&version).is_ok_and(|found| found == VERSION) {
        info!(path = %version.display(), "rebuilding a damaged file of the log archive");
        fs::write(version, VERSION)?;
    }
    File::options().append(true).create(true).open(path.join("lock")).map(drop)
}

/// Returns whether an error is about the archive's content. A new archive would not cure the others.
fn is_damage(error: &fjall::Error) -> bool {
    let first: &(dyn std::error::Error + 'static) = error;
    let mut causes = std::iter::successors(Some(first), |cause| cause.source());
    match causes.find_map(|cause| cause.downcast_ref::<io::Error>()) {
        // The kinds that the kernel gives to missing and short files, and every error that fjall makes up itself.
        Some(cause) => {
            cause.raw_os_error().is_none()
                || matches!(
                    cause.kind(),
                    ErrorKind::NotFound | ErrorKind::AlreadyExists | ErrorKind::InvalidInput
                )
        }
        None => !matches!(error, fjall::Error::Locked | fjall::Error::Poisoned),
    }
}

#[cfg(test)]
mod tests {
    use fjall::{Database, KeyspaceCreateOptions, PersistMode};

    use super::*;

    #[test]
    fn a_damaged_marker_loses_no_data() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("logs");
        let open = || {
            let database = Database::builder(&path).open()?;
            Ok((database.keyspace("k", KeyspaceCreateOptions::default)?, database))
        };
        let (keyspace, database) = open().unwrap();
        keyspace.insert("key", "value").unwrap();
        database.persist(PersistMode::SyncAll).unwrap();
        drop((keyspace, database));
        assert_eq!(fs::read(path.join("version")).unwrap(), VERSION, "fjall has a new format");
        for (name, content) in [("version", Some("")), ("version", None), ("lock", None)] {
            match content {
                Some(content) => fs::write(path.join(name), content).unwrap(),
                None => fs::remove_file(path.join(name)).unwrap(),
            }
            open_or_replace(&path, || open().map(drop)).unwrap();
            assert!(open().unwrap().0.contains_key("key").unwrap(), "{name}: {content:?}");
        }
    }

    #[test]
    fn a_full_disk_is_no_damage() {
        let full = || io::Error::from_raw_os_error(28);
        assert!(!is_damage(&fjall::Error::Io(full())));
        assert!(!is_damage(&fjall::Error::Storage(full().into())));
        assert!(is_damage(&fjall::Error::Io(ErrorKind::UnexpectedEof.into())));
    }
}
