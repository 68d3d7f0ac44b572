//! The grace period after an upgrade, in which existing workloads keep the access rules from before [`LEVEL`].
//!
//! A workload leaves it with its next deployment. The operator ends it for all workloads by enforcing all roles.

use serde::{Deserialize, Serialize};

use crate::core::time::Timestamp;

/// The feature level that tightened the access rules.
pub const LEVEL: u32 = 22;

/// The state of the grace period. It is the same in all regions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grace {
    /// Some controllers are not upgraded yet, so everything is covered.
    #[default]
    Pending,
    /// The upgrade completed at this time. What was deployed until then is covered.
    Since(Timestamp),
    /// The operator has ended it, or the installation is new.
    Ended,
}

// === impl Grace ===

impl Grace {
    /// Returns whether something that was created at this time keeps the earlier rules.
    pub fn covers_time(self, created_at: Timestamp) -> bool {
        match self {
            Self::Pending => true,
            Self::Since(upgraded_at) => created_at <= upgraded_at,
            Self::Ended => false,
        }
    }

    pub fn is_pending(&self) -> bool {
        *self == Self::Pending
    }
}
