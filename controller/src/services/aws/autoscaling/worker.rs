//! The jobs that call machine drivers. A new leader resumes each call from the state, and calls in progress are killed when a term ends.

use std::sync::Arc;
use std::time::Duration;

use berth_driver::{Code, Drivers, Verb};
use berth_state::command::{Command, Outcome};
use berth_types::autoscaling::driver::{ErrorCode, Failure};
use berth_types::autoscaling::limits::MESSAGE_BYTES;
use berth_types::core::time::Timestamp;

pub(super) use self::catalog::Catalogs;
pub(super) use self::machine::Machines;
use berth_raft::proposer::Proposer;

use crate::api::error::Error;
use crate::api::handlers::Shared;
use crate::background::Job;

mod catalog;
mod machine;

/// The interval between scans of machines and drivers for calls that are due. It is also the pause after a failed
/// write.
const PERIOD: Duration = Duration::from_secs(1);
/// The time that one run of a job may take in addition to its driver calls. It covers the wait for a machine that is
/// stopping.
const ROUND_MARGIN: Duration = Duration::from_secs(600);

/// The dependencies that the machine job and the driver job use to call drivers and record the results.
struct DriverCalls {
    shared: Arc<Shared>,
    proposer: Proposer,
    drivers: Drivers,
}

/// Converts a driver's error to its stored form.
fn failure(error: &berth_driver::Error) -> Failure {
    let code = match error.code {
        Code::Capacity => ErrorCode::Capacity,
        Code::Quota => ErrorCode::Quota,
        Code::Auth => ErrorCode::Auth,
        Code::Invalid => ErrorCode::Invalid,
        Code::Throttled => ErrorCode::Throttled,
        Code::Conflict => ErrorCode::Conflict,
        Code::Unknown => ErrorCode::Unknown,
    };
    let text = error.message.trim();
    let message = format!("{} ({})", &text[..text.floor_char_boundary(MESSAGE_BYTES)], error.code);
    Failure { code, message, retry_after_s: error.retry_after }
}

// === impl DriverCalls ===

impl DriverCalls {
    fn new(job: &Job) -> Self {
        let shared = Arc::clone(job.handlers.shared());
        Self { shared, proposer: job.proposer.clone(), drivers: job.drivers.clone() }
    }

    fn now(&self) -> Timestamp {
        self.proposer.now()
    }

    /// Returns the timeout of one run of a job. It exceeds the sum of the timeouts of all driver operations, so that a
    /// driver's own timeouts expire first.
    fn round_timeout(&self) -> Duration {
        let verbs = [Verb::Describe, Verb::List, Verb::Get, Verb::Create, Verb::Delete, Verb::Console];
        let total = |driver: &berth_driver::Driver| {
            verbs.iter().fold(ROUND_MARGIN, |sum, verb| sum.saturating_add(driver.timeout(*verb)))
        };
        self.drivers.iter().map(total).max().unwrap_or(ROUND_MARGIN)
    }

    /// Proposes a command and waits until it is applied here. Returns whether it changed anything.
    async fn commit(&self, command: Command) -> Result<bool, Error> {
        let (revision, outcome) = self.shared.parts.consensus.propose(command).await?;
        self.shared.wait_for_revision(revision).await?;
        Ok(outcome != Outcome::Unchanged)
    }
}
