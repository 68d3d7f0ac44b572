//! Background repair of the blob store: copies blobs that this disk lacks, moves blobs from the disk to a bucket that
//! was configured later, and verifies the blobs on the disk.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_process::backoff::Backoff;
use berth_raft::Consensus;
use berth_state::blob::view::referenced;
use berth_state::state::View;
use berth_types::core::digest::Digest;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use super::bucket::Bucket;
use super::disk::{Disk, Speed};
use super::limits::{BLOBS_PER_CALL, MAX_CONCURRENT_COPIES};
use super::metrics::signed;
use super::{BlobInfo, Error, Store, blocking};

/// The minimum time between two comparisons of the referenced blobs with the disk. Committing an upload does not wait
/// for a comparison.
const PAUSE: Duration = Duration::from_secs(1);
/// After comparing the referenced blobs with those on disk, pause for this multiple of the time that the comparison
/// took. This matters only with many blobs.
const PAUSE_FACTOR: u32 = 100;
/// How often a starting controller checks whether it has the current state.
const STATE_POLL: Duration = Duration::from_millis(250);
/// The maximum delay before a failed blob copy is retried.
const RETRY_CAP: Duration = Duration::from_secs(30);
/// How often the scrub task checks whether it is time to verify all blobs on the disk again.
const SCRUB_POLL: Duration = Duration::from_secs(600);

/// The problems that were last logged, so that a lasting problem is logged only once.
#[derive(Default)]
struct LoggedProblems {
    lost: usize,
    is_full: bool,
    cannot_move: bool,
}

/// Copies missing blobs to the disk, or moves blobs to the bucket, whenever the state or the disk changes. Runs until
/// the future is dropped.
pub(super) async fn fill(store: Arc<Store>, disk: Arc<Disk>, consensus: Consensus) {
    let scanned = Arc::clone(&disk);
    if let Err(error) = blocking(move || scanned.scan()).await {
        warn!(%error, "cannot list the blobs on the disk");
    }
    // A new or restarted controller has an empty or old state, compared with which it would seem to lack nothing.
    while !consensus.linearize().await.is_ok_and(|view| !view.cluster_id().is_empty()) {
        sleep(STATE_POLL).await;
    }
    let (mut views, mut reported, mut moved) =
        (consensus.feed().views(), LoggedProblems::default(), BTreeSet::new());
    let mut backoff = Backoff::new(PAUSE, RETRY_CAP, store.entropy.clone());
    loop {
        let (began, view) = (Instant::now(), views.latest());
        // If an S3 bucket is configured, upload the blobs that are on the disk. Otherwise, fetch the blobs that the
        // disk lacks.
        let on_disk = store.bucket.is_some();
        let mut work = referenced_blobs(view, &disk, on_disk).await;
        let pause = PAUSE.max(began.elapsed() * PAUSE_FACTOR).min(RETRY_CAP);
        let is_done = if let Some(bucket) = &store.bucket {
            moved.retain(|digest| disk.contains(digest));
            work.retain(|blob| !moved.contains(&blob.digest));
            store.move_to_bucket(&disk, bucket, work, &mut moved, &mut reported).await
        } else if work.is_empty() {
            store.metrics.missing.set(0);
            reported = LoggedProblems::default();
            true
        } else {
            store.metrics.missing.set(signed(work.len()));
            // Read the state linearizably: a controller that is replaying the Raft log would otherwise see references
            // to blobs that were deleted long ago.
            match consensus.linearize().await {
                Ok(view) => store.catch_up(referenced_blobs(view, &disk, false).await, &mut reported).await,
                Err(_) => false,
            }
        };
        if !is_done {
            let _ = timeout(backoff.next_delay(), disk.lost.notified()).await;
            continue;
        }
        store.is_copying.store(false, Ordering::Relaxed);
        backoff.reset();
        sleep(pause).await;
        tokio::select! {
            // Cancel-safe: `changed` marks a view as seen only when it completes.
            changed = views.changed() => if changed.is_err() { return },
            // Cancel-safe: the next iteration checks the disk even if this notification is lost.
            () = disk.lost.notified() => {}
        }
    }
}

