//! Removes the cgroup that enforces a task's task-level limits soon after the task ends.
//!
//! The runtime's list of cgroups is compared with the active tasks. A cgroup is therefore removed even if an earlier
//! agent process created it.

use std::convert::Infallible;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::engine::Handle;
use crate::limits::TASK_LIMITS_PERIOD;
use crate::runtime::Runtime;

/// Periodically removes the cgroups of finished tasks, until shutdown.
pub(crate) async fn run(
    runtime: Arc<dyn Runtime>,
    engine: Handle,
    token: CancellationToken,
) -> Result<(), Infallible> {
    let mut ticks = tokio::time::interval(TASK_LIMITS_PERIOD);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        // Both branches are cancel-safe.
        tokio::select! {
            biased;
            () = token.cancelled() => return Ok(()),
            _ = ticks.tick() => {}
        }
        remove_unused(&*runtime, &engine).await;
    }
}

async fn remove_unused(runtime: &dyn Runtime, engine: &Handle) {
    // List the cgroups before querying the active tasks, so that the cgroup of a task that starts in between is not
    // removed.
    let limited = runtime.tasks_with_cgroups().await;
    if limited.is_empty() {
        return;
    }
    let Some(active) = engine.active().await else { return };
    for task in limited.iter().filter(|task| !active.tasks.contains(*task)) {
        if let Err(error) = runtime.remove_task_cgroup(task).await {
            // A process of the task is still exiting. The next pass retries.
            tracing::debug!(task, error = %error, "cannot remove a task's cgroup");
        }
    }
}
