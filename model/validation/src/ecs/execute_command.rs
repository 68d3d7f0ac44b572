//! Validates requests to run commands in, copy files to and from, and connect to a task's containers.

use berth_proto::convention::phrase;
use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::ecs::task::{ContainerStatus, Task};

/// The rest of the error message that ECS returns, verbatim.
const NOT_ENABLED_ADVICE: &str = "when the task was run or the execute command agent isn’t running. Wait and try again \
                                  or run a new task with execute command enabled and try again.";

/// The target of an exec session: a container, its task and the instance that runs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecTarget {
    pub task: TaskId,
    /// The container instance that runs the task.
    pub instance: InstanceId,
    pub container: String,
}

/// Whether exec requires that the task was started with `enableExecuteCommand`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptIn {
    /// The task must have `enableExecuteCommand` set.
    Required,
    /// An administrator has bypassed the `enableExecuteCommand` requirement.
    Bypassed,
}

/// Validates ExecuteCommand and returns the container in which to run the command.
pub fn check(request: &pb::ExecuteCommandRequest, view: &State) -> Result<ExecTarget, ApiError> {
    let cluster = name::active_cluster(request.cluster.as_deref(), view)?.name.clone();
    if request.command().trim().is_empty() {
        return Err(ApiError::invalid("Command can not be blank."));
    }
    if !request.interactive() {
        return Err(ApiError::invalid("Interactive is the only mode supported currently."));
    }
    find_target(Some(cluster.as_str()), request.task(), request.container.as_deref(), OptIn::Required, view)
}

/// Finds the target container of an exec session and checks that it can be accessed. `container` may be omitted if the
/// task has only one container.
pub fn find_target(
    cluster: Option<&str>,
    task: &str,
    container: Option<&str>,
    opt_in: OptIn,
    view: &State,
) -> Result<ExecTarget, ApiError> {
    let cluster = &name::active_cluster(cluster, view)?.name;
    let id = name::task(task, cluster, view)?;
    let task = view.task(id).filter(|task| task.cluster == *cluster && !task.is_stopped());
    let task = task.ok_or_else(|| ApiError::invalid("The referenced task was not found."))?;
    let names = view.task_definition(&task.definition);
    let names = names.map(|definition| &*definition.definition.container_definitions).unwrap_or_default();
    let container = match container.filter(|name| !name.is_empty()) {
        Some(wanted) => names.iter().find(|container| container.name() == wanted),
        None if names.len() > 1 => {
            let text =
                "Container name is required when running execute command on a task with multiple containers.";
            return Err(ApiError::invalid(text));
        }
        None => names.first(),
    };
    let container = container.ok_or_else(|| {
        ApiError::invalid(
            "The container name that you specified doesn't match the container name in the task.",
        )
    })?;
    if opt_in == OptIn::Required && !(is_enabled(task) && runs(task, container.name())) {
        return Err(ApiError::invalid(format!("{} {NOT_ENABLED_ADVICE}", phrase::EXEC_NOT_ENABLED)));
    }
    if !view.instance(task.instance).is_some_and(|instance| instance.has_agent()) {
        return Err(ApiError::new(Exception::TargetNotConnected, "The task's agent is not connected."));
    }
    Ok(ExecTarget { task: id, instance: task.instance, container: container.name().to_owned() })
}

/// Returns the name of the container that a request targets: `named`, or the task's only container if `named` is empty.
pub fn container<'a>(cluster: &str, task: &str, named: &'a str, view: &'a State) -> Option<&'a str> {
    if !named.is_empty() {
        return Some(named);
    }
    let id = name::task(task, &name::cluster(Some(cluster), view).ok()?, view).ok()?;
    let containers = &view.task_definition(&view.task(id)?.definition)?.definition.container_definitions;
    containers.first().filter(|_| containers.len() == 1).map(pb::ContainerDefinition::name)
}

/// The log destination for the output of an exec session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionLog {
    /// The name of the log group.
    pub group: String,
    /// The log group's region, if the log configuration specifies one.
    pub region: Option<String>,
    /// Whether the cluster's configuration requires this log group, so that the session fails if the group does not
    /// exist.
    pub is_required: bool,
}

/// Returns where to log the output of an exec session. Depending on the cluster's configuration, that is a dedicated
/// log group or the container's `awslogs` group. Returns `None` if logging is off or no group is configured.
pub fn session_log(exec_target: &ExecTarget, view: &State) -> Option<SessionLog> {
    let task = view.task(exec_target.task)?;
    let configuration = view.cluster(&task.cluster).and_then(|cluster| cluster.spec.configuration.as_ref());
    let execute = configuration.and_then(|known| known.execute_command_configuration.as_ref());
    match execute.map_or(pb::ExecuteCommandLogging::Unspecified, |execute| execute.logging()) {
        pb::ExecuteCommandLogging::None => None,
        pb::ExecuteCommandLogging::Override => {
            let log = execute.and_then(|execute| execute.log_configuration.as_ref())?;
            let group = log.cloud_watch_log_group_name().to_owned();
            (!group.is_empty()).then_some(SessionLog { group, region: None, is_required: true })
        }
        pb::ExecuteCommandLogging::Unspecified | pb::ExecuteCommandLogging::Default => {
            let definition = view.task_definition(&task.definition)?;
            let mut containers = definition.definition.container_definitions.iter();
            let log = containers
                .find(|container| container.name() == exec_target.container)?
                .log_configuration
                .as_ref();
            let log = log.filter(|log| log.log_driver() == pb::LogDriver::Awslogs)?;
            Some(SessionLog {
                group: log.options.get("awslogs-group")?.clone(),
                region: log.options.get("awslogs-region").cloned(),
                is_required: false,
            })
        }
    }
}

/// Returns the error for an exec session whose cluster requires a log group that does not exist.
pub fn missing_log_group(group: &str) -> ApiError {
    ApiError::invalid(format!(
        "The execute command failed because the log group {group} of the cluster's executeCommandConfiguration does not \
         exist. Create it and try again."
    ))
}

/// Returns whether a task was started with `enableExecuteCommand`.
pub fn is_enabled(task: &Task) -> bool {
    task.spec.as_ref().is_some_and(|spec| spec.enable_execute_command())
}

fn runs(task: &Task, container: &str) -> bool {
    let seen = task.observed.containers.iter().find(|seen| seen.name == container);
    seen.is_some_and(|seen| seen.last_status == ContainerStatus::Running)
}
