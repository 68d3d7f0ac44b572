//! The durable record of this host's copies of persistent volumes.
//!
//! The controllers' state can be restored from an old backup, but this record is never rolled back. The agent therefore
//! relies on this record to decide whether a task may use a copy, and whether a copy may be overwritten.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use berth_proto::agent::v1::PersistentVolume;
use berth_types::volume::Source;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::stored_file;

/// The record of the copies of persistent volumes on this host. The default value, for simulated hosts without data,
/// has no file and allows every operation.
#[derive(Clone, Debug, Default)]
pub struct Registry(Option<Arc<Mutex<PathBuf>>>);

/// The lifecycle state of a volume's copy on this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// The Docker volume was created for an import that has not been committed.
    Staged,
    /// The files of this copy of the volume are being replaced.
    Incomplete,
    /// This host's copy of the volume was imported, and no task has used it yet.
    Imported,
    /// Tasks have used this copy of the volume.
    Used,
    /// The volume was moved away or deleted.
    Retired,
    /// This copy of the volume was no longer needed, and has been removed. Any data now at its location does not belong
    /// to the volume.
    Removed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    cluster: String,
    name: String,
    source: Source,
    epoch: u64,
    state: State,
}

// === impl Registry ===

impl Registry {
    /// Creates a handle to an instance's record of volume copies, which is a file in the agent's data directory.
    #[must_use]
    pub fn new(dir: &Path, instance_id: &str) -> Self {
        Self(Some(Arc::new(Mutex::new(dir.join(format!("volumes-{instance_id}.json"))))))
    }

    /// Returns this host's volume copies that are complete and not known to be outdated.
    pub async fn copies(&self) -> io::Result<Vec<PersistentVolume>> {
        let entries = self.update(|entries| Ok(entries.clone())).await?;
        let valid = entries.into_iter().filter(|entry| matches!(entry.state, State::Imported | State::Used));
        Ok(valid.map(message).collect())
    }

    /// Returns all copies that take disk space, also outdated ones.
    pub async fn stored(&self) -> io::Result<Vec<PersistentVolume>> {
        let entries = self.update(|entries| Ok(entries.clone())).await?;
        Ok(entries.into_iter().filter(|entry| entry.state != State::Removed).map(message).collect())
    }

    /// Returns the volume copies that were created for an import that has not been committed.
    pub async fn staged(&self) -> io::Result<Vec<PersistentVolume>> {
        let entries = self.update(|entries| Ok(entries.clone())).await?;
        Ok(entries.into_iter().filter(|entry| entry.state == State::Staged).map(message).collect())
    }

    /// Records the removal of the uncommitted volume copy that an import left in `source`. Does nothing if a task has
    /// started to use that copy in the meantime.
    pub async fn unstage(&self, source: &Source) -> io::Result<()> {
        let source = source.clone();
        self.update(move |entries| {
            let staged = entries.iter_mut().filter(|it| it.source == source && it.state == State::Staged);
            staged.for_each(|entry| entry.state = State::Removed);
            Ok(())
        })
        .await
    }

    /// Returns whether the volume's source (its host path or Docker volume) holds only leftovers of an earlier move. If
    /// so, the source may be overwritten or removed.
    pub async fn is_disposable(&self, volume: &PersistentVolume) -> io::Result<bool> {
        let (source, name) = (Source::from_message(volume), volume.name.clone());
        self.update(move |entries| {
            let same = entries.iter().filter(|it| Some(&it.source) == source.as_ref() && it.state != State::Removed);
            Ok(matches!(same.collect::<Vec<_>>()[..], [only] if only.name == name && !matches!(only.state, State::Used | State::Staged)))
        })
        .await
    }

    /// Returns the epoch and the state of this host's copy of the volume, if no other volume has the same source.
    pub async fn copy_of(&self, volume: &PersistentVolume) -> io::Result<Option<(u64, State)>> {
        let (source, name) = (Source::from_message(volume), volume.name.clone());
        self.update(move |entries| {
            let same =
                entries.iter().filter(|it| Some(&it.source) == source.as_ref() && it.state != State::Removed);
            Ok(match same.collect::<Vec<_>>()[..] {
                [only] if only.name == name => Some((only.epoch, only.state)),
                _ => None,
            })
        })
        .await
    }

    /// Fails if this host's copy of the volume must not be used, for example because it is outdated.
    pub async fn check(&self, volume: &PersistentVolume) -> io::Result<()> {
        let volume = volume.clone();
        self.update(move |entries| check(entries, &volume, State::Used)).await
    }

