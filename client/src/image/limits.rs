//! Limits on building and pushing images. The limits on image archives are defined in the `archive` module, because
//! that module cannot import other modules.

use std::time::Duration;

/// The timeout of a `docker` command that only looks something up. A command that exceeds its timeout is killed.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
// Manual section: CLI.
/// The timeout of `docker save`, which may copy gigabytes from a remote Docker daemon.
pub(super) const SAVE_TIMEOUT: Duration = Duration::from_secs(60 * 60);
// Manual section: CLI.
/// The timeout of `docker build`. Source: the job limit of GitHub Actions.
pub(super) const BUILD_TIMEOUT: Duration = Duration::from_secs(6 * 60 * 60);
/// The age at which a temporary tag is removed by another build. It exceeds the timeouts of a build and its export.
pub(super) const TEMPORARY_TAG_LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);
/// How long Docker may take to connect to the loopback registry. After that, the image is exported with `docker save`.
pub(super) const LOOPBACK_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of uploads and manifests that the loopback registry accepts. An image has at most 127 layers.
pub(super) const LOOPBACK_OBJECTS: usize = 512;
/// The number of lines of a failed command's output that its error message includes.
pub(super) const ERROR_LINES: usize = 30;

/// The number of layers that are compressed or uploaded at once; others wait. Source: Docker's `max-concurrent-uploads`
/// is 5.
pub(super) const PARALLEL_LAYERS: usize = 4;
/// The number of attempts to upload one layer before the push fails.
pub(super) const UPLOAD_ATTEMPTS: u32 = 5;
/// The maximum size of an upload part, even if the controller suggests more. Source: ECR's limit for `layerPartBlob`.
pub(super) const PART_BYTES: u64 = 20 << 20;
/// The maximum number of layers in the digest cache; the oldest are dropped.
pub(super) const CACHED_LAYERS: usize = 2_000;
/// The maximum number of built images in the cache; the oldest are dropped.
pub(super) const CACHED_IMAGES: usize = 50;
