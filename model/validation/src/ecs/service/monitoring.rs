//! Validates a service's `monitoring`. It is stored without effect: scaling reads the agents' samples, which are more
//! frequent than either resolution, and CloudWatch gets one value a minute.
//!
//! Source: ECS API, `MonitoringConfiguration`.

use berth_proto::ecs::v1 as pb;
use berth_types::core::error::ApiError;

/// The maximum number of configurations, and of names in each.
const ITEMS: usize = 5;

/// Returns the configuration to store. An empty one is stored as none.
pub(super) fn parse(
    given: Option<&pb::MonitoringConfiguration>,
) -> Result<Option<pb::MonitoringConfiguration>, ApiError> {
    let Some(given) = given.filter(|given| !given.metric_configurations.is_empty()) else { return Ok(None) };
    if given.metric_configurations.len() > ITEMS {
        return Err(ApiError::invalid(format!("metricConfigurations can have at most {ITEMS} items.")));
    }
    for configuration in &given.metric_configurations {
        let names = &configuration.metric_names;
        let is_known = |name: &String| matches!(name.as_str(), "CPUUtilization" | "MemoryUtilization");
        if !(1..=ITEMS).contains(&names.len()) || !names.iter().all(is_known) {
            return Err(ApiError::invalid(
                "metricNames must list CPUUtilization, MemoryUtilization or both.",
            ));
        }
        if !matches!(configuration.resolution_seconds(), 20 | 60) {
            return Err(ApiError::invalid("resolutionSeconds must be 20 or 60."));
        }
    }
    Ok(Some(given.clone()))
}
