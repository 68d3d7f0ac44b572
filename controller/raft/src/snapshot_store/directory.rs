//! The directory of snapshot files.

use std::fs::{self, File};
use std::io::{Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use berth_state::state::Installation;
use parking_lot::Mutex;
use tracing::warn;

use super::io::Temporary;
use super::{SnapshotError, SnapshotIo, decode, format};
use crate::SnapshotMeta;
use crate::disk::sync_dir;
use crate::disk_space::wait_for_space;

/// The files of one controller's snapshots.
pub(crate) struct Directory {
    path: PathBuf,
    /// The newest snapshot. The lock is held while one snapshot replaces another.
    current: Mutex<Option<Current>>,
    temporaries: AtomicU64,
}

struct Current {
    meta: SnapshotMeta,
    path: PathBuf,
}

const DIR: &str = "snapshots";
const EXTENSION: &str = "snapshot";
const TEMPORARY_EXTENSION: &str = "tmp";

// === impl Directory ===

impl Directory {
    /// Opens or creates the snapshot directory below `data_dir`, and reads the newest valid snapshot.
    pub(super) fn open(
        data_dir: &Path,
    ) -> Result<(Self, Option<(SnapshotMeta, Installation)>), SnapshotError> {
        let path = data_dir.join(DIR);
        fs::create_dir_all(&path)
            .and_then(|()| sync_dir(data_dir))
            .map_err(SnapshotError::io("create the directory for"))?;
        remove_temporaries(&path).map_err(SnapshotError::io("clean up after"))?;
        let mut newest = None;
        for file in newest_first(&path).map_err(SnapshotError::io("look for"))? {
            match fs::read(&file).map_err(SnapshotError::io("read")).and_then(|bytes| decode(&bytes)) {
                Ok((meta, state)) => {
                    newest = Some((file, meta, state));
                    break;
                }
                Err(error) => {
                    let error = berth_process::telemetry::chain(&error);
                    warn!(path = %file.display(), %error, "skipping an unreadable snapshot");
                }
            }
        }
        let current =
            newest.as_ref().map(|(path, meta, _)| Current { meta: meta.clone(), path: path.clone() });
        let directory = Self { path, current: Mutex::new(current), temporaries: AtomicU64::new(0) };
        Ok((directory, newest.map(|(_path, meta, state)| (meta, state))))
    }

    /// Writes a snapshot, and returns it opened for reading.
    pub(super) fn save(&self, meta: &SnapshotMeta, state: &[u8]) -> Result<File, SnapshotError> {
        wait_for_space(&self.path, u64::try_from(state.len()).unwrap_or(0));
        let (mut file, temporary) = self.create()?;
        let written = file.write_all(&format::header(meta, state)).and_then(|()| file.write_all(state));
        written.map_err(SnapshotError::io("write"))?;
        self.make_current(&file, temporary, meta)?;
        file.rewind().map_err(SnapshotError::io("read"))?;
        Ok(file)
    }

    /// Creates a temporary file to receive a snapshot in.
    pub(super) fn receive(&self) -> Result<SnapshotIo, SnapshotError> {
        let (file, temporary) = self.create()?;
        Ok(SnapshotIo::File { file: file.into(), temporary: Some(temporary) })
    }

    /// Verifies and stores a received snapshot. A file that is not one of this directory's temporary files is copied.
    pub(super) fn install(
        &self,
        mut file: File,
        temporary: Option<Temporary>,
    ) -> Result<(SnapshotMeta, Installation), SnapshotError> {
        let mut bytes = Vec::new();
        file.rewind().and_then(|()| file.read_to_end(&mut bytes)).map_err(SnapshotError::io("read"))?;
        let (meta, state) = decode(&bytes)?;
        match temporary {
            Some(temporary) => self.make_current(&file, temporary, &meta)?,
            None => {
                let (mut copy, temporary) = self.create()?;
                copy.write_all(&bytes).map_err(SnapshotError::io("write"))?;
                self.make_current(&copy, temporary, &meta)?;
            }
        }
        Ok((meta, state))
    }

    /// Opens the newest snapshot for reading.
    pub(super) fn current(&self) -> Result<Option<(SnapshotMeta, File)>, SnapshotError> {
        let current = self.current.lock();
        let Some(current) = &*current else { return Ok(None) };
        let file = File::open(&current.path).map_err(SnapshotError::io("open"))?;
        Ok(Some((current.meta.clone(), file)))
    }

    fn create(&self) -> Result<(File, Temporary), SnapshotError> {
        let number = self.temporaries.fetch_add(1, Ordering::SeqCst);
        let path = self.path.join(format!("{number}.{TEMPORARY_EXTENSION}"));
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&path);
        Ok((file.map_err(SnapshotError::io("create"))?, Temporary::new(path)))
    }

    /// Syncs a complete snapshot file, makes it the current snapshot, and deletes the previous one. A newer snapshot
    /// may have been received while this file was built. In that case the newer one stays, and this file is deleted.
    fn make_current(
        &self,
        file: &File,
        temporary: Temporary,
        meta: &SnapshotMeta,
    ) -> Result<(), SnapshotError> {
        file.sync_all().map_err(SnapshotError::io("sync"))?;
        let mut current = self.current.lock();
        if current.as_ref().is_some_and(|current| index(&current.meta) > index(meta)) {
            return Ok(());
        }
        let path = self.path.join(file_name(meta));
        if let Some(from) = temporary.path() {
            fs::rename(from, &path).and_then(|()| sync_dir(&self.path)).map_err(SnapshotError::io("keep"))?;
        }
        temporary.keep();
        *current = Some(Current { meta: meta.clone(), path: path.clone() });
        remove_others(&self.path, &path);
        Ok(())
    }
}

fn index(meta: &SnapshotMeta) -> Option<u64> {
    meta.last_log_id.map(|last| last.index)
}

/// Returns a snapshot's file name. Names sort by revision, then by term.
fn file_name(meta: &SnapshotMeta) -> String {
    let (index, term) = meta.last_log_id.map_or((0, 0), |last| (last.index, last.leader_id.term));
    format!("{index:020}-{term:010}.{EXTENSION}")
}

fn newest_first(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut paths = with_extension(dir, EXTENSION)?;
    paths.sort_unstable_by(|one, other| other.cmp(one));
    Ok(paths)
}

fn remove_temporaries(dir: &Path) -> std::io::Result<()> {
    with_extension(dir, TEMPORARY_EXTENSION)?.into_iter().try_for_each(fs::remove_file)
}

/// Deletes all snapshot files except `kept`. A failed deletion is retried when the next snapshot is stored.
fn remove_others(dir: &Path, kept: &Path) {
    let removed = with_extension(dir, EXTENSION)
        .and_then(|paths| paths.into_iter().filter(|path| path != kept).try_for_each(fs::remove_file));
    if let Err(error) = removed {
        warn!(%error, "cannot delete an old snapshot");
    }
}

fn with_extension(dir: &Path, extension: &str) -> std::io::Result<Vec<PathBuf>> {
    let paths: Vec<PathBuf> =
        fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<_>>()?;
    Ok(paths.into_iter().filter(|path| path.extension().is_some_and(|found| found == extension)).collect())
}
