//! The limits of building and pushing. Those of archives are in `archive`, which stands alone.

use std::time::Duration;

/// A `docker` command that only looks something up. It is killed after its timeout, like the next two.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// `docker save`, which may copy gigabytes from a remote engine.
pub(super) const SAVE_TIMEOUT: Duration = Duration::from_secs(60 * 60);
/// `docker build`. Source: the job limit of GitHub Actions.
pub(super) const BUILD_TIMEOUT: Duration = Duration::from_secs(6 * 60 * 60);
/// Lines of a failed command's output in its error message.
pub(super) const ERROR_LINES: usize = 30;

/// Layers that are compressed or uploaded at once; others wait. Source: Docker's `max-concurrent-uploads` is 5.
pub(super) const PARALLEL_LAYERS: usize = 4;
/// How often the upload of one layer is started before the push fails.
pub(super) const UPLOAD_ATTEMPTS: u32 = 5;
/// How often a throttled request is sent before the push fails.
pub(super) const THROTTLED_ATTEMPTS: u32 = 8;
/// The largest part, whatever the controller suggests. Source: ECR's limit for `layerPartBlob`.
pub(super) const PART_BYTES: u64 = 20 << 20;
/// Layers whose compressed digests are cached; the oldest are dropped.
pub(super) const CACHED_LAYERS: usize = 2_000;
