//! Limits and timeouts of the blob store.

use std::time::Duration;

/// The largest blob. A longer upload is discarded. Source: ECR's maximum layer size, 52,000 MiB.
pub const MAX_BLOB_BYTES: u64 = 52_000 << 20;

/// Uploads that one controller stages at a time. More are rejected.
pub(super) const UPLOADS: usize = 1_024;
/// The same for one owner, so that it cannot lock out the others.
pub(super) const UPLOADS_PER_OWNER: usize = 256;
/// An upload that is not used for this long is discarded.
pub(super) const UPLOAD_IDLE: Duration = Duration::from_secs(30 * 60);

/// A body that delivers nothing for this long counts as broken.
pub(super) const BODY_STALL: Duration = Duration::from_secs(60);
/// How long a request waits for another one on the same upload. It outlasts a stalled body.
pub(super) const TURN_TIMEOUT: Duration = Duration::from_secs(90);

/// An upload writes one batch of this size while it receives the next.
pub(super) const BATCH_BYTES: usize = 512 << 10;
/// A batch of tiny chunks ends earlier, because each may hold on to a whole receive buffer.
pub(super) const BATCH_CHUNKS: usize = 128;
/// An upload is synced after every so many bytes, so that a sync of the Raft log never queues behind a whole layer.
pub(super) const SYNC_BYTES: u64 = 16 << 20;

/// Files are read, and peers exchange content, in chunks of this size.
pub(super) const CHUNK_BYTES: usize = 128 << 10;

/// A blob up to this size is verified before it is served, a larger one while it is served. Manifests are within it.
pub(super) const VERIFY_FIRST_BYTES: u64 = 4 << 20;
/// An unchanged file is not hashed again for reads within this time of its last verification.
pub(super) const VERIFIED_FOR: Duration = Duration::from_secs(3_600);
/// Of the reads that start within this time, only the first hashes a large blob.
pub(super) const VERIFY_TURN: Duration = Duration::from_secs(60);
/// The scrub reads at most so much per second.
pub(super) const SCRUB_BYTES_PER_SECOND: u64 = 32 << 20;

/// How long a peer may take for a call that moves no content.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// A read from a peer that delivers nothing for this long continues elsewhere.
pub(super) const READ_STALL: Duration = Duration::from_secs(30);
/// A read fails after so many attempts in a row that delivered nothing.
pub(super) const READ_ATTEMPTS: u32 = 3;
/// Blobs that one call asks a peer about.
pub(super) const BLOBS_PER_CALL: usize = 1_000;
/// Blobs that a controller copies at a time while it catches up.
pub(super) const COPIES: usize = 4;

/// How long blobs from before a restore are retained, in case the wrong backup was restored.
pub(super) const RESTORE_HOLD: Duration = Duration::from_secs(7 * 24 * 3_600);

/// The part size of uploads to S3. The largest blob stays within S3's 10,000 parts.
pub(super) const PART_BYTES: u64 = 8 << 20;
/// Parts in memory at a time, of all uploads to S3. More wait.
pub(super) const PARTS: usize = 4;
/// Of these, one upload may have so many.
pub(super) const PARTS_PER_UPLOAD: usize = 2;
/// Uploads to S3 that run at a time, each on a thread. More wait.
pub(super) const BUCKET_UPLOADS: usize = 32;

/// How long it may take to copy `bytes` to a peer or to S3: two minutes, and a second for every 256 KiB.
pub(super) fn transfer_timeout(bytes: u64) -> Duration {
    Duration::from_secs(120 + (bytes.min(MAX_BLOB_BYTES) >> 18))
}
