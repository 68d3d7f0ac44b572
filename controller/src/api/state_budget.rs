//! The byte budget of the replicated state.
//!
//! Every controller holds the whole state in memory, so requests that add to it are rejected once it is too large.
//! Reads, deletes, updates, planners and agents are not affected. The budget is checked before a command enters the
//! Raft log, so controllers may have different budgets.
//!
//! Measuring the size reads the whole state, so it is done on demand, on a blocking thread. The estimated size of the
//! requests admitted since the last measurement is added to it. A request waits for a measurement only if that sum is
//! over the budget.

use std::sync::Arc;
use std::time::Duration;

use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::Revision;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::Consensus;

/// The name prefixes of API operations that add data to the replicated state.
const GROWTH_PREFIXES: &[&str] = &[
    "Add",
    "Allocate",
    "Associate",
    "Attach",
    "Authorize",
    "BatchPut",
    "CompleteMultipartUpload",
    "CopyObject",
    "Create",
    "Import",
    "Label",
    "Put",
    "Register",
    "RequestCertificate",
    "Subscribe",
    "Tag",
    "UpdateSecret",
    "UploadPart",
];

/// Operations that match a prefix in `GROWTH_PREFIXES`, but are allowed even when the replicated state is over its size budget.
const ALWAYS_ADMITTED: &[&str] = &[
    // These operations store their data outside the replicated state, or in a bounded queue.
    "CreateLogStream",
    "PutEvents",
    "PutLogEvents",
    "PutMetricData",
    // Allowed even when the state is over its size limit: running services must be able to add hosts and targets, and
    // an operator must be able to create an access key.
    "CreateAccessKey",
    "CreateJoinToken",
    "RegisterContainerInstance",
    "RegisterInstance",
    "RegisterInstancesWithLoadBalancer",
    "RegisterTargets",
    // These operations delete data, or are needed before a delete.
    "PutBucketLifecycle",
    "PutClusterCapacityProviders",
    "PutLifecyclePolicy",
    "PutLogGroupDeletionProtection",
    "PutRetentionPolicy",
    "UpdateSecretVersionStage",
];

/// An estimate of how much larger a stored record is than its request, because of ids, times and field names. Encrypted
/// bytes also take up to two bytes each.
const RECORD_BYTES: u64 = 1024;
const STORED_PER_REQUEST_BYTE: u64 = 2;

/// The pause between two measurements of the replicated state's size, as a multiple of the last measurement's duration.
/// The pause is at least `MIN_PAUSE`.
const PAUSE_FACTOR: u32 = 20;
const MIN_PAUSE: Duration = Duration::from_secs(1);
const IDLE_PAUSE: Duration = Duration::from_secs(600);

const MIB: u64 = 1 << 20;

/// Decides whether the replicated state may grow. Clones share their measurements.
#[derive(Clone)]
pub(crate) struct StateBudget {
    limit_bytes: u64,
    consensus: Arc<dyn Consensus>,
    size: Arc<Mutex<Size>>,
    /// Held while a measurement runs, so that only one runs at a time.
    measure_lock: Arc<Semaphore>,
}

#[derive(Clone, Copy, Default)]
struct Size {
    /// The size of the state at the last measurement, which was taken at `revision`.
    bytes: u64,
    revision: Revision,
    /// The earliest time for the next measurement.
    due_at: Option<Instant>,
    /// The estimated size of the requests admitted since the last measurement.
    admitted_bytes: u64,
}

/// Returns whether the operation at this gRPC path adds to the replicated state. Such operations are rejected while the
/// state is over its size budget.
pub(super) fn adds_to_state(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    GROWTH_PREFIXES.iter().any(|start| name.starts_with(start)) && !ALWAYS_ADMITTED.contains(&name)
}

// === impl StateBudget ===

impl StateBudget {
    pub(super) fn new(limit_mib: u64, consensus: Arc<dyn Consensus>) -> Self {
        let limit_bytes = limit_mib.saturating_mul(MIB);
        Self { limit_bytes, consensus, size: Arc::default(), measure_lock: Arc::new(Semaphore::new(1)) }
    }

    /// Checks that there is room for a request that adds to the state.
    pub(super) async fn check(&self) -> Result<(), ApiError> {
        if !self.may_be_full() {
            self.refresh();
            return Ok(());
        }
        // Wait for a running measurement first. Its result may make a new one unnecessary.
        if let Ok(turn) = Arc::clone(&self.measure_lock).acquire_owned().await
            && self.may_be_full()
            && (self.is_stale() || self.size().admitted_bytes > 0)
        {
            self.measure(turn).await;
        }
        let bytes = self.size().bytes;
        if bytes < self.limit_bytes {
            return Ok(());
        }
        let message = format!(
            "The cluster state is {} MiB, and its budget is {} MiB. Delete unused resources, such as task definition revisions, \
             secrets, parameters, images or objects, or raise --state-budget-mib on the controllers.",
            bytes / MIB,
            self.limit_bytes / MIB
        );
        Err(ApiError::new(Exception::LimitExceeded, message))
    }

    /// Adds an admitted request to the estimated size of the state.
    pub(super) fn record_admitted(&self, request_bytes: usize) {
        self.size.lock().admitted_bytes += RECORD_BYTES + STORED_PER_REQUEST_BYTE * request_bytes as u64;
    }

    /// Returns the size at the last measurement, and the limit. A state with much room is measured rarely.
    pub(crate) fn usage(&self) -> (u64, u64) {
        let size = self.size();
        if size.bytes + size.admitted_bytes > self.limit_bytes / 2
            || size.due_at.is_none_or(|at| at.elapsed() > IDLE_PAUSE)
        {
            self.refresh();
        }
        (size.bytes, self.limit_bytes)
    }

    fn size(&self) -> Size {
        *self.size.lock()
    }

    fn may_be_full(&self) -> bool {
        let size = self.size();
        size.bytes + size.admitted_bytes >= self.limit_bytes
    }

    fn is_stale(&self) -> bool {
        let size = self.size();
        size.revision != self.consensus.view().revision() && size.due_at.is_none_or(|at| at <= Instant::now())
    }

    /// Starts a measurement if one is due.
    fn refresh(&self) {
        if self.is_stale()
            && let Ok(turn) = Arc::clone(&self.measure_lock).try_acquire_owned()
        {
            drop(self.measure(turn));
        }
    }

    fn measure(&self, turn: OwnedSemaphorePermit) -> impl Future<Output = ()> + use<> {
        let (size, counted) = (Arc::clone(&self.size), self.size().admitted_bytes);
        let (view, began) = (self.consensus.view(), Instant::now());
        berth_process::compute::start(move || {
            let bytes = view.stored_bytes();
            let due_at = Some(began + (began.elapsed() * PAUSE_FACTOR).max(MIN_PAUSE));
            let mut size = size.lock();
            *size = Size {
                bytes,
                revision: view.revision(),
                due_at,
                admitted_bytes: size.admitted_bytes - counted,
            };
            drop((size, turn));
        })
    }
}

impl Collector for StateBudget {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        self.refresh();
        let gauges = [
            (
                "berth_state_bytes",
                "Size of the replicated state when it was last measured",
                self.size().bytes,
            ),
            (
                "berth_state_budget_bytes",
                "Size from which requests that add to the state are rejected",
                self.limit_bytes,
            ),
        ];
        for (name, help, value) in gauges {
            let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        Ok(())
    }
}

impl std::fmt::Debug for StateBudget {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("StateBudget").field("limit_bytes", &self.limit_bytes).finish_non_exhaustive()
    }
}
