//! Rejects ECS service features that Berth does not support.

use berth_proto::ecs::v1 as pb;
use berth_types::core::enums::member;
use berth_types::core::error::ApiError;

use crate::unsupported;

/// The optional fields of CreateService and UpdateService that are checked for invalid values and unsupported features.
#[derive(Default)]
pub(super) struct Extras<'a> {
    pub(super) scheduling: Option<i32>,
    pub(super) controller: Option<&'a pb::DeploymentController>,
    pub(super) lattice: &'a [pb::VpcLatticeConfiguration],
    pub(super) grace_period_seconds: Option<i32>,
}

// === impl Extras ===

impl Extras<'_> {
    /// Rejects invalid values and unsupported features. An empty setting does not enable a feature, so it is accepted.
    pub(super) fn check(&self) -> Result<(), ApiError> {
        member::<pb::SchedulingStrategy>("schedulingStrategy", self.scheduling)?;
        let controller = self.controller.and_then(|controller| controller.r#type);
        member::<pb::DeploymentControllerType>("deploymentController.type", controller)?;
        if self.grace_period_seconds.is_some_and(|seconds| seconds < 0) {
            return Err(ApiError::invalid("healthCheckGracePeriodSeconds must not be negative."));
        }
        if self.lattice.is_empty() {
            Ok(())
        } else {
            Err(unsupported("A service with vpcLatticeConfigurations"))
        }
    }
}
