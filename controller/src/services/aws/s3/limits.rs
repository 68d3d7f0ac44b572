//! The limits on S3 transfers. The limits on stored data are in the model.
//!
//! Manual section: S3.

use std::time::Duration;

/// The maximum number of concurrent object and part uploads per controller. Further uploads fail with SlowDown.
pub(super) const MAX_CONCURRENT_UPLOADS: usize = 128;
/// How long an upload may send nothing before it fails.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The minimum upload rate. An upload fails if it takes longer than [`IDLE_TIMEOUT`] plus the time that its size needs
/// at this rate.
pub(super) const MIN_BYTES_PER_SECOND: u64 = 8 << 10;
/// The maximum number of object bytes in a gRPC response. A larger read is rejected.
pub(super) const INLINE_BYTES: usize = 1 << 20;
/// The maximum size of an environment file or a log router's configuration. A larger file stops the task.
pub(crate) const TASK_FILE_BYTES: usize = 256 << 10;
/// The maximum size of an XML request body. A larger body is rejected.
pub(crate) const XML_BYTES: usize = 2 << 20;
/// The maximum total size of XML bodies and incomplete `aws-chunked` chunks that all requests may buffer. Further
/// requests fail with SlowDown.
pub(crate) const BUFFERED_BYTES: usize = 128 << 20;
/// The maximum lifetime of a presigned URL. Source: S3.
pub(crate) const MAX_PRESIGNED_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3_600);
