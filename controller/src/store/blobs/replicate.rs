//! Replicates a blob to a majority of the controllers' disks.
//!
//! The committing controller offers the file of its upload, and the other controllers copy that file. The committing
//! controller installs its own copy last, so a failed commit leaves no blob on its disk.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::{Arc, Weak};

use berth_process::shutdown::OnError;
use berth_types::core::digest::Digest;
use futures::future::try_join;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::disk::{Disk, Speed, Trust};
use super::read::ReadScope;
use super::staged::{StagedFile, WriteGuard};
use super::{BlobInfo, ByteStream, Error, Store, blocking};

/// The blob transfers in progress between this controller and its peers.
#[derive(Default)]
pub(super) struct Transfers {
    /// The uploads being committed, whose files other controllers may read to make their copies.
    offered: Mutex<Vec<(BlobInfo, Arc<File>)>>,
    /// One lock for each blob that is being copied to this disk.
    incoming: Mutex<BTreeMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
}

/// A guard that stops offering an upload's file to other controllers when it is dropped.
struct Offer<'a>(&'a Transfers, Arc<File>);

/// Writes a blob to this controller's disk, without replicating it.
pub(super) async fn store_local(disk: &Arc<Disk>, digest: &Digest, body: ByteStream) -> Result<(), Error> {
    let turn = StagedFile::create(disk, digest.algorithm()).await?.write_lock().await?;
    turn.append(body).await?;
    turn.finish_digest(Some(digest)).await?;
    turn.sync().await?;
    turn.install(digest).await
}

/// Waits until `needed` of the `voters` have stored the blob. Returns an error as soon as that becomes impossible.
pub(super) async fn await_majority(
    results: &mut mpsc::Receiver<Result<(), Error>>,
    voters: usize,
    needed: usize,
) -> Result<(), Error> {
    let (mut stored, mut failures) = (0, Vec::new());
    while stored < needed && voters - failures.len() >= needed {
        match results.recv().await {
            Some(Ok(())) => stored += 1,
            Some(Err(error)) => failures.push(error),
            None => return Err(Error::stopping()),
        }
    }
    if stored >= needed {
        return Ok(());
    }
    let full = failures.iter().filter(|error| matches!(error, Error::Full)).count();
    if full > 0 && voters - full < needed {
        return Err(Error::Full);
    }
    let reason = |error: Error| match error {
        Error::Unavailable(reason) => reason,
        other => other.to_string(),
    };
    let reasons: Vec<_> = failures.into_iter().map(reason).collect();
    Err(Error::Unavailable(format!("no majority of controllers stored the blob: {}", reasons.join("; "))))
}

// === impl Transfers ===

impl Transfers {
    pub(super) fn offered(&self, blob: &BlobInfo) -> Option<Arc<File>> {
        self.offered.lock().iter().find(|(offered, _)| offered == blob).map(|(_, file)| Arc::clone(file))
    }

    fn offer(&self, blob: &BlobInfo, file: &Arc<File>) -> Offer<'_> {
        self.offered.lock().push((blob.clone(), Arc::clone(file)));
        Offer(self, Arc::clone(file))
    }

    fn lock_of(&self, digest: &Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut incoming = self.incoming.lock();
        incoming.retain(|_, lock| lock.strong_count() > 0);
        let lock = incoming.get(digest).and_then(Weak::upgrade).unwrap_or_default();
        incoming.insert(digest.clone(), Arc::downgrade(&lock));
        lock
    }
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.0.offered.lock().retain(|(_, file)| !Arc::ptr_eq(file, &self.1));
    }
}

// === impl Store ===

impl Store {
    /// Replicates an upload as a blob, and returns once the blob is durable on this controller and on a majority of the
    /// voters. Copying to the other controllers continues in the background.
    pub(super) async fn replicate(&self, write_guard: &WriteGuard, blob: &BlobInfo) -> Result<(), Error> {
        let group = self.peers.group();
        let _offer = self.transfers.offer(blob, write_guard.staged().file());
        let (voters, needed) = (group.other_voters(), group.others_needed());
        let (sender, mut results) = mpsc::channel(voters.max(1));
        for peer in group.others {
            let (sender, blob, source) = (sender.clone(), blob.clone(), self.peers.own_id());
            self.spawn("blob copy", OnError::Log, async move {
                let result = peer.replicate(&blob, source).await;
                if peer.is_voter {
                    // The receiver is dropped once a majority has responded, so ignore send errors.
                    let _ = sender.try_send(result);
                }
            });
        }
        drop(sender);
        try_join(write_guard.sync(), await_majority(&mut results, voters, needed)).await?;
        write_guard.install(&blob.digest).await
    }

    /// Ensures that this controller's disk has an intact, durable copy of `blob`, and restarts the grace period that
    /// protects it from deletion. If the blob must be fetched, the controller `source` is tried first.
    pub(super) async fn ensure_local_copy(
        self: &Arc<Self>,
        blob: &BlobInfo,
        source: Option<u64>,
    ) -> Result<(), Error> {
        let (disk, digest) = (self.disk()?, &blob.digest);
        let _only_copy = self.transfers.lock_of(digest).lock_owned().await;
        if let Some(opened) = disk.open_blob(digest).await.map_err(Error::disk)? {
            let is_intact = opened.trust == Trust::Verified
                || disk.verify(digest, &opened, Speed::Full).await.map_err(Error::disk)?;
            let (disk, digest) = (Arc::clone(disk), digest.clone());
            if is_intact && blocking(move || disk.refresh(&digest, &opened)).await.map_err(Error::disk)? {
                return Ok(());
            }
        }
        let (checked, size) = (Arc::clone(disk), blob.size);
        blocking(move || checked.check_space(size)).await.map_err(Error::disk)?;
        let content = self.read(blob, 0..blob.size, ReadScope::Peers { first: source }).await?;
        store_local(disk, digest, content).await.map_err(|error| match error {
            Error::Body(error) => Error::Unavailable(format!("the copy broke off: {error}")),
            other => other,
        })
    }
}