    /// Records the state of a volume's copy before the agent acts on that copy. Fails if the request is outdated.
    pub async fn mark(&self, volume: &PersistentVolume, state: State) -> io::Result<()> {
        let volume = volume.clone();
        self.update(move |entries| {
            check(entries, &volume, state)?;
            let source = Source::from_message(&volume).ok_or_else(|| io::Error::other("it has no source"))?;
            let entry =
                Entry { cluster: volume.cluster, name: volume.name, source, epoch: volume.epoch, state };
            match entries.iter_mut().find(|known| known.cluster == entry.cluster && known.name == entry.name)
            {
                Some(known) => *known = entry,
                None => entries.push(entry),
            }
            Ok(())
        })
        .await
    }

    async fn update<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Vec<Entry>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let Some(path) = self.0.clone() else { return change(&mut Vec::new()) };
        let update = move || {
            let path = path.lock();
            let before: Vec<Entry> = stored_file::read_original(&path)?.unwrap_or_default();
            let mut entries = before.clone();
            let result = change(&mut entries)?;
            if entries != before {
                stored_file::write_original(&path, &entries)?;
            }
            Ok(result)
        };
        tokio::task::spawn_blocking(update).await?
    }
}

fn message(Entry { cluster, name, source, epoch, .. }: Entry) -> PersistentVolume {
    PersistentVolume { cluster, name, source: Some(source.to_message()), epoch, must_exist: true }
}

fn check(entries: &[Entry], volume: &PersistentVolume, state: State) -> io::Result<()> {
    let Some(known) = entries.iter().find(|it| it.cluster == volume.cluster && it.name == volume.name) else {
        return Ok(());
    };
    if volume.epoch < known.epoch {
        return Err(io::Error::other("it was moved or restored after this request was made"));
    }
    match known.state {
        _ if state != State::Used || !volume.must_exist => Ok(()),
        State::Staged | State::Incomplete => {
            Err(io::Error::other("a restore was interrupted; restore it again"))
        }
        State::Retired | State::Removed => {
            Err(io::Error::other("the copy on this instance is outdated; the volume was moved or deleted"))
        }
        State::Imported | State::Used => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(epoch: u64) -> PersistentVolume {
        let source = Some(Source::Docker("db".into()).to_message());
        PersistentVolume { cluster: "default".into(), name: "db".into(), source, epoch, must_exist: true }
    }

    #[tokio::test]
    async fn no_task_starts_on_a_copy_that_was_moved_away() {
        let dir = tempfile::tempdir().unwrap();
        let registry = || Registry::new(dir.path(), "1");
        registry().mark(&volume(5), State::Used).await.unwrap();
        assert_eq!(registry().copies().await.unwrap(), [volume(5)]);
        registry().mark(&volume(9), State::Retired).await.unwrap();
        assert_eq!(registry().copies().await.unwrap(), []);
        for task in [volume(5), volume(20), PersistentVolume { must_exist: false, ..volume(5) }] {
            assert!(registry().mark(&task, State::Used).await.is_err());
        }
        let released = PersistentVolume { must_exist: false, ..volume(20) };
        registry().mark(&released, State::Used).await.unwrap();
    }

    #[tokio::test]
    async fn a_staged_copy_is_neither_used_nor_overwritten_and_is_forgotten_only_while_staged() {
        let dir = tempfile::tempdir().unwrap();
        let (registry, source) = (Registry::new(dir.path(), "1"), Source::Docker("db".into()));
        registry.mark(&volume(5), State::Staged).await.unwrap();
        assert_eq!(registry.staged().await.unwrap(), [volume(5)]);
        assert_eq!(registry.copies().await.unwrap(), []);
        assert!(registry.mark(&volume(6), State::Used).await.is_err());
        assert!(!registry.is_disposable(&volume(6)).await.unwrap(), "files in it are somebody else's");
        registry.unstage(&source).await.unwrap();
        assert_eq!(registry.staged().await.unwrap(), []);

        registry.mark(&volume(7), State::Imported).await.unwrap();
        registry.unstage(&source).await.unwrap();
        assert_eq!(registry.copies().await.unwrap(), [volume(7)]);
    }

    #[tokio::test]
    async fn imports_and_tasks_exclude_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let registry = Registry::new(dir.path(), "1");
        assert!(!registry.is_disposable(&volume(9)).await.unwrap(), "unknown data is somebody's");
        registry.mark(&volume(9), State::Incomplete).await.unwrap();
        assert!(registry.mark(&volume(10), State::Used).await.is_err());
        registry.mark(&volume(9), State::Imported).await.unwrap();
        assert!(registry.is_disposable(&volume(9)).await.unwrap());
        registry.mark(&volume(10), State::Used).await.unwrap();
        assert!(!registry.is_disposable(&volume(11)).await.unwrap());
        assert!(registry.mark(&volume(9), State::Incomplete).await.is_err(), "a late import");
    }
}
