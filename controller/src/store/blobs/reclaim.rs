//! Frees the space of deleted objects and images quickly while the disk is full.
//!
//! It follows the rules of the periodic sweep, with a short grace period. A push in progress is not affected, because its
//! repository references each layer from the moment that the layer is complete.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use berth_raft::Consensus;
use berth_types::core::digest::Digest;
use futures::future::join_all;
use tracing::{debug, info};

use super::disk::Disk;
use super::limits::{FULL_GRACE, FULL_SWEEP_EVERY};
use super::sweep::SweepInputs;
use super::{Blobs, Store, blocking, epoch_ms};

#[derive(Default)]
pub(super) struct Reclaimer {
    /// The state's epoch, and the blobs that the state referenced when this controller first saw that epoch. If such a
    /// blob is unreferenced now, it was deleted since, and is not retained for an earlier state.
    inherited: Option<(i64, Arc<BTreeMap<Digest, u64>>)>,
    /// The blobs that the previous pass could have deleted.
    due: BTreeSet<Digest>,
}

/// Sweeps the disk frequently while it is full, until the future is dropped.
pub(super) async fn run(store: Arc<Store>, disk: Arc<Disk>, consensus: Consensus) {
    let mut reclaimer = Reclaimer::default();
    loop {
        let now_ms = consensus.expiry_clock().unix_ms();
        if (disk.is_full() || !reclaimer.knows(epoch_ms(&consensus.view())))
            && let Ok(view) = consensus.linearize().await
            && let Some(inputs) = SweepInputs::of(&store, now_ms, view).await
        {
            let disk = Arc::clone(&disk);
            let pass = move || {
                if let Err(error) = reclaimer.pass(&disk, inputs) {
                    // The periodic sweep warns about a lasting error.
                    debug!(%error, "cannot sweep the full blob store");
                }
                Ok(reclaimer)
            };
            reclaimer = blocking(pass).await.unwrap_or_default();
        } else {
            reclaimer.due.clear();
        }
        tokio::time::sleep(FULL_SWEEP_EVERY).await;
    }
}

// === impl Blobs ===

impl Blobs {
    /// Returns the room on this controller's disk, and how many referenced blobs are missing. Blocks.
    pub(crate) fn inspect(&self, prune: bool) -> (Option<berth_proto::peer::v1::BlobRoom>, u64) {
        (self.0.disk.as_ref().and_then(|disk| disk.room(prune).ok()), self.0.metrics.missing.get())
    }

    /// Returns whether any controller is short of space for blobs.
    pub(crate) async fn is_full(&self) -> bool {
        let Some(disk) = &self.0.disk else { return false };
        let peers = self.0.peers.group().others;
        disk.is_full() || join_all(peers.iter().map(|peer| peer.is_full())).await.contains(&true)
    }
}

// === impl Reclaimer ===

impl Reclaimer {
    /// Deletes the blobs that are due for the second time in a row, if the disk is full. Blocks.
    pub(super) fn pass(&mut self, disk: &Disk, inputs: SweepInputs) -> io::Result<()> {
        let inputs = SweepInputs { grace: inputs.grace.min(FULL_GRACE), ..inputs };
        if !self.knows(inputs.epoch_ms) {
            self.inherited = Some((inputs.epoch_ms, Arc::clone(&inputs.referenced)));
        }
        let (before, mut count) = (std::mem::take(&mut self.due), 0);
        if !disk.is_full() {
            return Ok(());
        }
        for digest in disk.digests().into_iter().filter(|digest| !inputs.referenced.contains_key(digest)) {
            let is_inherited = self.inherited.as_ref().is_some_and(|(_, blobs)| blobs.contains_key(&digest));
            let is_removed = disk.remove_if(&digest, |committed| {
                let is_due = inputs.is_expired(committed)
                    || is_inherited && inputs.has_passed(inputs.grace, committed);
                self.due.extend(is_due.then(|| digest.clone()));
                is_due && before.contains(&digest)
            })?;
            count += u64::from(is_removed);
        }
        if count > 0 {
            disk.metrics().swept.inc_by(count);
            info!(blobs = count, "deleted unreferenced blobs early, because space is short");
        }
        Ok(())
    }

    fn knows(&self, epoch_ms: i64) -> bool {
        self.inherited.as_ref().is_some_and(|(known, _)| *known == epoch_ms)
    }
}
