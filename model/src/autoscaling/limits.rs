//! Limits of groups and machines.

/// Groups of a region; another is rejected. Source: EC2 Auto Scaling quotas.
pub const GROUPS: usize = 500;
/// The largest `MaxSize`. It is the limit of hosts that have joined.
pub const GROUP_SIZE: u32 = crate::host::limits::HOSTS;
/// Activities of a group; the oldest that has ended is removed.
pub const ACTIVITIES: usize = 200;
/// Instance refreshes of a group; the oldest is removed.
pub const REFRESHES: usize = 20;
/// Machines of one `Launch` or `Retire`; the next plan continues.
pub const MACHINES_PER_COMMAND: usize = 200;
/// Bytes of a driver's message or console output that are stored; the rest is cut.
pub const MESSAGE_BYTES: usize = 2_000;
/// Launches that fail in a row before the group backs off.
pub const FAILED_LAUNCHES: u32 = 3;
/// Orphans of a driver that are recorded; others follow when these are gone.
pub const ORPHANS: usize = 100;
