//! The limits of buckets and objects. A request that exceeds one is rejected.

use std::time::Duration;

/// Source: S3's original quota.
pub const BUCKETS: usize = 100;
/// Of an object, however it is uploaded. Source: S3's limit for one PutObject or CopyObject.
pub const OBJECT_BYTES: u64 = 5 << 30;
/// What the names and metadata of all objects and uploads may take in the state: about 50,000 typical objects.
pub const INDEX_BYTES: usize = 32 << 20;
/// What an object or an upload counts besides its key, its attributes and its parts.
pub const ENTRY_BYTES: usize = 300;
/// What each part counts.
pub const PART_ENTRY_BYTES: usize = 200;
/// Source: S3.
pub const KEY_BYTES: usize = 1_024;
/// Of user metadata, and again of stored headers such as Content-Type. Source: S3.
pub const METADATA_BYTES: usize = 2 << 10;
/// Source: S3.
pub const OBJECT_TAGS: usize = 10;
/// Source: S3.
pub const POLICY_BYTES: usize = 20 << 10;
/// Of one bucket.
pub const LIFECYCLE_RULES: usize = 50;
/// Of a lifecycle rule. Source: S3.
pub const RULE_ID_BYTES: usize = 255;
/// Of one page, and of one DeleteObjects. Source: S3.
pub const KEYS_PER_CALL: usize = 1_000;
/// Objects that one command expires.
pub const EXPIRED_AT_ONCE: usize = 200;
/// Multipart uploads in progress in one bucket.
pub const UPLOADS: usize = 1_000;
/// The highest part number. Source: S3.
pub const PART_NUMBER: u32 = 10_000;
/// Of every part but the last. Source: S3.
pub const SMALLEST_PART_BYTES: u64 = 5 << 20;
/// After this time an upload is removed, unless a lifecycle rule gives it another.
pub const UPLOAD_LIFE: Duration = Duration::from_secs(24 * 3_600);
