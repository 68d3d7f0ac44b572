//! Limits on Auto Scaling groups and their machines.

/// The maximum number of Auto Scaling groups in a region. Creating more is rejected. Source: EC2 Auto Scaling quotas.
pub const GROUPS: usize = 500;
/// The largest allowed `MaxSize`, which equals the limit on joined hosts.
pub const GROUP_SIZE: u32 = crate::host::limits::HOSTS;
/// The number of scaling activities retained per group. Beyond it, the oldest finished activity is removed.
pub const ACTIVITIES: usize = 200;
/// The number of instance refreshes retained per group. Beyond it, the oldest is removed.
pub const REFRESHES: usize = 20;
/// The maximum number of machines in one `Launch` or `Retire` command. The next planning round handles the rest.
pub const MACHINES_PER_COMMAND: usize = 200;
/// The maximum stored size of a driver's message or console output. Longer text is truncated.
pub const MESSAGE_BYTES: usize = 2_000;
/// The number of consecutive failed launches after which a group backs off.
pub const FAILED_LAUNCHES: u32 = 3;
/// The maximum number of orphaned machines recorded per driver. Further orphans are recorded once these are deleted.
pub const ORPHANS: usize = 100;
