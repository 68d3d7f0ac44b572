//! Limits and timeouts of the blob store.

use std::time::Duration;

pub(super) use crate::store::epoch::RESTORE_HOLD;

// Manual section: Blob store.
/// The maximum size of a blob. A larger upload is discarded. Source: ECR's maximum layer size, 52,000 MiB.
pub const MAX_BLOB_BYTES: u64 = 52_000 << 20;

// Manual section: Blob store.
/// The maximum number of uploads in progress on one controller. Further uploads are rejected.
pub(super) const MAX_UPLOADS: usize = 1_024;
// Manual section: Blob store.
/// The maximum number of uploads in progress per owner, such as a repository, on one controller.
///
/// It keeps one owner from locking out the others.
pub(super) const MAX_UPLOADS_PER_OWNER: usize = 256;
// Manual section: Blob store.
/// How long an upload may be unused before it is discarded.
pub(super) const UPLOAD_IDLE: Duration = Duration::from_secs(30 * 60);

// Manual section: Blob store.
/// How long a request body may deliver no bytes before it counts as interrupted. The upload can be resumed.
pub(super) const BODY_STALL: Duration = Duration::from_secs(60);
/// How long a request waits for another request on the same upload. It is longer than `BODY_STALL`, so it outlasts a
/// stalled body.
pub(super) const WRITE_LOCK_TIMEOUT: Duration = Duration::from_secs(90);

/// An upload writes one batch of this size while it receives the next.
pub(super) const BATCH_BYTES: usize = 512 << 10;
/// The maximum number of chunks in a write batch, because even a tiny chunk may keep a whole receive buffer in memory.
pub(super) const BATCH_CHUNKS: usize = 128;
/// An upload is synced to disk each time it grows by this much, so that a sync of the Raft log never queues behind a
/// whole image layer.
pub(super) const SYNC_BYTES: u64 = 16 << 20;

/// Files are read, and peers exchange content, in chunks of this size.
pub(super) const CHUNK_BYTES: usize = 128 << 10;

/// A blob up to this size is verified before it is served, and a larger one while it is served. Image manifests are
/// within this size.
pub(super) const VERIFY_FIRST_BYTES: u64 = 4 << 20;
/// For this long after a verification, reads of an unchanged blob file do not hash it again.
pub(super) const VERIFIED_FOR: Duration = Duration::from_secs(3_600);
/// If several reads of a large blob start within this time, only the first read verifies the blob's digest.
pub(super) const VERIFY_CLAIM_WINDOW: Duration = Duration::from_secs(60);
/// The maximum read rate of the scrub, which verifies all blobs in the background.
pub(super) const SCRUB_BYTES_PER_SECOND: u64 = 32 << 20;

/// The timeout of calls to a peer that transfer no blob content.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for asking a peer whether it is full. The question is repeated, and must not hold up image expiry.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// A read from a peer that delivers no bytes for this long continues from another source.
pub(super) const READ_STALL: Duration = Duration::from_secs(30);
/// A read fails after this many consecutive attempts that delivered no bytes.
pub(super) const READ_ATTEMPTS: u32 = 3;
/// The maximum number of blobs in one `HasBlobs` call to a peer.
pub(super) const BLOBS_PER_CALL: usize = 1_000;
/// The maximum number of blobs that a controller copies concurrently while it catches up.
pub(super) const MAX_CONCURRENT_COPIES: usize = 4;

/// The grace period of unreferenced blobs while the store is full. It covers the time from a commit to the command that
/// names the blob: a linearizable read and a proposal, each with a timeout of 10 s.
pub(super) const FULL_GRACE: Duration = Duration::from_secs(30);
/// The interval between sweeps while the store is full.
pub(super) const FULL_SWEEP_EVERY: Duration = Duration::from_secs(5);
/// How long the store counts as full after it has rejected a write, which gives the operator time to delete something.
pub(super) const FULL_FOR: Duration = Duration::from_secs(3_600);

/// Space is freed early once the room for blobs is below this share of the disk and this size. That is twice the room at
/// which the operator is warned.
pub(super) const PRESSURE_DIVISOR: u64 = 10;
pub(super) const PRESSURE_BYTES: u64 = 10 << 30;

/// How long space is then freed early. An index, its images, their layers and the blobs each go in a pass of their own.
pub(super) const PRESSED_FOR: Duration = Duration::from_secs(180);

/// The part size of uploads to S3. The largest blob stays within S3's 10,000 parts.
pub(super) const PART_BYTES: u64 = 8 << 20;
/// The maximum number of parts in memory across all uploads to S3. Further parts wait.
pub(super) const MAX_BUFFERED_PARTS: usize = 4;
/// The maximum number of parts that one upload to S3 may hold in memory.
pub(super) const PARTS_PER_UPLOAD: usize = 2;
/// The maximum number of concurrent uploads to S3, each on its own thread. Further uploads wait.
pub(super) const BUCKET_UPLOADS: usize = 32;

/// Returns the timeout for copying `bytes` to a peer or to S3: two minutes, plus a second for every 256 KiB.
pub(super) fn transfer_timeout(bytes: u64) -> Duration {
    Duration::from_secs(120 + (bytes.min(MAX_BLOB_BYTES) >> 18))
}
