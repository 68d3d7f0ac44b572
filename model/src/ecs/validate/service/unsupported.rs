//! What ECS can do for a service and this deployment cannot yet.

use berth_proto::ecs::v1 as pb;

use crate::core::enums::member;
use crate::core::error::ApiError;
use crate::validate::unsupported;

/// Members that CreateService and UpdateService share, as far as they were given.
#[derive(Default)]
pub(super) struct Extras<'a> {
    pub(super) scheduling: Option<i32>,
    pub(super) controller: Option<&'a pb::DeploymentController>,
    pub(super) lattice: &'a [pb::VpcLatticeConfiguration],
    pub(super) monitoring: Option<&'a pb::MonitoringConfiguration>,
    pub(super) grace_period_seconds: Option<i32>,
}

// === impl Extras ===

impl Extras<'_> {
    /// Refuses the first one that would have an effect. What only says that a feature is off is no request for it.
    pub(super) fn check(&self) -> Result<(), ApiError> {
        member::<pb::SchedulingStrategy>("schedulingStrategy", self.scheduling)?;
        let controller = self.controller.and_then(|controller| controller.r#type);
        member::<pb::DeploymentControllerType>("deploymentController.type", controller)?;
        if self.grace_period_seconds.is_some_and(|seconds| seconds < 0) {
            return Err(ApiError::invalid("healthCheckGracePeriodSeconds must not be negative."));
        }
        let asked = [
            (!self.lattice.is_empty(), "A service with vpcLatticeConfigurations"),
            (
                self.monitoring.is_some_and(|monitoring| !monitoring.metric_configurations.is_empty()),
                "A service with monitoring",
            ),
        ];
        match asked.into_iter().find(|(asked, _)| *asked) {
            Some((_, what)) => Err(unsupported(what)),
            None => Ok(()),
        }
    }
}
