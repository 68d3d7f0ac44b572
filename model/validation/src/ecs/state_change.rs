//! Validates the API calls that Amazon's ECS agent makes.
//!
//! Berth's agents report through their sessions, which are the only writers of observed state. A report that arrives
//! through these calls is acknowledged if it matches the observed state, and rejected if it would change it.

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::id::ClusterName;
use berth_types::ecs::task::{ContainerStatus, Task};

use crate::unsupported;

/// The `acknowledgment` value that ECS returns.
pub const ACKNOWLEDGMENT: &str = "ACCEPT";

/// Validates DiscoverPollEndpoint. If the request names a container instance, that instance must exist.
pub fn discover(request: &pb::DiscoverPollEndpointRequest, view: &State) -> Result<(), ApiError> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    let Some(reference) = request.container_instance.as_deref().filter(|text| !text.is_empty()) else {
        return Ok(());
    };
    let id = name::instance(reference, cluster, view)?;
    match view.instance(id).filter(|instance| instance.cluster == *cluster) {
        Some(_) => Ok(()),
        None => Err(ApiError::client("The referenced container instance was not found.")),
    }
}

/// Validates SubmitTaskStateChange.
pub fn task(request: &pb::SubmitTaskStateChangeRequest, view: &State) -> Result<(), ApiError> {
    let cluster = name::active_cluster(request.cluster.as_deref(), view)?.name.clone();
    let task = find_task(request.task(), &cluster, view)?;
    let same = |change: &pb::ContainerStateChange| {
        matches_observed(task, change.container_name(), change.status(), change.exit_code)
    };
    let status = request.status();
    let is_news = !status.is_empty() && status != task.observed.last_status.as_str();
    if is_news || !request.containers.iter().all(same) || !request.managed_agents.is_empty() {
        return Err(unsupported_change());
    }
    reject_attachments(&request.attachments)
}

/// Validates SubmitContainerStateChange.
pub fn container(request: &pb::SubmitContainerStateChangeRequest, view: &State) -> Result<(), ApiError> {
    let cluster = name::active_cluster(request.cluster.as_deref(), view)?.name.clone();
    let task = find_task(request.task(), &cluster, view)?;
    if matches_observed(task, request.container_name(), request.status(), request.exit_code) {
        return Ok(());
    }
    Err(unsupported_change())
}

/// Validates SubmitAttachmentStateChanges.
pub fn attachments(request: &pb::SubmitAttachmentStateChangesRequest, view: &State) -> Result<(), ApiError> {
    name::active_cluster(request.cluster.as_deref(), view)?;
    if request.attachments.is_empty() {
        return Err(ApiError::invalid("attachments can not be empty."));
    }
    reject_attachments(&request.attachments)
}

fn find_task<'a>(reference: &str, cluster: &ClusterName, view: &'a State) -> Result<&'a Task, ApiError> {
    let id = name::task(reference, cluster, view)?;
    let task = view.task(id).filter(|task| task.cluster == *cluster);
    task.map(|task| &**task).ok_or_else(|| ApiError::client("The referenced task was not found."))
}

fn matches_observed(task: &Task, name: &str, status: &str, exit_code: Option<i32>) -> bool {
    let mut containers = task.observed.containers.iter();
    containers.find(|container| container.name == name).is_some_and(|container| {
        let known = match container.last_status {
            ContainerStatus::Pending => "PENDING",
            ContainerStatus::Running => "RUNNING",
            ContainerStatus::Stopped => "STOPPED",
        };
        status == known && (exit_code.is_none() || exit_code == container.exit_code)
    })
}

fn reject_attachments(attachments: &[pb::AttachmentStateChange]) -> Result<(), ApiError> {
    if attachments.is_empty() { Ok(()) } else { Err(unsupported("An attachment")) }
}

fn unsupported_change() -> ApiError {
    unsupported("A state change from outside the session of the task's agent")
}
