//! The limits of the audit trail.

use std::time::Duration;

use berth_process::bucket::Rate;

/// How often queued events are stored. A controller that crashes loses the events of this period.
pub(super) const WRITE_PERIOD: Duration = Duration::from_millis(250);
/// How long a lookup or a shutdown waits for the queued events to be stored.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Memory for queued calls, and again for batches that wait for a retry. Further events are dropped and counted.
pub(super) const QUEUE_BYTES: usize = 32 << 20;
/// What a queued call takes besides its messages, roughly.
pub(super) const CALL_BYTES: usize = 1 << 10;
/// One write to the archive. More events go into the next.
pub(super) const BATCH_BYTES: usize = 512 << 10;
/// Concurrent writes to the archive.
pub(super) const WRITES: usize = 8;

/// A larger request or response is not inspected, and the record says that it was omitted.
pub(super) const MESSAGE_BYTES: usize = 128 << 10;
/// Of larger `requestParameters` or `responseElements`, only the short top-level values are recorded.
pub(super) const PARAMETERS_BYTES: usize = 16 << 10;
/// The same for a call that failed.
pub(super) const FAILED_PARAMETERS_BYTES: usize = 1 << 10;
/// A longer user agent, error message, reason or resource is truncated.
pub(super) const TEXT_BYTES: usize = 1 << 10;
/// Resources of one event. More are left out.
pub(super) const RESOURCES: usize = 100;
/// The same for a call that failed, and for checks that were not allowed.
pub(super) const FAILED_RESOURCES: usize = 5;

/// Failed authentications that are recorded, for each address and in total. More are only counted.
pub(super) const STRANGER_RATES: (Rate, Rate) =
    (Rate { a_second: 1.0 / 60.0, burst: 20.0 }, Rate { a_second: 1.0 / 30.0, burst: 200.0 });
/// The same for rejected calls, for each principal and in total.
pub(super) const PRINCIPAL_RATES: (Rate, Rate) =
    (Rate { a_second: 1.0 / 30.0, burst: 500.0 }, Rate { a_second: 0.1, burst: 2_000.0 });
/// Sources that have a rate limit of their own. Others have only the total one.
pub(super) const SOURCES: usize = 10_000;
/// How often the count of unrecorded events is recorded, and how many sources it names.
pub(super) const SUMMARY_PERIOD: Duration = Duration::from_secs(60);
pub(super) const SUMMARY_SOURCES: usize = 10;

/// Distinct allowed (action, resource) pairs in a day, for each principal and in total. Beyond it, listings say that they
/// are truncated.
pub(super) const ALLOWED_PAIRS: (usize, usize) = (1_000, 20_000);
/// The same in an hour, for what policies did not allow.
pub(super) const NOT_ALLOWED_PAIRS: (usize, usize) = (100, 1_000);
