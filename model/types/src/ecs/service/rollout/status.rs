//! What the statuses and stages of a service deployment mean.

use super::{HookStatus, ServiceDeploymentStatus, Stage};

// === impl ServiceDeploymentStatus ===

impl ServiceDeploymentStatus {
    /// Returns whether this is a terminal status.
    pub const fn is_terminal(self) -> bool {
        match self {
            Self::Pending
            | Self::InProgress
            | Self::StopRequested
            | Self::RollbackRequested
            | Self::RollbackInProgress => false,
            Self::Stopped | Self::Successful | Self::RollbackSuccessful | Self::RollbackFailed => true,
        }
    }
}

// === impl Stage ===

impl Stage {
    /// Returns the stage as the ECS API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ReconcileService => "RECONCILE_SERVICE",
            Self::PreScaleUp => "PRE_SCALE_UP",
            Self::ScaleUp => "SCALE_UP",
            Self::PostScaleUp => "POST_SCALE_UP",
            Self::TestTrafficShift => "TEST_TRAFFIC_SHIFT",
            Self::PostTestTrafficShift => "POST_TEST_TRAFFIC_SHIFT",
            Self::PreProductionTrafficShift => "PRE_PRODUCTION_TRAFFIC_SHIFT",
            Self::ProductionTrafficShift => "PRODUCTION_TRAFFIC_SHIFT",
            Self::PostProductionTrafficShift => "POST_PRODUCTION_TRAFFIC_SHIFT",
            Self::BakeTime => "BAKE_TIME",
            Self::CleanUp => "CLEAN_UP",
        }
    }
}

// === impl HookStatus ===

impl HookStatus {
    /// Returns whether this is a terminal status.
    pub const fn is_terminal(self) -> bool {
        match self {
            Self::AwaitingAction | Self::InProgress => false,
            Self::Succeeded | Self::Failed | Self::TimedOut => true,
        }
    }
}
