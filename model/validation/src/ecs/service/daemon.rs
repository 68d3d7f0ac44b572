//! Rejects settings that do not apply to a DAEMON service, whose task count and placement follow from the cluster's
//! instances.
//!
//! Source: ECS API, `schedulingStrategy`.

use berth_proto::ecs::v1 as pb;
use berth_types::core::error::ApiError;
use berth_types::ecs::capacity_provider::is_custom;
use berth_types::ecs::service::DeploymentBounds;
use berth_types::ecs::service::task_set::Controller;

/// The default deployment percentages of a DAEMON service: on all hosts at once, the old task stops before the new one
/// starts.
pub(super) const BOUNDS: DeploymentBounds =
    DeploymentBounds { minimum_healthy_percent: 0, maximum_percent: 100 };

/// Rejects the EXTERNAL deployment controller, because only REPLICA services can have task sets.
pub(super) fn check_controller(controller: Controller) -> Result<(), ApiError> {
    match controller {
        Controller::Ecs => Ok(()),
        Controller::External => Err(ApiError::invalid(
            "The daemon scheduling strategy does not support the EXTERNAL deployment controller.",
        )),
    }
}

/// Rejects a capacity provider strategy that names user-created providers.
pub(super) fn check_strategy(strategy: &[pb::CapacityProviderStrategyItem]) -> Result<(), ApiError> {
    if is_custom(strategy) {
        return Err(ApiError::invalid(
            "The daemon scheduling strategy does not support a capacity provider strategy. Use a launch type, or a \
             managed daemon.",
        ));
    }
    Ok(())
}

/// Rejects settings that only a REPLICA service can have.
pub(super) fn check(
    desired_count: Option<i32>,
    strategy: &[pb::PlacementStrategy],
    bounds: DeploymentBounds,
) -> Result<(), ApiError> {
    let refuse = |what: &str, remove: &str| {
        let message = format!(
            "The daemon scheduling strategy does not support {what} for services. Remove the {remove} and try again."
        );
        Err(ApiError::invalid(message))
    };
    if desired_count.is_some() {
        return refuse("a desired count", "desired count value");
    }
    if !strategy.is_empty() {
        return refuse("placement strategies", "placement strategy");
    }
    if bounds.maximum_percent != BOUNDS.maximum_percent {
        return refuse("a maximumPercent other than 100", "maximumPercent value");
    }
    Ok(())
}
