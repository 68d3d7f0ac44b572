//! The limits of archives.
//!
//! Manual section: ECS.

use std::time::Duration;

/// The maximum size of a project's mounted file or folder, as a tar archive. A larger one is rejected.
pub const ARCHIVE_BYTES: u64 = 128 << 20;
/// The maximum number of a project's files and folders that one task definition mounts. More are rejected.
pub const ARCHIVES_PER_DEFINITION: usize = 64;
/// How long a project's files are retained after their upload, even if nothing uses them.
pub const RETENTION: Duration = Duration::from_secs(7 * 24 * 3_600);
// Not in the manual.
/// The size of every part but the last. It fits into one request.
pub const PART_BYTES: u64 = 2 << 20;
