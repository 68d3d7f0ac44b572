//! Finds the referenced blobs of which no copy exists.

use std::collections::BTreeSet;

use berth_state::state::View;
use berth_types::core::digest::Digest;
use futures::future::try_join_all;

use super::bucket::newest;
use super::limits::BLOBS_PER_CALL;
use super::repair::referenced_blobs;
use super::{BlobInfo, Blobs, Error, blocking};

// === impl Blobs ===

impl Blobs {
    /// Returns the blobs of `view` that neither a controller nor the bucket has. Fails if a controller that may have
    /// one does not respond.
    pub(crate) async fn lost(&self, view: View) -> Result<BTreeSet<Digest>, Error> {
        let Some(disk) = &self.0.disk else { return Ok(BTreeSet::new()) };
        let scanned = disk.clone();
        blocking(move || scanned.scan()).await.map_err(Error::disk)?;
        let mut missing = referenced_blobs(view, disk, false).await;
        if let Some(bucket) = &self.0.bucket {
            let stored = bucket.list().await?.blobs;
            missing.retain(|blob| stored.get(&blob.digest).and_then(|it| newest(it, blob.size)).is_none());
        }
        let (peers, mut lost) = (self.0.peers.group().others, BTreeSet::new());
        for blobs in missing.chunks(BLOBS_PER_CALL) {
            let present = try_join_all(peers.iter().map(|peer| peer.has(blobs))).await?;
            let is_lost = |index: &usize| present.iter().all(|has| has.get(*index) != Some(&true));
            lost.extend((0..blobs.len()).filter(is_lost).map(|index| blobs[index].digest.clone()));
        }
        Ok(lost)
    }

    /// Returns whether no controller's disk has a blob. It needs no I/O for a blob that is here, and does not check a
    /// bucket, which would take a request for each blob.
    pub(crate) async fn is_lost_from_disks(&self, blob: &BlobInfo) -> bool {
        let is_here = self.0.disk.as_ref().is_some_and(|disk| disk.contains(&blob.digest));
        !is_here && !self.has_bucket() && matches!(self.read(blob, 0..1).await, Err(Error::Missing(_)))
    }
}
