//! The limits of projects.

use std::time::Duration;

/// The services of one project. A larger one is rejected.
pub const SERVICES: usize = 500;

/// The size of a request that deploys a project, without its images and archives.
pub const REQUEST_BYTES: usize = 2 << 20;

/// The size of a release's content once it is compressed and encrypted. A log entry holds it twice.
pub const STORED_BYTES: usize = 640 << 10;

/// The ended releases that a project keeps. The last successful one is kept in any case.
pub const KEPT_RELEASES: usize = 10;

/// The releases of a project that have not ended. A further one is rejected.
pub const OPEN_RELEASES: usize = 50;

/// The notes and the differences of a release. Further ones are dropped.
pub const LINES: usize = 500;

/// The steps of a release that the history keeps. Further ones are carried out, but not shown.
pub const SHOWN_STEPS: usize = 2_000;

/// The characters of a commit's subject, and of a caller's name, that a release keeps.
pub const SUBJECT_LENGTH: usize = 200;

/// The remotes, and the root commits, of the repository in a request. More are rejected.
pub const REPOSITORY_ENTRIES: usize = 8;

/// The remotes, and the root commits, that a project remembers. Those of the newest request are always among them.
pub const KEPT_REPOSITORY_ENTRIES: usize = 16;

/// The length of a repository's remote, or of the project's folder in it. A longer one is rejected.
pub const REPOSITORY_PATH_BYTES: usize = 1_024;

/// How long a release may take by default.
pub const DEFAULT_TIME: Duration = Duration::from_hours(1);

/// How long a release may take at most. Its rollback must still end within the day for which a stored caller is valid.
pub const LONGEST_TIME: Duration = Duration::from_hours(20);

/// How long a new version is watched by default, after it has become stable.
pub const DEFAULT_BAKE_TIME: Duration = Duration::from_secs(60);

/// How long a new version is watched at most, after it has become stable.
pub const LONGEST_BAKE_TIME: Duration = Duration::from_hours(1);

/// How long after its last release a project without services or stacks is kept.
pub const EMPTY_RETENTION: Duration = Duration::from_hours(1);
