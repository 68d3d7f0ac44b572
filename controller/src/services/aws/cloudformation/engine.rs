//! The leader's job that runs the operations of stacks.
//!
//! Creation, update, rollback and deletion are one algorithm: make the resources match a stack definition
//! ([`converge`]), then delete the replaced and removed ones ([`cleanup`]). Each step is recorded in the Raft log
//! before its API call, so a new leader continues from the state.

mod cleanup;
mod converge;
mod plan;
mod runner;
mod step;

use std::fmt;
use std::time::Duration;

use berth_state::state::View;
use berth_types::core::time::Timestamp;

use self::runner::Runner;
use crate::background;
use crate::background::{Job, Outcome, RegionalKey, Settings, Worker};

/// The minimum delay between scans, so that a busy installation does not trigger a scan for every Raft log entry.
const SCAN_PAUSE: Duration = Duration::from_millis(50);
/// The pause before a stack whose runner failed is tried again.
const RETRY: Duration = Duration::from_secs(60);

/// The job that runs the operation in progress of each stack.
pub(super) struct Stacks(Job);

/// The id of a stack, which is its ARN.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(String);

impl Worker for Stacks {
    type Key = RegionalKey<Key>;

    fn new(job: &Job) -> Self {
        Self(job.clone())
    }

    fn settings(&self) -> Settings {
        // A stack waits for its nested stacks, so any concurrency limit could deadlock. The stack quota bounds the
        // concurrency.
        let concurrency = usize::MAX;
        Settings {
            on_change: Some(SCAN_PAUSE),
            concurrency,
            backoff: (RETRY, RETRY),
            ..Settings::new("stack", RETRY)
        }
    }

    fn keys(&self, view: &View, _: Timestamp) -> Vec<Self::Key> {
        background::in_regions(view, |state| {
            let running = state.stacks().stacks().filter(|stack| stack.running().is_some());
            running.map(|stack| Key(stack.id.clone())).collect()
        })
    }

    async fn round(&self, RegionalKey { region, key: Key(stack) }: Self::Key, _: Timestamp) -> Outcome {
        match Runner::new(self.0.clone(), region, stack.clone()).run().await {
            Ok(()) => Outcome::quiescent("the operation has ended"),
            Err(error) => {
                tracing::error!(%error, stack, "the operation of a stack cannot continue");
                Outcome::failed(error)
            }
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0.split('/').nth(1).unwrap_or(&self.0))
    }
}
