//! The limits of transferring objects. Those of what is stored are in the model.

use std::time::Duration;

/// Objects and parts that one controller receives at a time. Further ones get SlowDown.
pub(super) const UPLOADS_AT_ONCE: usize = 128;
/// An upload that sends nothing for this long fails.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// An upload fails if it takes longer than [`IDLE_TIMEOUT`] and its size at this rate.
pub(super) const SLOWEST_BYTES_PER_SECOND: u64 = 8 << 10;
/// What a gRPC response holds of an object. A larger read is rejected.
pub(super) const INLINE_BYTES: usize = 1 << 20;
/// Of an environment file or a log router's configuration. A larger one stops the task.
pub(crate) const TASK_FILE_BYTES: usize = 256 << 10;
/// Of an XML request. A larger one is rejected.
pub(crate) const XML_BYTES: usize = 2 << 20;
/// What all requests may hold of XML, and of aws-chunked chunks that are not complete yet. Further ones get SlowDown.
pub(crate) const BUFFERED_BYTES: usize = 128 << 20;
/// Of a presigned URL. Source: S3.
pub(crate) const PRESIGNED_LIFE: Duration = Duration::from_secs(7 * 24 * 3_600);
