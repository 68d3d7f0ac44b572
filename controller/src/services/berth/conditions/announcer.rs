//! The job that records conditions, and so sends their messages.

use std::time::Duration;

use berth_planners::condition::{Check, GAP, plan};
use berth_process::compute;
use berth_state::state::View;
use berth_types::core::time::Timestamp;
use berth_validation::condition::assess;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::background::{Job, Outcome, Settings, WholeRegion, Worker};

const PERIOD: Duration = Duration::from_secs(5);

/// A large installation is checked less often, so that checks take at most this share of a core.
const PAUSE_FACTOR: u32 = 20;

pub(crate) struct Announcer {
    job: Job,
    /// When this leader last completed a check.
    checked_at: Mutex<Option<Instant>>,
}

impl Worker for Announcer {
    type Key = WholeRegion;

    fn new(job: &Job) -> Self {
        Self { job: job.clone(), checked_at: Mutex::default() }
    }

    fn settings(&self) -> Settings {
        Settings { backoff: (PERIOD, PERIOD), ..Settings::new("conditions", PERIOD) }
    }

    fn keys(&self, _: &View, _: Timestamp) -> Vec<WholeRegion> {
        vec![WholeRegion]
    }

    async fn round(&self, _: WholeRegion, _: Timestamp) -> Outcome {
        let shared = self.job.handlers.shared().clone();
        let observed = Box::pin(super::observe(&shared)).await;
        if !observed.controllers.iter().any(|controller| controller.leader) {
            return Outcome::quiescent("this leader's term is ending");
        }
        let usage = super::memory_in_use(&shared).await.unwrap_or_default();
        let (whole, now, began) = (self.job.feed.view(), self.job.now(), Instant::now());
        let was_interrupted = self.checked_at.lock().is_none_or(|at| at.elapsed() > GAP / 2);
        let (command, reason) = compute::run(move || {
            let found =
                assess(&whole, &super::complete(observed, &usage, &shared, &whole), &|_, _| true, now);
            let check = Check { conditions: &found.conditions, unknown: &found.unknown, was_interrupted };
            (plan(&whole, check, now), format!("conditions: {}", found.conditions.len()))
        })
        .await;
        let pause = (began.elapsed() * PAUSE_FACTOR).clamp(PERIOD, PERIOD * 3);
        if let Some(command) = command
            && let Err(error) = self.job.proposer.propose(command).await
        {
            return Outcome::failed(error);
        }
        *self.checked_at.lock() = Some(began);
        Outcome::quiescent(reason).not_before(pause)
    }
}
