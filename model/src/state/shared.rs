//! What `apply` passes from the installation to the commands of a region.

use super::Installation;
use crate::core::id::Region;
use crate::core::time::Timestamp;

/// From this feature level on, commands in every region see [`Shared`].
pub(crate) const SHARED_LEVEL: u32 = 18;

/// What a command in a region may know of the installation.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shared {
    /// The feature level.
    pub(crate) level: u32,
    /// When the newest command before this one was issued.
    pub(crate) newest: Timestamp,
}

// === impl Shared ===

impl Shared {
    /// What the commands of `region` see, `None` being the home region.
    pub(crate) fn of(installation: &Installation, region: Option<&Region>) -> Self {
        // Earlier versions saw zeros in other regions. Their entries must have the same effect in every replay.
        if region.is_some() && installation.level < SHARED_LEVEL {
            return Self::default();
        }
        Self { level: installation.level, newest: installation.newest }
    }
}
