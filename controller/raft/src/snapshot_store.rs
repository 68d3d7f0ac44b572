//! Snapshots of the whole state at one revision, which allow the log before it to be purged.
//!
//! Snapshots are files, not sled values. A value of that size would pass through sled's log and page cache, and end up
//! in a blob file that sled never syncs. A file is written once, synced, and renamed atomically. Followers receive the
//! same bytes.
//!
//! One valid snapshot is retained. At startup, a torn or corrupt file is skipped in favour of an older valid one, if
//! there is one. A file whose name ends in `.tmp` is never treated as a snapshot.

mod directory;
mod format;
mod io;

use std::io::Cursor;
use std::path::Path;
use std::sync::Arc;

use berth_state::state::Installation;
use parking_lot::Mutex;

use crate::{Snapshot, SnapshotMeta};
use directory::Directory;

pub use format::FormatError;
pub(crate) use io::SnapshotIo;

/// The storage for Raft snapshots, in files or in memory. Clones share the storage.
#[derive(Clone)]
pub(super) enum SnapshotStore {
    Files(Arc<Directory>),
    Memory(Arc<Mutex<Option<InMemory>>>),
}

/// An in-memory snapshot: its metadata and its encoded bytes.
pub(super) type InMemory = (SnapshotMeta, Vec<u8>);

/// The reason why a snapshot cannot be stored or read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file system operation failed.
    #[error("{doing} a snapshot")]
    Io {
        /// The operation that failed, as a verb for the error message.
        doing: &'static str,
        #[source]
        source: std::io::Error,
    },
    /// The bytes are not in the snapshot format.
    #[error("the snapshot cannot be used")]
    Format(#[from] FormatError),
    #[error("the state in the snapshot cannot be read")]
    State(#[from] berth_state::state::snapshot::DecodeError),
    /// The received snapshot does not match the metadata that the leader sent.
    #[error("the snapshot is {found}, expected {expected}")]
    MetadataMismatch {
        /// A description of the received snapshot.
        found: String,
        /// A description of the snapshot that the sender announced.
        expected: String,
    },
}

// === impl SnapshotStore ===

impl SnapshotStore {
    /// Opens the snapshot files below `data_dir`, and also returns the state of the newest valid snapshot.
    pub(super) fn open(
        data_dir: &Path,
    ) -> Result<(Self, Option<(SnapshotMeta, Installation)>), SnapshotError> {
        let (directory, newest) = Directory::open(data_dir)?;
        Ok((Self::Files(Arc::new(directory)), newest))
    }

    /// Opens an in-memory snapshot store, and also returns the state of its snapshot, if it has one.
    pub(super) fn memory(
        kept: Arc<Mutex<Option<InMemory>>>,
    ) -> Result<(Self, Option<(SnapshotMeta, Installation)>), SnapshotError> {
        let newest = kept.lock().as_ref().map(|(_meta, bytes)| decode(bytes)).transpose()?;
        Ok((Self::Memory(kept), newest))
    }

    /// Writes a snapshot of `state`, and waits until it is durable.
    pub(super) async fn save(
        &self,
        meta: SnapshotMeta,
        state: Installation,
    ) -> Result<Snapshot, SnapshotError> {
        match self {
            Self::Files(directory) => {
                let (directory, described) = (Arc::clone(directory), meta.clone());
                let file = blocking(move || directory.save(&described, &state.encode_snapshot())).await?;
                Ok(snapshot(meta, SnapshotIo::File { file: file.into(), temporary: None }))
            }
            Self::Memory(kept) => {
                let state = state.encode_snapshot();
                let bytes = [format::header(&meta, &state), state].concat();
                *kept.lock() = Some((meta.clone(), bytes.clone()));
                Ok(snapshot(meta, SnapshotIo::Memory(Cursor::new(bytes))))
            }
        }
    }

    /// Returns a writer for a snapshot that is being received from another controller.
    pub(super) fn receive(&self) -> Result<SnapshotIo, SnapshotError> {
        match self {
            Self::Files(directory) => directory.receive(),
            Self::Memory(_) => Ok(SnapshotIo::Memory(Cursor::default())),
        }
    }

    /// Verifies a received snapshot, stores it durably, and returns its state.
    pub(super) async fn install(
        &self,
        meta: &SnapshotMeta,
        received: SnapshotIo,
    ) -> Result<Installation, SnapshotError> {
        let (found, state) = match (self, received) {
            (Self::Files(directory), SnapshotIo::File { file, temporary }) => {
                let (directory, file) = (Arc::clone(directory), file.into_std().await);
                blocking(move || directory.install(file, temporary)).await?
            }
            (Self::Memory(kept), SnapshotIo::Memory(bytes)) => {
                let decoded = decode(bytes.get_ref())?;
                *kept.lock() = Some((decoded.0.clone(), bytes.into_inner()));
                decoded
            }
            _ => {
                return Err(SnapshotError::MetadataMismatch {
                    found: "of another kind".to_owned(),
                    expected: meta.to_string(),
                });
            }
        };
        if found.last_log_id != meta.last_log_id {
            return Err(SnapshotError::MetadataMismatch {
                found: found.to_string(),
                expected: meta.to_string(),
            });
        }
        Ok(state)
    }

    /// Opens the newest snapshot for reading.
    pub(super) fn current(&self) -> Result<Option<Snapshot>, SnapshotError> {
        match self {
            Self::Files(directory) => {
                let opened = directory.current()?;
                Ok(opened.map(|(meta, file)| {
                    snapshot(meta, SnapshotIo::File { file: file.into(), temporary: None })
                }))
            }
            Self::Memory(kept) => {
                let kept = kept.lock().clone();
                Ok(kept.map(|(meta, bytes)| snapshot(meta, SnapshotIo::Memory(Cursor::new(bytes)))))
            }
        }
    }
}

// === impl SnapshotError ===

impl SnapshotError {
    fn io(doing: &'static str) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::Io { doing, source }
    }
}

fn snapshot(meta: SnapshotMeta, io: SnapshotIo) -> Snapshot {
    Snapshot { meta, snapshot: Box::new(io) }
}

fn decode(bytes: &[u8]) -> Result<(SnapshotMeta, Installation), SnapshotError> {
    let (meta, state) = format::decode(bytes)?;
    Ok((meta, Installation::decode_snapshot(state)?))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> Result<T, SnapshotError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|panicked| SnapshotError::io("process")(std::io::Error::other(panicked)))?
}

#[cfg(test)]
mod tests;
