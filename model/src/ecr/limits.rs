//! The limits of the registry. A request that exceeds one is rejected.

use std::time::Duration;

/// Repositories in a region.
pub const REPOSITORIES: usize = 10_000;
/// Images in a repository.
pub const IMAGES_PER_REPOSITORY: usize = 20_000;
/// Tags of an image. Source: ECR quotas.
pub const TAGS_PER_IMAGE: usize = 1_000;
/// Layers of an image, or manifests of an index. Source: ECR quotas.
pub const REFERENCES_PER_IMAGE: usize = 4_200;
/// Images, tags, layers and references between them in a region. It bounds the registry's share of the state.
pub const ENTRIES: usize = 1_000_000;
/// Annotations count as one entry for this many bytes.
pub const BYTES_PER_ENTRY: usize = 100;
/// A manifest. Source: OCI Distribution Specification, "at least 4 megabytes".
pub const MANIFEST_BYTES: usize = 4_000_000;
/// The annotations of a manifest with a subject, which the referrers API returns from the state.
pub const ANNOTATION_BYTES: usize = 64 << 10;
/// A media type. Source: RFC 6838.
pub const MEDIA_TYPE_LENGTH: usize = 255;
/// One part of `UploadLayerPart`. In base64 it still fits into a request.
pub const PART_BYTES: usize = 2 << 20;
/// A repository name. Source: ECR API.
pub const NAME_LENGTH: usize = 256;
/// A tag. Source: ECR API.
pub const TAG_LENGTH: usize = 300;
/// Images, layers or repositories in one request. Source: ECR API.
pub const BATCH: usize = 100;
/// The entries of a page. Source: ECR API.
pub const PAGE: i32 = 1_000;
/// A repository policy. Source: ECR API.
pub const POLICY_BYTES: usize = 10_240;
/// A lifecycle policy. Source: ECR API.
pub const LIFECYCLE_BYTES: usize = 30_720;
/// Rules of a lifecycle policy. Source: ECR quotas.
pub const LIFECYCLE_RULES: usize = 50;
/// Prefixes or patterns of a lifecycle rule.
pub const TAGS_PER_RULE: usize = 10;
/// Exclusion filters of a repository. Source: ECR API.
pub const EXCLUSIONS: usize = 5;
/// Pull-through cache rules in a region. Source: ECR quotas.
pub const CACHE_RULES: usize = 50;
/// Registry hosts that are remembered. The oldest is dropped.
pub const HOSTS: usize = 64;
/// Images or layers that one command of the garbage collector removes. The rest follow in the next.
pub const REMOVALS: usize = 500;

/// A cached tag is compared with the upstream registry after this time. Source: ECR user guide.
pub const CACHE_FRESHNESS: Duration = Duration::from_secs(24 * 3_600);
