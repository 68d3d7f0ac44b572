//! Validates a service's `availabilityZoneRebalancing` setting and applies its default.
//!
//! Source: ECS API. If omitted, the setting is ENABLED in CreateService and unchanged in UpdateService.

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::strategy::ineligibility_reason;
use berth_types::core::enums::member;
use berth_types::core::error::ApiError;
use berth_types::core::wire::Wire;
use berth_types::ecs::service::Service;

/// Returns a new service with its rebalancing setting filled in. If the service cannot be rebalanced, the default is
/// DISABLED and an explicit ENABLED is an error.
pub(super) fn with_default(requested: Option<i32>, service: Service) -> Result<Service, ApiError> {
    use pb::AvailabilityZoneRebalancing::{Disabled, Enabled};
    let setting = match parse_setting(requested)? {
        Some(Enabled) => check(&service).map(|()| Enabled)?,
        Some(Disabled) => Disabled,
        None if ineligibility_reason(&service).is_none() => Enabled,
        None => Disabled,
        Some(pb::AvailabilityZoneRebalancing::Unspecified) => Disabled,
    };
    let mut spec = service.spec.to_owned_message();
    spec.availability_zone_rebalancing = Some(setting.into());
    Ok(Service { spec: Wire::new(spec), ..service })
}

/// Parses a request's `availabilityZoneRebalancing`. Returns `None` if it is omitted.
pub(super) fn parse_setting(
    requested: Option<i32>,
) -> Result<Option<pb::AvailabilityZoneRebalancing>, ApiError> {
    member::<pb::AvailabilityZoneRebalancing>("availabilityZoneRebalancing", requested)
}

/// Returns an error if the service does not support Availability Zone rebalancing.
pub(super) fn check(service: &Service) -> Result<(), ApiError> {
    let Some(why) = ineligibility_reason(service) else { return Ok(()) };
    Err(ApiError::invalid(format!("Availability Zone rebalancing cannot be ENABLED for the service: {why}.")))
}
