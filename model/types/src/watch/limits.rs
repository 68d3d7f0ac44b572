//! Limits of watches.

use std::time::Duration;

// Manual section: Installation.
/// The maximum number of open WatchResources streams on one controller. Further ones get ThrottlingException.
pub const OPEN_WATCHES: usize = 4_096;

// Manual section: Installation.
/// How long a controller keeps a change for watchers. An older cursor gets CursorExpiredException.
pub const WATCH_HISTORY: Duration = Duration::from_secs(300);

// Manual section: Installation.
/// The maximum number of revisions that a controller keeps for watchers. Large revisions count several times.
pub const WATCH_REVISIONS: usize = 2_000;

/// A revision counts once more for each this many changes, because each change keeps old nodes of the state's maps.
pub const CHANGES_PER_REVISION: usize = 8;

/// With the largest resources, this many events fit into the 4 MiB that gRPC clients accept by default.
pub const EVENTS_PER_RESPONSE: usize = 32;

/// How often an idle watch confirms that its controller has a quorum, and sends its cursor.
pub const HEARTBEAT: Duration = Duration::from_secs(5);
