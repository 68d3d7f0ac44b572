//! RunTask with the `queue` option: the tasks wait for placement instead of being rejected, with or without managed
//! scaling.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::TaskId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::QueueTasks;
use berth_types::ecs::task::{Queueing, Task};
use berth_validation::ecs::task::template::Template;

use super::Start;

/// The allowed queue priorities, from lowest to highest. The default is 0.
const PRIORITIES: std::ops::RangeInclusive<i32> = -1000..=1000;

/// The maximum queue timeout: one week.
const MAX_TIMEOUT_S: i32 = 7 * 24 * 3600;

/// Validates RunTask's queue options. Returns `None` if the request has none.
pub(super) fn parse(
    request: Option<&pb::QueueOptions>,
    now: Timestamp,
) -> Result<Option<Queueing>, ApiError> {
    let Some(options) = request else { return Ok(None) };
    let priority = options.priority.unwrap_or(0);
    if !PRIORITIES.contains(&priority) {
        let least = PRIORITIES.start();
        let most = PRIORITIES.end();
        return Err(ApiError::invalid(format!(
            "queue.priority must be between {least} and {most}, is {priority}."
        )));
    }

    let deadline = match options.timeout_seconds {
        None => None,
        Some(seconds) if (1..=MAX_TIMEOUT_S).contains(&seconds) => {
            Some(now.plus(Duration::from_secs(u64::from(seconds.unsigned_abs()))))
        }
        Some(seconds) => {
            return Err(ApiError::invalid(format!(
                "queue.timeoutSeconds must be between 1 and {MAX_TIMEOUT_S}, is {seconds}."
            )));
        }
    };
    Ok(Some(Queueing { priority, deadline, claimed_at: None }))
}

/// Builds the result of a RunTask that queues one task for each of `ids`.
pub(super) fn start(
    template: &Template<'_>,
    queueing: Queueing,
    ids: impl Iterator<Item = TaskId>,
    view: &State,
) -> Start {
    let mut division = template.division();
    let task = |id| {
        let mut task = template.unplaced(id, division.add(), view);
        task.scheduling.queue = Some(queueing);
        task
    };
    let tasks: Vec<Task> = ids.map(task).collect();
    let cluster = template.cluster.clone();
    Start {
        cluster: cluster.clone(),
        tasks: tasks.iter().map(|task| task.id).collect(),
        failures: Vec::new(),
        command: Some(Command::QueueTasks(QueueTasks { cluster, tasks })),
    }
}
