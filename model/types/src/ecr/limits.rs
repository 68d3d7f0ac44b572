//! The limits of the registry. A request that exceeds one is rejected.
//!
//! Manual section: ECR.

use std::time::Duration;

/// The maximum number of repositories in a region.
pub const REPOSITORIES: usize = 10_000;
/// The maximum number of images in a repository.
pub const IMAGES_PER_REPOSITORY: usize = 20_000;
/// The maximum number of tags on an image. Source: ECR quotas.
pub const TAGS_PER_IMAGE: usize = 1_000;
/// The maximum number of layers in an image, or of manifests in an index. Source: ECR quotas.
pub const REFERENCES_PER_IMAGE: usize = 4_200;
/// The maximum total of images, tags, layers and references between them in a region. It bounds the registry's share of
/// the state.
pub const ENTRIES: usize = 1_000_000;
/// The number of bytes of annotations that count as one item towards the limit on images, tags, layers and references,
/// [`ENTRIES`].
pub const BYTES_PER_ENTRY: usize = 100;
/// The maximum size of a manifest. Source: OCI Distribution Specification, "at least 4 megabytes".
pub const MANIFEST_BYTES: usize = 4_000_000;
/// The maximum size of the annotations of a manifest with a `subject`. They are stored in the state, for the referrers
/// API.
pub const ANNOTATION_BYTES: usize = 64 << 10;
/// The maximum length of a media type. Source: RFC 6838.
pub const MEDIA_TYPE_LENGTH: usize = 255;
/// The maximum size of one `UploadLayerPart` part.
///
/// It must still fit in a request after base64 encoding.
pub const PART_BYTES: usize = 2 << 20;
/// The maximum length of a repository name. Source: ECR API.
pub const NAME_LENGTH: usize = 256;
/// The maximum length of an image tag. Source: ECR API.
pub const TAG_LENGTH: usize = 300;
/// The maximum number of images, layers or repositories in one request. Source: ECR API.
pub const BATCH: usize = 100;
/// The maximum number of results in a page. Source: ECR API.
pub const PAGE: i32 = 1_000;
/// The maximum size of a repository policy. Source: ECR API.
pub const POLICY_BYTES: usize = 10_240;
/// The maximum size of a lifecycle policy. Source: ECR API.
pub const LIFECYCLE_BYTES: usize = 30_720;
/// The maximum number of rules in a lifecycle policy. Source: ECR quotas.
pub const LIFECYCLE_RULES: usize = 50;
/// The maximum number of tag prefixes or patterns in a lifecycle rule.
pub const TAGS_PER_RULE: usize = 10;
/// The maximum number of tag mutability exclusion filters of a repository. Source: ECR API.
pub const EXCLUSIONS: usize = 5;
/// The maximum number of pull-through cache rules in a region. Source: ECR quotas.
pub const CACHE_RULES: usize = 50;
// Not in the manual.
/// The maximum number of registry host names that are stored. Beyond it, the oldest is dropped.
pub const HOSTS: usize = 64;
// Not in the manual.
/// The maximum number of images or layers that one garbage collection command removes. The rest are removed by later
/// commands.
pub const REMOVALS: usize = 500;

/// The age after which a cached tag is checked against the upstream registry again. Source: ECR user guide.
pub const CACHE_FRESHNESS: Duration = Duration::from_secs(24 * 3_600);

/// How many earlier deployments of a service retain their images for a rollback, unless the repository has the tag
/// `berth:rollback-deployments`.
pub const ROLLBACK_DEPLOYMENTS: usize = 3;
