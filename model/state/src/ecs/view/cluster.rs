//! Checks whether a cluster is empty and can be deleted.

use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ClusterName;
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::service::ServiceStatus;

use crate::state::State;

/// Returns the matching ECS exception if a cluster still has daemons, services, tasks, capacity providers or container
/// instances.
pub fn check_empty(state: &State, name: &ClusterName) -> Result<(), ApiError> {
    let refuse = |exception, message: &str| Err(ApiError::new(exception, message));
    if super::daemon::services_in(name, state).next().is_some() {
        return refuse(
            Exception::ClusterContainsServices,
            "The Cluster cannot be deleted while Daemons are active.",
        );
    }
    if state.services_in(name).any(|service| service.status != ServiceStatus::Inactive) {
        return refuse(
            Exception::ClusterContainsServices,
            "The Cluster cannot be deleted while Services are active.",
        );
    }
    if state.tasks_in(name).any(|task| !task.is_stopped()) {
        return refuse(
            Exception::ClusterContainsTasks,
            "The Cluster cannot be deleted while Tasks are active.",
        );
    }
    if let Some(provider) = super::capacity_provider::owned_by(state, name).next() {
        let message =
            format!("The Cluster cannot be deleted while it has the capacity provider {}.", provider.name);
        return refuse(Exception::ClusterContainsCapacityProvider, &message);
    }
    if state.instances_in(name).any(|instance| instance.status != InstanceStatus::Inactive) {
        return refuse(
            Exception::ClusterContainsContainerInstances,
            "The Cluster cannot be deleted while Container Instances are active or draining.",
        );
    }
    Ok(())
}
