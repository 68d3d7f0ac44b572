//! Follows a service's task failures in a row, however long each task ran. The crash backoff counts only short runs.

use std::time::Duration;

use berth_types::ecs::service::availability::{Availability, CountedFailure};
use berth_types::ecs::service::{Deployment, STABLE_RUN};

use super::tasks::Tasks;

/// This many failures in a row are an outage.
const REPEATED: usize = 3;

/// The number of failures that are stored to estimate how long tasks last.
const KEPT: usize = 6;

/// A task that has run this long ends any series of failures. It is over a day, so that nightly crashes are noticed.
const LONGEST_RUN: Duration = Duration::from_secs(48 * 3600);

/// The longest time that a new deployment needs to end a series of failures, because it is probably the fix.
const LONGEST_RUN_OF_FIX: Duration = Duration::from_secs(300);

/// Counts the deployment's latest failure, and forgets all failures once a task has outlasted them.
pub(super) fn update(availability: &mut Availability, deployment: &Deployment, tasks: &Tasks<'_>) {
    let failures = &mut availability.failures;
    if availability.outage.is_none() {
        failures.retain(|failure| failure.deployment == deployment.id);
    }

    if let Some(failure) = &deployment.trouble.last_failure
        && availability.failure_seen_at.replace(failure.at) != Some(failure.at)
        && let Some(task) = tasks.view.task(failure.task)
    {
        // Failures from the future remain after the clock was set back.
        failures.retain(|earlier| earlier.at <= failure.at);
        if failures.last().is_none_or(|last| task.created_at >= last.at) {
            let started_at = task.observed.started_at.unwrap_or(failure.at);
            failures.push(CountedFailure { deployment: deployment.id, started_at, at: failure.at });
        }
        if failures.len() > KEPT {
            failures.remove(0);
        }
    }

    let Some(last) = failures.last() else { return };
    let longest = if last.deployment == deployment.id { LONGEST_RUN } else { LONGEST_RUN_OF_FIX };
    let needed = convincing_run(failures).clamp(STABLE_RUN, longest);
    if tasks.has_healthy(|started_at| tasks.now.since(started_at.max(deployment.created_at)) >= needed) {
        failures.clear();
    }
}

/// Returns whether enough tasks have failed in a row, and no healthy task has lived through that.
pub(super) fn are_repeating(failures: &[CountedFailure], tasks: &Tasks<'_>) -> bool {
    let first = failures.iter().nth_back(REPEATED - 1);
    first.is_some_and(|first| !tasks.has_healthy(|started_at| started_at < first.at))
}

/// Returns how long a task must run to show that the failures have ended: three times the median run.
fn convincing_run(failures: &[CountedFailure]) -> Duration {
    if failures.len() < REPEATED {
        return LONGEST_RUN;
    }
    // The first task may have run for months before the trouble began.
    let mut runs: Vec<Duration> =
        failures.iter().skip(1).map(|failure| failure.at.since(failure.started_at)).collect();
    runs.sort_unstable();
    runs[(runs.len() - 1) / 2].saturating_mul(3)
}
