//! Lookups for the task endpoint, which a task calls through its host's agent: the task's identity and its IAM role.

use std::sync::Arc;

use berth_state::state::State;
use berth_types::core::arn::Scope;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::ecs::task::Task;
use berth_types::ecs::task_definition::TaskDefinition;

/// Finds a task and its definition. Returns an error if the task has stopped, is quarantined or is not on
/// `container_instance`.
pub fn find<'a>(
    container_instance: &str,
    task: &str,
    view: &'a State,
) -> Result<(&'a Arc<Task>, &'a Arc<TaskDefinition>), ApiError> {
    let found = find_including_stopped(container_instance, task, view)?;
    let has_ended = found.0.is_stopped() || view.quarantine().is_quarantined(found.0.id);
    if has_ended { Err(missing(container_instance, task)) } else { Ok(found) }
}

/// Finds a task and its definition, even if the task has stopped. Returns an error if it was not placed on
/// `container_instance`.
pub fn find_including_stopped<'a>(
    container_instance: &str,
    task: &str,
    view: &'a State,
) -> Result<(&'a Arc<Task>, &'a Arc<TaskDefinition>), ApiError> {
    let missing = || missing(container_instance, task);
    let id: TaskId = task.parse().map_err(|_| missing())?;
    let instance: InstanceId = container_instance.parse().map_err(|_| missing())?;
    let found = view.task(id).filter(|task| task.instance == instance).ok_or_else(missing)?;
    let definition = view.task_definition(&found.definition).ok_or_else(missing)?;
    Ok((found, definition))
}

fn missing(container_instance: &str, task: &str) -> ApiError {
    let text = format!("Task {task} is not running on container instance {container_instance}.");
    ApiError::new(Exception::ResourceNotFound, text)
}

/// Returns the ARN of the IAM role that a task's containers assume, if any. An override takes precedence over the
/// definition.
pub fn task_role(task: &Task, definition: &TaskDefinition, scope: &Scope) -> Option<String> {
    let overridden = task.overrides.as_ref().map(|overrides| overrides.task_role_arn());
    let own = definition.definition.task_role_arn();
    role_arn(overridden.filter(|role| !role.is_empty()).unwrap_or(own), scope)
}

fn role_arn(role: &str, scope: &Scope) -> Option<String> {
    match role {
        "" => None,
        arn if arn.starts_with("arn:") => Some(arn.to_owned()),
        name => Some(format!("arn:{}:iam::{}:role/{name}", scope.partition, scope.account)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_may_be_named_without_its_arn() {
        let scope = Scope::default();
        assert_eq!(role_arn("web", &scope).as_deref(), Some("arn:aws:iam::000000000000:role/web"));
        let arn = "arn:aws:iam::1:role/x/web";
        assert_eq!(role_arn(arn, &scope).as_deref(), Some(arn));
        assert_eq!(role_arn("", &scope), None);
    }
}
