//! The installation-wide values that `apply` passes to the commands of a region.

use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;

use super::Installation;

/// The feature level from which commands in every region can read the installation-wide values in [`SharedValues`].
pub const SHARED_LEVEL: u32 = 18;

/// The installation-wide values that a command in a region may read.
#[derive(Clone, Copy, Debug, Default)]
pub struct SharedValues {
    /// The installation's feature level, which determines the commands that may be written to the Raft log.
    pub(crate) level: u32,
    /// The timestamp of the newest command that precedes the command being applied.
    pub(crate) last_command_at: Timestamp,
}

// === impl SharedValues ===

impl SharedValues {
    /// Returns values for commands that are only tried, on a copy of a region.
    pub fn for_trial(level: u32, now: Timestamp) -> Self {
        Self { level, last_command_at: now }
    }

    /// Returns the values that commands in `region` see. `None` means the home region.
    pub fn of(installation: &Installation, region: Option<&Region>) -> Self {
        // Below the feature level `SHARED_LEVEL`, commands outside the home region saw a zero level and a zero
        // timestamp. Keep that behaviour, so that old Raft log entries have the same effect when they are replayed.
        if region.is_some() && installation.level < SHARED_LEVEL {
            return Self::default();
        }
        Self { level: installation.level, last_command_at: installation.newest }
    }
}
