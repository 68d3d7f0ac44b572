//! The limits of buckets and objects. A request that exceeds a limit is rejected.
//!
//! Manual section: S3.

use std::time::Duration;

/// The maximum number of buckets. Source: S3's original quota.
pub const BUCKETS: usize = 100;
/// The maximum size of an object, however it is uploaded. Source: S3's limit for one `PutObject` or `CopyObject`.
pub const OBJECT_BYTES: u64 = 5 << 30;
/// The maximum total size of the keys and metadata of all objects and uploads in the state. That is about 50,000
/// typical objects.
pub const INDEX_BYTES: usize = 32 << 20;
// Not in the manual.
/// The fixed overhead that each object or upload counts against [`INDEX_BYTES`], besides its key, attributes and parts.
pub const ENTRY_BYTES: usize = 300;
// Not in the manual.
/// The number of bytes that each part of an object or upload counts towards the metadata size limit, [`INDEX_BYTES`].
pub const PART_ENTRY_BYTES: usize = 200;
/// The maximum length of an object key. Source: S3.
pub const KEY_BYTES: usize = 1_024;
/// The maximum size of an object's user metadata, and separately of its stored headers such as `Content-Type`. Source:
/// S3.
pub const METADATA_BYTES: usize = 2 << 10;
/// The maximum number of tags on an object. Source: S3.
pub const OBJECT_TAGS: usize = 10;
/// The maximum size of a bucket policy. Source: S3.
pub const POLICY_BYTES: usize = 20 << 10;
/// The maximum number of lifecycle rules per bucket.
pub const LIFECYCLE_RULES: usize = 50;
/// The maximum length of a lifecycle rule's id. Source: S3.
pub const RULE_ID_BYTES: usize = 255;
/// The maximum number of keys in one page of a listing, and in one `DeleteObjects` request. Source: S3.
pub const KEYS_PER_CALL: usize = 1_000;
// Not in the manual.
/// The maximum number of expired objects that one command deletes.
pub const EXPIRATIONS_PER_COMMAND: usize = 200;
/// The maximum number of multipart uploads in progress per bucket.
pub const UPLOADS: usize = 1_000;
/// The highest part number. Source: S3.
pub const PART_NUMBER: u32 = 10_000;
/// The minimum size of every part of an upload except the last. Source: S3.
pub const MIN_PART_BYTES: u64 = 5 << 20;
/// How long an unfinished multipart upload is retained, unless a lifecycle rule sets a different period.
pub const UPLOAD_RETENTION: Duration = Duration::from_secs(24 * 3_600);
