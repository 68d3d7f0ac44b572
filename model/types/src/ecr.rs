//! The image registry: repositories, their images, tags and layers, and pull-through cache rules.
//!
//! The state holds only names, digests and sizes. Manifests and layers are in the blob store. They are written there
//! first, and then the command that names them is proposed.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::core::digest::Digest;
use crate::core::http_url;
use crate::core::name_map::NameMap;
use crate::core::time::Timestamp;

mod command;
pub mod lifecycle;
pub mod limits;
pub mod manifest;
pub mod name;
pub mod platform;
pub mod repository;

pub use command::{Command, Deletion, PutImage, Setting};
pub use name::{LocalImage, Reference};
pub use repository::{Image, Layer, Mutability, Repository, TagTarget};

/// The prefix of a cache rule that applies to every repository without a more specific rule. Source: ECR API.
pub const ROOT: &str = "ROOT";

/// The feature level from which schedules and rules retain images, only recent deployments do, and the layers of
/// deleted images are marked.
pub const RETENTION_LEVEL: u32 = 20;

/// The repository tag that sets how many earlier deployments of each service retain their images.
pub const ROLLBACK_TAG: &str = "berth:rollback-deployments";

/// The registry of one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Tables {
    /// The repositories, by name.
    pub repositories: NameMap<Arc<Repository>>,
    /// The pull-through cache rules, by repository prefix.
    pub cache_rules: NameMap<CacheRule>,
    /// The registry host names that controllers put into `repositoryUri`, oldest first. Image names with one of these
    /// hosts are pulled from the built-in registry.
    pub hosts: Vec<String>,
}

/// A pull-through cache rule: the repositories under a prefix mirror those of an upstream registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheRule {
    /// The repository prefix without a trailing slash, or [`ROOT`] to match every repository.
    pub prefix: String,
    /// The upstream registry as given in the request: a host name or a URL.
    pub url: String,
    /// AWS's name for the upstream registry, if it has one.
    pub upstream: Option<String>,
    /// The prefix that replaces `prefix` in the upstream repository name. [`ROOT`] means no prefix.
    pub upstream_prefix: String,
    /// The ARN of the secret that holds the upstream user name and access token.
    pub credential_arn: Option<String>,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
}

// === impl Tables ===

impl Tables {
    /// Whether there are no repositories and no cache rules.
    pub fn is_empty(&self) -> bool {
        self.repositories.is_empty() && self.cache_rules.is_empty()
    }

    /// Returns the digests and sizes of all repositories' manifests and layers. A blob may appear more than once.
    pub fn blobs(&self) -> impl Iterator<Item = (&Digest, u64)> {
        self.repositories.values().flat_map(|repository| repository.blobs())
    }

    /// The rule that covers a repository, and the repository's name in the upstream registry.
    pub fn cache_rule(&self, repository: &str) -> Option<(&CacheRule, String)> {
        let specific = repository.rmatch_indices('/').find_map(|(at, _)| {
            self.cache_rules.get(&repository[..at]).map(|rule| (rule, &repository[at + 1..]))
        });
        let (rule, rest) = specific.or_else(|| self.cache_rules.get(ROOT).map(|rule| (rule, repository)))?;
        let upstream = match rule.upstream_prefix.as_str() {
            ROOT => rest.to_owned(),
            prefix => format!("{prefix}/{rest}"),
        };
        Some((rule, upstream))
    }

    /// Returns the number of entries that count against [`limits::ENTRIES`].
    pub fn entries(&self) -> usize {
        self.repositories.values().map(|repository| repository.entries()).sum()
    }
}

// === impl CacheRule ===

impl CacheRule {
    /// Returns the upstream registry's origin: the scheme, host and port of its URL.
    pub fn origin(&self) -> String {
        let url = self.url.trim_end_matches('/');
        if http_url::has_scheme(url) { url.to_owned() } else { format!("https://{url}") }
    }
}
