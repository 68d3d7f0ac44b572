//! Makes pulled images survive a power cut.
//!
//! Docker syncs its list of images, but not their files. After a power cut, a recent image can therefore exist with empty
//! files. Source: <https://github.com/containerd/containerd/issues/5854>. So each pull is recorded before it starts, and its
//! record is removed once Docker's file systems are synced. A record of an earlier boot names an image that may be damaged.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::{fs, io};

use berth_backup::FileSystem;
use berth_process::boot;
use berth_process::entropy::Entropy;
use bollard::Docker as Client;
use bollard::query_parameters::PruneImagesOptions;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{OnceCell, RwLock};

use super::{Docker, image};
use crate::runtime::progress::PullProgress;
use crate::runtime::{Error, Runtime as _};
use crate::stored_file;

/// No image has this label.
const UNUSED_LABEL: &str = "berth.no-such-image";

type Pull<'a> = dyn Fn() -> BoxFuture<'a, Result<(), Error>> + Sync + 'a;

#[derive(Default)]
pub(super) struct PullRecords {
    /// `None` if the agent keeps no records.
    dir: Option<PathBuf>,
    /// Set once the records of earlier processes are dealt with.
    reviewed: OnceCell<()>,
    /// The images whose pull a power cut has broken off before Docker listed them.
    broken_off: Mutex<HashSet<String>>,
    /// Held for writing during a sync, so that nobody takes the image for whole before its end.
    syncing: RwLock<()>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Record {
    boot_id: String,
    name: String,
    /// The reference that Docker pulls, if the image is renamed afterwards.
    source: Option<String>,
    /// The id of the image that had the name before, which is whole.
    previous_id: Option<String>,
}

/// A record on disk. If its pull fails or is abandoned, it is removed once the layers that have arrived are synced.
struct Unsynced {
    file: Option<PathBuf>,
    file_systems: Vec<FileSystem>,
}

// === impl Docker ===

impl Docker {
    /// Sets the directory for the records of unfinished pulls.
    #[must_use]
    pub fn with_pull_records(mut self, dir: PathBuf) -> Self {
        self.pulls.dir = Some(dir);
        self
    }

    /// Waits until every image that Docker lists is whole.
    pub(super) async fn await_whole_images(&self) -> Result<(), Error> {
        self.pulls.reviewed.get_or_try_init(|| Box::pin(self.review_records())).await?;
        drop(self.pulls.syncing.read().await);
        Ok(())
    }

    /// Runs `pull`, which brings the image `name`, and returns when that is on the disk.
    pub(super) async fn pull_durably(
        &self,
        name: &str,
        source: Option<&str>,
        progress: &PullProgress,
        pull: &Pull<'_>,
    ) -> Result<(), Error> {
        let Some(dir) = self.pulls.dir.clone().filter(|_| self.is_local()) else { return pull().await };
        self.await_whole_images().await?;
        let client = self.client().await?;
        let record = Record {
            boot_id: boot::id(),
            name: name.to_owned(),
            source: source.map(str::to_owned),
            previous_id: id_of(&client, name).await?,
        };
        let directories = self.data_directories().await;
        let stored = record.clone();
        let unsynced = blocking(move || Unsynced::record(dir, &stored, &directories)).await?;
        let mut pulled = pull().await;
        if pulled.is_ok() && self.pulls.broken_off.lock().remove(name) {
            // Docker's classic store has reused the layers of that pull. It deletes layers only with an image.
            discard(&client, &record).await?;
            pulled = pull().await;
        }
        let has_changed = match &pulled {
            Ok(()) => id_of(&client, name).await? != record.previous_id,
            Err(_) => progress.snapshot().layers > 0,
        };
        if !has_changed {
            blocking(move || unsynced.forget()).await?;
        } else if pulled.is_ok() {
            let _syncing = self.pulls.syncing.write().await;
            blocking(move || unsynced.sync()).await?;
        }
        pulled
    }

    async fn review_records(&self) -> Result<(), Error> {
        let entries = self.pulls.dir.iter().flat_map(fs::read_dir).flatten().flatten();
        for file in Vec::from_iter(entries.map(|entry| entry.path())) {
            let record = stored_file::read_json::<Record>(&file).ok().flatten();
            if let Some(record) = record.filter(|record| record.boot_id != boot::id()) {
                tracing::info!(image = record.name, "the host went down during a pull; discarding its files");
                if !discard(&self.client().await?, &record).await? {
                    self.pulls.broken_off.lock().insert(record.name);
                }
            }
            let directories = self.data_directories().await;
            blocking(move || Unsynced::new(file, &directories).sync()).await?;
        }
        Ok(())
    }
}

// === impl Unsynced ===

impl Unsynced {
    fn new(file: PathBuf, directories: &[PathBuf]) -> Self {
        let file_systems = directories.iter().filter_map(|dir| FileSystem::open(dir).ok()).collect();
        Self { file: Some(file), file_systems }
    }

    fn record(dir: PathBuf, record: &Record, directories: &[PathBuf]) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        let file = dir.join(format!("{:016x}.json", Entropy::system().u64()));
        stored_file::write_json(&file, record)?;
        Ok(Self::new(file, directories))
    }

    fn sync(mut self) -> io::Result<()> {
        let Some(file) = self.file.take() else { return Ok(()) };
        self.file_systems.iter().try_for_each(FileSystem::sync)?;
        fs::remove_file(&file)?;
        // A record that came back after a power cut would cost the image.
        fs::File::open(file.with_file_name("."))?.sync_all()
    }

    /// Removes the record of a pull that has brought nothing.
    fn forget(mut self) -> io::Result<()> {
        self.file.take().map_or(Ok(()), fs::remove_file)
    }
}

impl Drop for Unsynced {
    fn drop(&mut self) {
        if let Some(file) = self.file.take() {
            let file_systems = std::mem::take(&mut self.file_systems);
            // After a failure the record stays, and the next agent deals with it.
            let _ = std::thread::Builder::new().spawn(move || {
                file_systems.iter().try_for_each(FileSystem::sync).and_then(|()| fs::remove_file(file))
            });
        }
    }
}

/// Removes what a pull has brought, and returns whether Docker had listed an image for it.
async fn discard(client: &Client, record: &Record) -> Result<bool, Error> {
    let mut was_listed = false;
    for name in record.source.iter().chain([&record.name]) {
        if id_of(client, name).await?.is_some_and(|id| Some(id) != record.previous_id) {
            image::remove(client, name).await?;
            was_listed = true;
        }
    }
    // With the containerd store, a lease keeps the layers of an unfinished pull. Any prune ends those leases, also one
    // that matches no image. A prune that is already running has the same effect.
    let filters = HashMap::from([("label".to_owned(), vec![UNUSED_LABEL.to_owned()])]);
    if let Err(error) = client.prune_images(Some(PruneImagesOptions { filters: Some(filters) })).await {
        tracing::info!(%error, "cannot remove the layers of an unfinished pull");
    }
    Ok(was_listed)
}

async fn id_of(client: &Client, name: &str) -> Result<Option<String>, Error> {
    Ok(image::find(client, name).await?.map(|image| image.id))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let ended = tokio::task::spawn_blocking(work).await.map_err(io::Error::other).flatten();
    ended.map_err(|error| Error::Rejected(format!("cannot write the image to the disk: {error}")))
}
