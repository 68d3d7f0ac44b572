//! Validates requests for task scale-in protection.

use std::time::Duration;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, TaskId};
use berth_types::core::limits::NAMES_PER_DESCRIBE;
use berth_types::core::time::Timestamp;
use berth_types::ecs::command::TaskProtection;
use berth_types::ecs::limits::TASKS_PER_PROTECTION;
use berth_types::ecs::task::{DesiredStatus, Task};

use crate::{Accepted, Admission, failure};

/// The allowed duration of a protection: up to 48 hours. Source: ECS API, `UpdateTaskProtection.expiresInMinutes`.
const MINUTES: std::ops::RangeInclusive<i32> = 1..=2_880;
const DEFAULT_MINUTES: i32 = 120;

/// The failure reason for a task that cannot be protected, because it belongs to no service or is stopping or stopped.
const NOT_VALID: &str = "TASK_NOT_VALID";
const MISSING: &str = "MISSING";

/// The tasks and failures for a GetTaskProtection or UpdateTaskProtection response.
#[derive(Clone, Debug, PartialEq)]
pub struct ProtectionResult {
    pub cluster: ClusterName,
    /// The tasks whose protection status the response shows, in request order.
    pub tasks: Vec<TaskId>,
    /// A failure for each requested task that is missing or cannot be protected.
    pub failures: Vec<pb::Failure>,
}

/// Serves GetTaskProtection. If the request names no tasks, returns the cluster's protected tasks, up to
/// `NAMES_PER_DESCRIBE`.
pub fn get(
    request: &pb::GetTaskProtectionRequest,
    view: &State,
    now: Timestamp,
) -> Result<ProtectionResult, ApiError> {
    let cluster = required_cluster(request.cluster.as_deref(), view)?;
    if request.tasks.len() > NAMES_PER_DESCRIBE {
        return Err(ApiError::invalid(format!("Tasks cannot have more than {NAMES_PER_DESCRIBE} elements.")));
    }
    if request.tasks.is_empty() {
        let protected = view.tasks_in(&cluster).map(|task| task.id);
        let tasks = protected.filter(|id| view.protected_until(*id, now).is_some()).take(NAMES_PER_DESCRIBE);
        return Ok(ProtectionResult { tasks: tasks.collect(), failures: Vec::new(), cluster });
    }
    resolve_tasks(cluster, &request.tasks, view)
}

/// Validates UpdateTaskProtection. Protecting a task again restarts its expiry time.
pub fn update(
    request: &pb::UpdateTaskProtectionRequest,
    view: &State,
    admission: &Admission,
) -> Accepted<ProtectionResult> {
    let cluster = required_cluster(request.cluster.as_deref(), view)?;
    crate::check_names("Tasks", &request.tasks, TASKS_PER_PROTECTION)?;
    let enabled = request.protection_enabled;
    let enabled = enabled.ok_or_else(|| ApiError::invalid("protectionEnabled can not be blank."))?;
    let minutes = request.expires_in_minutes.unwrap_or(DEFAULT_MINUTES);
    if !MINUTES.contains(&minutes) {
        let (least, most) = (MINUTES.start(), MINUTES.end());
        let text = format!("expiresInMinutes must be between {least} and {most}, is {minutes}.");
        return Err(ApiError::invalid(text));
    }
    let seconds = u64::try_from(minutes).unwrap_or(0) * 60;
    let until = enabled.then(|| admission.now.plus(Duration::from_secs(seconds)));
    let protected = resolve_tasks(cluster, &request.tasks, view)?;
    let tasks = protected.tasks.clone();
    Ok((protected, Command::ProtectTasks(TaskProtection { tasks, until })))
}

fn resolve_tasks(
    cluster: ClusterName,
    references: &[String],
    view: &State,
) -> Result<ProtectionResult, ApiError> {
    let mut protected = ProtectionResult { tasks: Vec::new(), failures: Vec::new(), cluster };
    for reference in references {
        let id = name::task(reference, &protected.cluster, view)?;
        let reason = match view.task(id).filter(|task| task.cluster == protected.cluster) {
            None => MISSING,
            Some(task) if !can_be_protected(task) => NOT_VALID,
            Some(_) => {
                protected.tasks.push(id);
                continue;
            }
        };
        let arn = view.scope().task(&protected.cluster, id);
        protected.failures.push(failure(arn, reason, None));
    }
    Ok(protected)
}

fn can_be_protected(task: &Task) -> bool {
    task.service().is_some() && task.desired == DesiredStatus::Running && !task.is_stopped()
}

/// Resolves the active cluster for an operation that requires a cluster name and does not fall back to the `default`
/// cluster.
fn required_cluster(reference: Option<&str>, view: &State) -> Result<ClusterName, ApiError> {
    match reference.filter(|text| !text.is_empty()) {
        Some(reference) => Ok(name::active_cluster(Some(reference), view)?.name.clone()),
        None => Err(ApiError::invalid("Cluster can not be blank.")),
    }
}
