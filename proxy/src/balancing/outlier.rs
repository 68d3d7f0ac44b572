//! Outlier detection for targets that this proxy does not actively check, based on their responses and connection
//! failures.
//!
//! A target that fails several times in a row is ejected for a while, and for longer each time. Source of the numbers:
//! ECS developer guide, "Service Connect proxy".

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use berth_process::backoff::exponential;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::balancing::signal::Signal;

/// The number of consecutive failures within `WINDOW` that ejects a target.
const FAILURES: u32 = 5;
const WINDOW: Duration = Duration::from_secs(30);
/// How long a failing target gets no traffic the first time it is ejected. The time doubles with each ejection, up to
/// `MAX_EJECTION_TIME`.
const BASE_EJECTION_TIME: Duration = Duration::from_secs(30);
const MAX_EJECTION_TIME: Duration = Duration::from_secs(300);

/// The outlier detection state of one target.
#[derive(Debug, Default)]
pub(crate) struct OutlierDetector {
    record: Mutex<Record>,
    /// Whether the target has a recorded failure or ejection. While this is false, recording a success takes no lock.
    is_suspect: AtomicBool,
    signal: Arc<Signal>,
}

#[derive(Debug, Default)]
struct Record {
    failures: u32,
    first: Option<Instant>,
    /// The number of ejections since the backoff was reset, and the duration of the last one.
    ejections: u32,
    ejection_time: Duration,
    ejected_until: Option<Instant>,
}

// === impl OutlierDetector ===

impl OutlierDetector {
    pub(crate) fn new(signal: Arc<Signal>) -> Self {
        Self { record: Mutex::default(), is_suspect: AtomicBool::new(false), signal }
    }

    /// Records a success or a failure of the target.
    pub(crate) fn record_outcome(&self, is_good: bool) {
        if is_good && !self.is_suspect.load(Ordering::Relaxed) {
            return;
        }
        let (mut record, now) = (self.record.lock(), Instant::now());
        if is_good {
            record.failures = 0;
            // Reset the ejection backoff once the target has been back in service for as long as it was ejected.
            if record
                .ejected_until
                .is_some_and(|until| now.saturating_duration_since(until) >= record.ejection_time)
            {
                (record.ejections, record.ejected_until) = (0, None);
            }
            self.is_suspect.store(record.ejected_until.is_some(), Ordering::Relaxed);
            return;
        }
        self.is_suspect.store(true, Ordering::Relaxed);
        if record.failures == 0 || record.first.is_none_or(|first| now - first > WINDOW) {
            (record.failures, record.first) = (0, Some(now));
        }
        record.failures += 1;
        if record.failures >= FAILURES {
            record.failures = 0;
            record.ejection_time = exponential(BASE_EJECTION_TIME, MAX_EJECTION_TIME, record.ejections);
            record.ejections = record.ejections.saturating_add(1);
            record.ejected_until = Some(now + record.ejection_time);
            self.signal.invalidate();
        }
    }

    /// Returns when the target's ejection ends, or `None` if it is not ejected.
    pub(crate) fn ejected_until(&self) -> Option<Instant> {
        self.record.lock().ejected_until.filter(|until| Instant::now() < *until)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn fail(outlier_detector: &OutlierDetector, times: u32) {
        (0..times).for_each(|_| outlier_detector.record_outcome(false));
    }

    #[tokio::test(start_paused = true)]
    async fn consecutive_failures_eject_a_target_for_longer_each_time() {
        let judge = OutlierDetector::default();
        fail(&judge, 4);
        judge.record_outcome(true);
        fail(&judge, 4);
        assert!(judge.ejected_until().is_none(), "it answered in between");
        fail(&judge, 1);
        for seconds in [30, 60, 120, 240, 300, 300] {
            assert!(judge.ejected_until().is_some());
            advance(Duration::from_secs(seconds - 1)).await;
            assert!(judge.ejected_until().is_some(), "{seconds} s");
            advance(Duration::from_secs(1)).await;
            assert!(judge.ejected_until().is_none(), "{seconds} s");
            fail(&judge, 5);
        }
        advance(MAX_EJECTION_TIME * 2).await;
        judge.record_outcome(true);
        fail(&judge, 5);
        advance(BASE_EJECTION_TIME).await;
        assert!(judge.ejected_until().is_none(), "it had been well for long");
    }

    #[tokio::test(start_paused = true)]
    async fn failures_outside_the_window_do_not_eject_a_target() {
        let judge = OutlierDetector::default();
        for _ in 0..20 {
            judge.record_outcome(false);
            advance(Duration::from_secs(10)).await;
        }
        assert!(judge.ejected_until().is_none());
    }
}
