//! The limits that a task had as a whole go soon after its end.
//!
//! Which there are, the runtime knows, and which are needed, the engine; so it makes no difference who made them and when.

use std::convert::Infallible;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::engine::Handle;
use crate::limits::TASK_LIMITS_PERIOD;
use crate::runtime::Runtime;

/// Looks again and again, until the shutdown.
pub(crate) async fn run(
    runtime: Arc<dyn Runtime>,
    engine: Handle,
    token: CancellationToken,
) -> Result<(), Infallible> {
    let mut ticks = tokio::time::interval(TASK_LIMITS_PERIOD);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        // Cancel-safe, both.
        tokio::select! {
            biased;
            () = token.cancelled() => return Ok(()),
            _ = ticks.tick() => {}
        }
        look(&*runtime, &engine).await;
    }
}

async fn look(runtime: &dyn Runtime, engine: &Handle) {
    // Listed before the engine is asked: what a task gets that comes meanwhile is not on the list.
    let limited = runtime.limited_tasks().await;
    if limited.is_empty() {
        return;
    }
    let Some(active) = engine.active().await else { return };
    for task in limited.iter().filter(|task| !active.tasks.contains(*task)) {
        if let Err(error) = runtime.unlimit_task(task).await {
            // Something of it runs for another moment.
            tracing::debug!(task, error = %error, "cannot remove a task's cgroup");
        }
    }
}