/// Verifies every blob on the disk once per scrub interval, until the future is dropped.
pub(super) async fn scrub(store: Arc<Store>, disk: Arc<Disk>) {
    let every = store.settings.scrub_every;
    // Also track the last scrub time in memory, in case it cannot be written to the disk.
    let mut scrubbed_ms = None;
    loop {
        sleep(every.min(SCRUB_POLL)).await;
        if disk.is_empty() {
            continue;
        }
        let (now_ms, read) = (store.clock.unix_ms(), Arc::clone(&disk));
        let last_ms = blocking(move || Ok(read.scrubbed_ms())).await.ok().flatten().max(scrubbed_ms);
        if last_ms.is_some_and(|last_ms| (0..signed(every.as_millis())).contains(&(now_ms - last_ms))) {
            continue;
        }
        if let Err(error) = scrub_once(&disk, Instant::now().checked_sub(every / 2)).await {
            warn!(%error, "cannot verify all blobs on the disk");
        }
        scrubbed_ms = Some(now_ms);
        let written = Arc::clone(&disk);
        let _ = blocking(move || written.set_scrubbed(now_ms)).await;
    }
}

/// Verifies the blobs on the disk, except those that a commit or a read has verified since `since`.
pub(super) async fn scrub_once(disk: &Arc<Disk>, since: Option<Instant>) -> std::io::Result<()> {
    let (scanned, mut result) = (Arc::clone(disk), Ok(()));
    for digest in blocking(move || scanned.scan()).await?.into_keys() {
        if since.is_some_and(|since| disk.is_verified_since(&digest, since)) {
            continue;
        }
        let verified = match disk.open_blob(&digest).await {
            Ok(Some(opened)) => disk.verify(&digest, &opened, Speed::Background).await.map(drop),
            other => other.map(drop),
        };
        result = result.and(verified);
    }
    result
}

/// If `on_disk` is set, returns the referenced blobs that are on the disk. Otherwise returns those that are missing
/// from it. Empty blobs are never read, so they do not count as missing.
pub(super) async fn referenced_blobs(view: View, disk: &Arc<Disk>, on_disk: bool) -> Vec<BlobInfo> {
    if on_disk && disk.is_empty() {
        return Vec::new();
    }
    let disk = Arc::clone(disk);
    let compare = move || {
        let blobs = referenced(&view).into_iter().map(|(digest, size)| BlobInfo { digest, size });
        Ok(blobs
            .filter(|blob| {
                if on_disk {
                    disk.contains(&blob.digest)
                } else {
                    blob.size > 0 && !disk.contains(&blob.digest)
                }
            })
            .collect())
    };
    blocking(compare).await.unwrap_or_default()
}

// === impl Store ===

impl Store {
    pub(super) async fn count_only_on(&self, controller_id: u64, view: View) -> usize {
        let Some(disk) = self.disk.as_ref().filter(|_| self.bucket.is_none()) else { return 0 };
        let is_own = controller_id == self.peers.own_id();
        let (candidates, peers) = (referenced_blobs(view, disk, is_own).await, self.peers.group().others);
        let (mut count, mut peers) = (0, Vec::from_iter(&peers));
        for blobs in candidates.chunks(BLOBS_PER_CALL) {
            let responses = join_all(peers.iter().map(|peer| peer.has(blobs))).await;
            let responded = peers.into_iter().zip(responses);
            let present: Vec<_> = responded.filter_map(|(peer, has)| Some((peer, has.ok()?))).collect();
            let is_only_there = |index: &usize| {
                let holders = present.iter().filter(|(_, has)| has.get(*index) == Some(&true));
                holders.map(|(peer, _)| peer.id).eq((!is_own).then_some(controller_id))
            };
            count += (0..blobs.len()).filter(is_only_there).count();
            peers = present.into_iter().map(|(peer, _)| peer).collect();
        }
        count
    }

