//! Validates requests for container instances, from agents and from operators.

use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::ecs::view::fit::InstanceLoad;
use berth_state::ecs::view::name;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::core::limits::NAMES_PER_DESCRIBE;
use berth_types::core::{enums, page};
use berth_types::ecs::command::SetInstanceStatus;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::limits::INSTANCES_PER_UPDATE;
use berth_types::ecs::placement::parse;

use crate::{Accepted, DescribeResult, ListResult, check_names};

pub use attributes::{delete_attributes, list_attributes, put_attributes};
pub use register::{from_hello, instance_network, register};

mod attributes;
pub mod register;

/// The result of validating UpdateContainerInstancesState.
#[derive(Clone, Debug, PartialEq)]
pub struct StateUpdate {
    /// The instances to update, in request order.
    pub ids: Vec<InstanceId>,
    /// A failure for each requested instance that is missing or INACTIVE.
    pub failures: Vec<pb::Failure>,
    /// The command to propose. `None` if no instance was found.
    pub command: Option<Command>,
}

/// Validates UpdateContainerInstancesState. An instance that is missing or INACTIVE yields a failure entry instead of
/// an error.
pub fn update_state(
    request: &pb::UpdateContainerInstancesStateRequest,
    view: &State,
) -> Result<StateUpdate, ApiError> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    check_names("Container instances", &request.container_instances, INSTANCES_PER_UPDATE)?;
    let status = match enums::member("status", request.status)? {
        Some(pb::ContainerInstanceStatus::Active) => InstanceStatus::Active,
        Some(pb::ContainerInstanceStatus::Draining) => InstanceStatus::Draining,
        None
        | Some(
            pb::ContainerInstanceStatus::Unspecified
            | pb::ContainerInstanceStatus::Registering
            | pb::ContainerInstanceStatus::Deregistering
            | pb::ContainerInstanceStatus::RegistrationFailed,
        ) => return Err(ApiError::invalid("Container instance status should be one of [ACTIVE,DRAINING].")),
    };
    let (mut ids, mut failures) = (Vec::new(), Vec::new());
    for reference in &request.container_instances {
        let id = name::instance(reference, cluster, view)?;
        match view.instance(id).filter(|instance| instance.cluster == *cluster) {
            Some(instance) if instance.status != InstanceStatus::Inactive => ids.push(id),
            Some(_) => failures.push(failure(view, cluster, id, "INACTIVE")),
            None => failures.push(failure(view, cluster, id, "MISSING")),
        }
    }
    let command =
        (!ids.is_empty()).then(|| Command::SetInstanceStatus(SetInstanceStatus::new(ids.clone(), status)));
    Ok(StateUpdate { ids, failures, command })
}

/// Validates DeregisterContainerInstance. The check for running tasks happens later, when the command is applied.
pub fn deregister(request: &pb::DeregisterContainerInstanceRequest, view: &State) -> Accepted<InstanceId> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    let reference = request.container_instance.as_deref().filter(|text| !text.is_empty());
    let reference = reference.ok_or_else(|| ApiError::invalid("Container instance can not be blank."))?;
    let id = name::instance(reference, cluster, view)?;
    if view.instance(id).is_none_or(|instance| instance.cluster != *cluster) {
        return Err(ApiError::invalid("The referenced container instance was not found."));
    }
    let needs_force =
        !request.force() && view.instance(id).is_some_and(|it| it.status != InstanceStatus::Inactive);
    if needs_force && let Some(volume) = view.volumes().find(|volume| volume.host == Some(id)) {
        return Err(ApiError::invalid(format!(
            "Found the persistent volume {} on the instance. Move, release or delete it, or use force.",
            volume.name
        )));
    }
    Ok((id, Command::DeregisterInstance { id, force: request.force() }))
}

/// Serves DescribeContainerInstances.
pub fn describe<'a>(
    request: &pb::DescribeContainerInstancesRequest,
    view: &'a State,
) -> DescribeResult<'a, Arc<ContainerInstance>> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    enums::members::<pb::ContainerInstanceField>("include", &request.include)?;
    check_names("Container instances", &request.container_instances, NAMES_PER_DESCRIBE)?;
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for reference in &request.container_instances {
        let id = name::instance(reference, cluster, view)?;
        match view.instance(id).filter(|instance| instance.cluster == *cluster) {
            Some(instance) => found.push(instance),
            None => failures.push(failure(view, cluster, id, "MISSING")),
        }
    }
    Ok((found, failures))
}

/// Serves ListContainerInstances. Without a status filter, returns all instances that are not INACTIVE.
pub fn list(request: &pb::ListContainerInstancesRequest, view: &State) -> ListResult<InstanceId> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, page::DEFAULT_RESULTS)?;
    let filter = request.filter.as_deref().filter(|filter| !filter.is_empty());
    let filter = filter.map(|text| parse::expression("filter", text)).transpose()?;
    let status = enums::member::<pb::ContainerInstanceStatus>("status", request.status)?;
    let matches = |instance: &&Arc<ContainerInstance>| match status {
        None => instance.status != InstanceStatus::Inactive,
        Some(wanted) => instance.status.as_str() == berth_proto::AwsName::aws_name(wanted),
    };
    let fulfils = |instance: &&Arc<ContainerInstance>| {
        filter.as_ref().is_none_or(|filter| filter.evaluate(&InstanceLoad::of(view, instance)))
    };
    let instances = view.instances_after(cluster, bounds.after()?);
    let ids = instances.filter(matches).filter(fulfils).map(|instance| instance.id);
    Ok(bounds.take(ids, InstanceId::to_string))
}

fn failure(view: &State, cluster: &ClusterName, id: InstanceId, reason: &str) -> pb::Failure {
    crate::failure(view.scope().container_instance(cluster, id), reason, None)
}

/// Returns the error for UpdateContainerAgent, which always fails: operators update agents themselves, not through the
/// API.
pub fn agent_update_error(request: &pb::UpdateContainerAgentRequest, view: &State) -> ApiError {
    let find = || {
        let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
        let id = name::instance(request.container_instance(), cluster, view)?;
        Ok(view.instance(id).filter(|instance| instance.cluster == *cluster))
    };
    match find() {
        Err(error) => error,
        Ok(None) => ApiError::client("The referenced container instance was not found."),
        Ok(Some(_)) => {
            let text = "There is no update available for your container agent.";
            ApiError::new(Exception::NoUpdateAvailable, text)
        }
    }
}
