//! The HEALTHCHECK that a container inherits from its image (docs/design/deployments.md).
//!
//! Workers often inherit a check that only their application's web server can pass. So the check counts only for a service
//! that has passed it once, only during deployments, and never stops a task.

use berth_proto::convention::IMAGE_HEALTH_LABEL;
use berth_proto::ecs::v1 as pb;

use super::service::Service;
use super::task::{Health, Task};

/// The feature level from which the results are stored.
pub const LEVEL: u32 = 32;

/// Returns whether a container runs its image's HEALTHCHECK, should the image have one.
pub fn is_inherited(container: &pb::ContainerDefinition) -> bool {
    container.health_check.is_none()
        && container.docker_labels.get(IMAGE_HEALTH_LABEL).is_some_and(|value| value == "true")
}

/// Returns whether a task may not yet take the place of another version.
pub fn is_awaited(service: &Service, task: &Task) -> bool {
    service.records.has_passed_image_check
        && task.observed.image_health.is_some_and(|health| health != Health::Healthy)
        && (service.deployments.len() > 1 || service.records.current().is_some())
}

/// Returns whether a task has failed a check that its version must pass.
pub fn has_failed(service: &Service, task: &Task) -> bool {
    is_awaited(service, task) && task.observed.image_health == Some(Health::Unhealthy)
}
