//! Garbage collection: periodic sweeps delete the blobs that the replicated state does not reference.
//!
//! A blob is deleted if two consecutive sweeps found it unreferenced in a linearizable read of the state, and it was
//! last committed to storage more than a grace period ago. A sweep reads the time before it reads the state. So if a
//! blob appears old enough, the command that references it had the whole grace period to be applied. A blob that is
//! committed again later is safe too: on disk, the sweep sees the new commit under the disk's lock, and in the S3
//! bucket the new copy has a different key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use berth_process::reconcile::progress;
use berth_raft::Consensus;
use berth_state::blob::view::referenced;
use berth_state::state::View;
use berth_types::core::digest::Digest;
use object_store::path::Path;
use tracing::{info, warn};

use super::bucket::{Bucket, Listing, Object, newest};
use super::disk::Disk;
use super::limits::RESTORE_HOLD;
use super::metrics::signed;
use super::{BlobInfo, Blobs, Error, Store, blocking, epoch_ms};

/// The inputs from which one garbage collection pass decides which blobs to delete.
#[derive(Clone, Debug)]
pub(super) struct SweepInputs {
    /// The current time. It must be read before the cluster state from which `referenced` is computed.
    pub(super) now_ms: i64,
    pub(super) grace: Duration,
    pub(super) epoch_ms: i64,
    pub(super) referenced: Arc<BTreeMap<Digest, u64>>,
}

/// The blobs and files that the previous garbage collection found to be candidates for deletion.
#[derive(Debug, Default)]
pub(super) struct Sweeper {
    unreferenced: BTreeSet<Digest>,
    /// The blobs on the local disk that are also in the S3 bucket.
    moved: BTreeSet<Digest>,
    surplus: BTreeSet<Path>,
}

/// Deletes unreferenced blobs from the S3 bucket during one leader term. Dropping it resets the metrics that only the
/// leader reports.
pub(crate) struct BucketSweeper {
    store: Arc<Store>,
    sweeper: Sweeper,
}

/// Periodically deletes unneeded blobs from this controller's disk, until the future is dropped.
pub(super) async fn run(store: Arc<Store>, disk: Arc<Disk>, consensus: Consensus) {
    let (mut sweeper, mut is_failing) = (Sweeper::default(), false);
    loop {
        tokio::time::sleep(store.settings.sweep_every).await;
        if disk.is_empty() {
            continue;
        }
        let now_ms = consensus.expiry_clock().unix_ms();
        let Ok(view) = consensus.linearize().await else { continue };
        let Some(basis) = SweepInputs::of(&store, now_ms, view).await else { continue };
        let swept = sweeper.sweep_disk(&store, &disk, &basis).await;
        if let Some(error) = swept.as_ref().err().filter(|_| !is_failing) {
            warn!(%error, "cannot sweep unreferenced blobs");
        }
        is_failing = swept.is_err();
    }
}

// === impl BucketSweeper ===

impl Blobs {
    /// Returns the garbage collector for the S3 bucket, and the interval between its passes. Returns `None` if blobs
    /// are stored on the disks.
    pub(crate) fn bucket_sweeper(&self) -> Option<(BucketSweeper, Duration)> {
        self.0.bucket.as_ref()?;
        let sweeper = BucketSweeper { store: Arc::clone(&self.0), sweeper: Sweeper::default() };
        Some((sweeper, self.0.settings.sweep_every))
    }
}

impl BucketSweeper {
    /// Makes one pass over the S3 bucket, deleting unreferenced blobs. `now_ms` must come from the clock that ignores
    /// long forward jumps, and must be read before the linearizable read that produced `view`.
    pub(crate) async fn sweep(&mut self, now_ms: i64, view: View) -> Result<(), Error> {
        match (&self.store.bucket, SweepInputs::of(&self.store, now_ms, view).await) {
            (Some(bucket), Some(basis)) => self.sweeper.sweep_bucket(&self.store, bucket, &basis).await,
            _ => Ok(()),
        }
    }
}

impl Drop for BucketSweeper {
    fn drop(&mut self) {
        self.store.metrics.bucket_bytes.set(0);
        self.store.metrics.missing.set(0);
    }
}

// === impl SweepInputs ===

impl SweepInputs {
    /// Returns `None` before the installation is bootstrapped, when every blob would look unreferenced.
    pub(super) async fn of(store: &Store, now_ms: i64, view: View) -> Option<Self> {
        if view.cluster_id().is_empty() {
            return None;
        }
        let epoch_ms = epoch_ms(&view);
        let referenced = blocking(move || Ok(Arc::new(referenced(&view)))).await.ok()?;
        Some(Self { now_ms, grace: store.settings.grace, epoch_ms, referenced })
    }

    /// Returns whether an unreferenced blob that was last committed at `committed_ms` may be deleted.
    pub(super) fn is_expired(&self, committed_ms: i64) -> bool {
        let is_held = committed_ms < self.epoch_ms && !self.has_passed(RESTORE_HOLD, self.epoch_ms);
        self.has_passed(self.grace, committed_ms) && !is_held
    }

