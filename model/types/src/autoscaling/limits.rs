//! Limits on Auto Scaling groups and their machines.
//!
//! Manual section: Auto Scaling groups.

/// The maximum number of Auto Scaling groups in a region. Creating more is rejected. Source: EC2 Auto Scaling quotas.
pub const GROUPS: usize = 500;
/// The largest allowed `MaxSize` of a group. It equals the maximum number of hosts that can join an installation.
pub const GROUP_SIZE: u32 = crate::host::limits::HOSTS;
/// The number of scaling activities retained per group. When a group has more, its oldest finished activity is removed.
pub const ACTIVITIES: usize = 200;
/// The number of instance refreshes retained per group. When a group has more, its oldest refresh is removed.
pub const REFRESHES: usize = 20;
// Not in the manual.
/// The maximum number of machines in one `Launch` or `Retire` command. The planner's next run handles the remaining
/// machines.
pub const MACHINES_PER_COMMAND: usize = 200;
/// The maximum stored size of a driver's message or console output. Longer text is truncated.
pub const MESSAGE_BYTES: usize = 2_000;
/// The number of consecutive failed launches after which a group backs off.
pub const FAILED_LAUNCHES: u32 = 3;
// Not in the manual.
/// The maximum number of orphaned machines recorded per driver. Further orphans are recorded once the recorded ones
/// have been deleted.
pub const ORPHANS: usize = 100;
