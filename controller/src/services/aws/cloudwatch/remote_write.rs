//! The job that sends each minute of metrics to the URL of `--remote-write`.
//!
//! It reads directly from the leader's metric store, so it needs no queue. After an outage it sends the minutes that
//! the endpoint missed.

use std::time::Duration;

use berth_state::state::View;
use berth_types::core::time::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::background;
use crate::background::{Job, Outcome, Settings, WholeRegion, Worker};
use crate::store::metrics::{minute, remote_write};

const PERIOD: Duration = Duration::from_secs(5);
/// The time to wait after the end of a minute, so that the minute's metrics have been stored.
const SEND_DELAY: Duration = Duration::from_secs(15);
/// The maximum number of missed minutes that are sent after an outage.
const BACKLOG_MINUTES: u32 = 60;
/// The shortest time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The job that sends metrics to the Prometheus remote-write endpoint.
pub(super) struct RemoteWrite {
    job: Job,
    /// The first minute whose metrics have not been sent.
    next: Mutex<Option<u32>>,
    warned_at: Mutex<Option<Instant>>,
}

impl Worker for RemoteWrite {
    type Key = WholeRegion;

    fn new(job: &Job) -> Self {
        Self { job: job.clone(), next: Mutex::default(), warned_at: Mutex::default() }
    }

    fn settings(&self) -> Settings {
        Settings { backoff: (PERIOD, PERIOD), ..Settings::new("remote-write", PERIOD) }
    }

    fn keys(&self, _: &View, _: Timestamp) -> Vec<WholeRegion> {
        self.job.remote_write.iter().map(|_| WholeRegion).collect()
    }

    async fn round(&self, _: WholeRegion, now: Timestamp) -> Outcome {
        let (url, end) =
            (self.job.remote_write.as_deref().unwrap_or_default(), minute(now.minus(SEND_DELAY)));
        // The previous leader has already sent the metrics of earlier minutes.
        let next = *self.next.lock().get_or_insert_with(|| end.saturating_sub(1));
        let from = next.clamp(end.saturating_sub(BACKLOG_MINUTES), end);
        *self.next.lock() = Some(from);
        for minute in from..end {
            if let Err((error, wait)) =
                remote_write::send(&self.job.metrics, &self.job.web, url, minute).await
            {
                let mut warned_at = self.warned_at.lock();
                if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                    tracing::warn!(%error, "cannot send metrics to the --remote-write endpoint; retrying");
                    *warned_at = Some(Instant::now());
                }
                return Outcome::failed(error).not_before(wait);
            }
            *self.next.lock() = Some(minute + 1);
            background::progress();
        }
        Outcome::quiescent(format!("sent {} minutes", end - from))
    }
}
