//! The job that deletes unreferenced images and objects from the bucket of `--blob-store`.

use std::time::Duration;

use berth_state::state::View;
use berth_types::core::time::Timestamp;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::background::{Job, Outcome, Settings, WholeRegion, Worker};
use crate::store::blobs::BucketSweeper;

/// The interval between checks of whether blob garbage collection is due, and so the longest delay before it starts.
const CHECK_PERIOD: Duration = Duration::from_secs(10);

pub(super) struct BlobSweep {
    job: Job,
    /// The garbage collector of the blob store's bucket. `None` if the blob store does not use a bucket.
    sweeper: Option<Mutex<BucketSweeper>>,
    period: Duration,
    /// When the last scan for unused blobs succeeded, or the leader's term began. Deleting a blob takes two scans that
    /// are `period` apart.
    swept_at: parking_lot::Mutex<Instant>,
}

// === impl BlobSweep ===

impl Worker for BlobSweep {
    type Key = WholeRegion;

    fn new(job: &Job) -> Self {
        let (sweeper, period) = job.handlers.shared().parts.blobs.bucket_sweeper().unzip();
        let (sweeper, period) = (sweeper.map(Mutex::new), period.unwrap_or(CHECK_PERIOD * 4));
        Self { job: job.clone(), sweeper, period, swept_at: Instant::now().into() }
    }

    fn settings(&self) -> Settings {
        let settings = Settings::new("blob-sweep", CHECK_PERIOD.min(self.period / 4));
        Settings { backoff: (self.period, self.period), ..settings }
    }

    fn keys(&self, _: &View, _: Timestamp) -> Vec<WholeRegion> {
        self.due().iter().map(|_| WholeRegion).collect()
    }

    async fn round(&self, _: WholeRegion, _: Timestamp) -> Outcome {
        let Some(sweeper) = self.due() else { return Outcome::quiescent("swept the bucket") };
        let now_ms = self.job.proposer.expiry_time().unix_ms();
        let view = match self.job.handlers.shared().installation().await {
            Ok(view) => view,
            Err(error) => return Outcome::failed(error),
        };
        if let Err(error) = sweeper.lock().await.sweep(now_ms, view).await {
            tracing::warn!(%error, "cannot sweep unreferenced blobs");
            return Outcome::failed(error);
        }
        *self.swept_at.lock() = Instant::now();
        Outcome::quiescent("swept the bucket")
    }
}

impl BlobSweep {
    fn due(&self) -> Option<&Mutex<BucketSweeper>> {
        self.sweeper.as_ref().filter(|_| self.swept_at.lock().elapsed() >= self.period)
    }
}
