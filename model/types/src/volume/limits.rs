//! The limits of persistent volumes, and what happens when each is reached.
//!
//! Manual section: ECS.

use std::time::Duration;

/// The maximum number of attempts to copy a volume. After that the move fails, so that the volume's services start
/// again.
pub const VOLUME_COPY_ATTEMPTS: u32 = 5;

/// The shortest interval between scheduled backups. A shorter one is rejected.
pub const SHORTEST_BACKUP_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The longest interval between scheduled backups. A longer one is rejected.
pub const LONGEST_BACKUP_INTERVAL: Duration = Duration::from_secs(366 * 24 * 3_600);

/// How long a machine of a group is kept after its volume was restored on another host. Then it can be removed.
pub const OLD_COPY_RETENTION: Duration = Duration::from_secs(7 * 24 * 3_600);