    /// Copies the `missing` blobs from the controllers that have them. Returns whether this controller now has all of
    /// them.
    async fn catch_up(
        self: &Arc<Self>,
        missing: Vec<BlobInfo>,
        logged_problems: &mut LoggedProblems,
    ) -> bool {
        let (peers, mut left) = (self.peers.group().others, missing.len());
        let (mut lost, mut is_full) = (Vec::new(), false);
        for blobs in missing.chunks(BLOBS_PER_CALL) {
            let responses = join_all(peers.iter().map(|peer| peer.has(blobs))).await;
            let present: Vec<_> = responses.iter().flatten().collect();
            let mut available = Vec::new();
            for (index, blob) in blobs.iter().enumerate() {
                if present.iter().any(|present| present.get(index) == Some(&true)) {
                    available.push(blob.clone());
                } else if present.len() == peers.len() {
                    lost.push(&blob.digest);
                }
            }
            self.is_copying.fetch_or(!available.is_empty(), Ordering::Relaxed);
            let store = Arc::clone(self);
            let copy = move |blob: BlobInfo| {
                let store = Arc::clone(&store);
                Box::pin(async move { store.ensure_local_copy(&blob, None).await })
            };
            let mut copies = stream::iter(available).map(copy).buffer_unordered(MAX_CONCURRENT_COPIES);
            while let Some(copied) = copies.next().await {
                match copied {
                    Ok(()) => left -= 1,
                    Err(Error::Full) => is_full = true,
                    Err(error) => debug!(%error, "cannot copy a blob"),
                }
                self.metrics.missing.set(signed(left));
            }
        }
        if let Some(example) = lost.first().filter(|_| lost.len() > logged_problems.lost) {
            warn!(blobs = lost.len(), %example, "no controller has some blobs; `berth controller lost-content` names them");
        }
        if is_full && !logged_problems.is_full {
            warn!(blobs = left, "the blob store is full; this controller cannot copy all blobs");
        }
        (logged_problems.lost, logged_problems.is_full) = (logged_problems.lost.max(lost.len()), is_full);
        self.metrics.missing.set(signed(left));
        self.is_copying.store(left > lost.len(), Ordering::Relaxed);
        left == 0
    }

    /// Uploads the given blobs from the disk to the bucket, skipping those that are already there. Returns whether the
    /// bucket now has all of them.
    async fn move_to_bucket(
        &self,
        disk: &Arc<Disk>,
        bucket: &Bucket,
        mut blobs: Vec<BlobInfo>,
        moved: &mut BTreeSet<Digest>,
        logged_problems: &mut LoggedProblems,
    ) -> bool {
        // Start at a random blob, so that the controllers share the work of uploading to the bucket.
        let start = self.entropy.below(blobs.len() as u64);
        blobs.rotate_left(usize::try_from(start).unwrap_or(0));
        let mut uploaded = 0_u64;
        for blob in blobs {
            match Box::pin(self.move_one(disk, bucket, &blob)).await {
                Ok(was_uploaded) => uploaded += u64::from(was_uploaded),
                Err(error) => {
                    if !std::mem::replace(&mut logged_problems.cannot_move, true) {
                        warn!(digest = %blob.digest, %error, "cannot move a blob to the bucket; retrying");
                    }
                    return false;
                }
            }
            moved.insert(blob.digest);
        }
        if uploaded > 0 {
            info!(blobs = uploaded, "moved blobs from the disk to the bucket");
        }
        logged_problems.cannot_move = false;
        true
    }

    async fn move_one(&self, disk: &Arc<Disk>, bucket: &Bucket, blob: &BlobInfo) -> Result<bool, Error> {
        if bucket.has(blob).await? {
            return Ok(false);
        }
        let Some(opened) = disk.open_blob(&blob.digest).await.map_err(Error::disk)? else { return Ok(false) };
        let Err(error) = self.upload(bucket, blob, Arc::clone(&opened.file)).await else { return Ok(true) };
        // Skip a damaged file, so that it does not block the other blobs. Another controller will upload its own copy.
        let is_intact = disk.verify(&blob.digest, &opened, Speed::Background).await.map_err(Error::disk)?;
        if is_intact { Err(error) } else { Ok(false) }
    }
}
