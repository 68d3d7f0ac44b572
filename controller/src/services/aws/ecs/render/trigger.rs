//! Tells which monitor has failed a deployment.
//!
//! A stored deployment has only its reason, in the words that the scheduler's `service::events` takes from ECS. Controllers
//! of earlier versions write the same words, so the text has to decide, and is read only here.

use berth_proto::convention::phrase;
use berth_types::ecs::service::rollout::ServiceDeployment;

/// A monitor that can fail a deployment.
#[derive(Clone, Copy)]
pub(super) enum Trigger<'a> {
    CircuitBreaker,
    /// The alarm with this name.
    Alarm(&'a str),
}

impl Trigger<'_> {
    pub(super) fn has_failed(self, deployment: &ServiceDeployment) -> bool {
        let reason =
            deployment.rollback.as_ref().map_or(&deployment.status_reason, |rollback| &rollback.reason);
        match self {
            Self::CircuitBreaker => reason.contains(phrase::CIRCUIT_BREAKER),
            Self::Alarm(name) => reason.contains(&phrase::alarm_detected(name)),
        }
    }
}