    /// Returns the bucket objects that may be deleted: unreferenced blobs, and older copies of referenced blobs.
    pub(super) fn surplus(&self, listing: &Listing) -> BTreeSet<Path> {
        // An object marked with a different bootstrap or restore time belongs to another installation. Leave it alone
        // until that installation has been inactive for `RESTORE_HOLD`.
        let is_ours = |copy: &&Object| {
            let seen = listing.epochs.get(&copy.epoch_ms).copied().unwrap_or(0);
            copy.epoch_ms == self.epoch_ms
                || self.has_passed(RESTORE_HOLD, seen.max(copy.written_ms).max(self.epoch_ms))
        };
        let mut surplus = BTreeSet::new();
        for (digest, copies) in &listing.blobs {
            let ours = || copies.iter().filter(is_ours);
            let retained = match self.referenced.get(digest).map(|size| newest(ours(), *size)) {
                Some(None) => continue,
                retained => retained.flatten(),
            };
            let expired =
                ours().filter(|copy| Some(*copy) != retained && self.has_passed(self.grace, copy.written_ms));
            surplus.extend(expired.map(|copy| copy.key.clone()));
        }
        surplus
    }

    pub(super) fn has_passed(&self, time: Duration, since_ms: i64) -> bool {
        self.now_ms.saturating_sub(since_ms) > signed(time.as_millis())
    }
}

// === impl Sweeper ===

impl Sweeper {
    pub(super) async fn sweep_disk(
        &mut self,
        store: &Store,
        disk: &Arc<Disk>,
        sweep_inputs: &SweepInputs,
    ) -> Result<(), Error> {
        let (unreferenced, moved) = (std::mem::take(&mut self.unreferenced), std::mem::take(&mut self.moved));
        let scanned = Arc::clone(disk);
        let (mut count, mut bytes) = (0, 0);
        for (digest, size) in blocking(move || scanned.scan()).await.map_err(Error::disk)? {
            let (disk, sweep_inputs) = (Arc::clone(disk), sweep_inputs.clone());
            if !sweep_inputs.referenced.contains_key(&digest) {
                self.unreferenced.insert(digest.clone());
                if unreferenced.contains(&digest) {
                    let remove =
                        move || disk.remove_if(&digest, |committed| sweep_inputs.is_expired(committed));
                    if blocking(remove).await.map_err(Error::disk)? {
                        (count, bytes) = (count + 1, bytes + size);
                    }
                }
            } else if let Some(bucket) = &store.bucket
                && bucket
                    .has(&BlobInfo { digest: digest.clone(), size: sweep_inputs.referenced[&digest] })
                    .await?
            {
                // Delete the local file only in the next garbage collection pass, because a concurrent pass over the
                // bucket, based on an older cluster state, may be about to delete the bucket's copy.
                self.moved.insert(digest.clone());
                if moved.contains(&digest) {
                    blocking(move || disk.remove_if(&digest, |_| true)).await.map_err(Error::disk)?;
                }
            }
        }
        let (disk, inputs) = (Arc::clone(disk), sweep_inputs.clone());
        let is_due =
            move |digest: &Digest, at| !inputs.referenced.contains_key(digest) && inputs.is_expired(at);
        blocking(move || disk.remove_damaged(is_due)).await.map_err(Error::disk)?;
        if count > 0 {
            store.metrics.swept.inc_by(count);
            info!(blobs = count, bytes, "deleted unreferenced blobs");
        }
        Ok(())
    }

    pub(super) async fn sweep_bucket(
        &mut self,
        store: &Store,
        bucket: &Bucket,
        sweep_inputs: &SweepInputs,
    ) -> Result<(), Error> {
        let before = std::mem::take(&mut self.surplus);
        let listing = bucket.list().await?;
        let is_missing = |(digest, size): &(&Digest, &u64)| {
            **size > 0 && listing.blobs.get(*digest).and_then(|copies| newest(copies, **size)).is_none()
        };
        store.metrics.missing.set(signed(sweep_inputs.referenced.iter().filter(is_missing).count()));
        store
            .metrics
            .bucket_bytes
            .set(signed(listing.blobs.values().flatten().map(|copy| copy.size).sum::<u64>()));
        if listing.blobs.is_empty() {
            return Ok(());
        }
        bucket.mark_epoch(sweep_inputs.epoch_ms).await?;
        let surplus = sweep_inputs.surplus(&listing);
        let due: Vec<&Path> = surplus.intersection(&before).collect();
        for key in &due {
            bucket.delete(key).await?;
            store.metrics.swept.inc();
            progress();
        }
        if !due.is_empty() {
            info!(blobs = due.len(), "deleted unreferenced blobs from the bucket");
        }
        self.surplus = surplus;
        Ok(())
    }
}
