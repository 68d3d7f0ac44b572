//! The limits of the audit trail.

use std::time::Duration;

use berth_process::token_bucket::Rate;

/// How often queued audit events are stored. A controller that crashes loses the events queued since the last write.
pub(super) const WRITE_PERIOD: Duration = Duration::from_millis(250);
/// How long a lookup or a shutdown waits for the queued events to be stored.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The memory limit for API calls that are queued for the audit trail. Batches that await a retry have a separate limit
/// of the same size. Further audit events are dropped and counted.
pub(super) const QUEUE_BYTES: usize = 32 << 20;
/// The approximate memory use of a queued call, excluding its messages.
pub(super) const CALL_BYTES: usize = 1 << 10;
/// The maximum size of one write to the archive. Further events go into the next write.
pub(super) const BATCH_BYTES: usize = 512 << 10;
/// The maximum number of concurrent writes to the archive.
pub(super) const CONCURRENT_WRITES: usize = 8;

// Manual section: Audit trail.
/// The maximum size of a request or response that is inspected. If a message exceeds it, the audit record marks the
/// message as omitted.
pub(super) const MESSAGE_BYTES: usize = 128 << 10;
// Manual section: Audit trail.
/// The size limit of `requestParameters` and `responseElements`. Above it, only their short top-level values are
/// recorded.
pub(super) const PARAMETERS_BYTES: usize = 16 << 10;
// Manual section: Audit trail.
/// The size limit of `requestParameters` for a failed call.
pub(super) const FAILED_PARAMETERS_BYTES: usize = 1 << 10;
// Manual section: Audit trail.
/// The length to which a user agent, error message, reason or resource is truncated.
pub(super) const TEXT_BYTES: usize = 1 << 10;
// Manual section: Audit trail.
/// The maximum number of resources recorded for one event.
pub(super) const RESOURCES: usize = 100;
// Manual section: Audit trail.
/// The maximum number of resources in the audit record of a failed call.
///
/// It also limits the number of disallowed authorisation checks in a record.
pub(super) const FAILED_RESOURCES: usize = 5;

/// The rate limits for recording failed authentications: per address, and in total. Further failures are only counted.
pub(super) const UNAUTHENTICATED_RATES: (Rate, Rate) =
    (Rate { per_second: 1.0 / 60.0, burst: 20.0 }, Rate { per_second: 1.0 / 30.0, burst: 200.0 });
/// The rate limits for recording rejected calls: per principal, and in total.
pub(super) const PRINCIPAL_RATES: (Rate, Rate) =
    (Rate { per_second: 1.0 / 30.0, burst: 500.0 }, Rate { per_second: 0.1, burst: 2_000.0 });
/// The maximum number of sources (addresses or principals) with an individual rate limit. Only the total limit applies
/// to further sources.
pub(super) const SOURCES: usize = 10_000;
/// How often a summary event with the count of unrecorded events is written, and how many sources it names.
pub(super) const SUMMARY_PERIOD: Duration = Duration::from_secs(60);
pub(super) const SUMMARY_SOURCES: usize = 10;

// Manual section: Audit trail.
/// The maximum number of distinct allowed (action, resource) pairs that a controller records per day: per principal,
/// and in total. Beyond that, listings are marked as truncated.
pub(super) const ALLOWED_PAIRS: (usize, usize) = (1_000, 20_000);
// Manual section: Audit trail.
/// The maximum number of distinct disallowed (action, resource) pairs that a controller records per hour: per
/// principal, and in total.
pub(super) const NOT_ALLOWED_PAIRS: (usize, usize) = (100, 1_000);
