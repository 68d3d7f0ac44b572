//! Read-only queries on the registry of a region.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::digest::Digest;
use berth_types::core::error::{ApiError, EcrError};
use berth_types::core::time::Timestamp;
use berth_types::ecr::lifecycle::Policy;
use berth_types::ecr::name::{check_repository, split_image};
use berth_types::ecr::{CacheRule, Image, Layer, LocalImage, Repository, Tables};

use crate::state::State;

pub(crate) mod targets;
mod usage;

pub use usage::{ImageUser, Usage, deleted_image};

// === impl State ===

impl State {
    /// Returns this region's image registry.
    pub fn ecr(&self) -> &Tables {
        &self.ecr
    }
}

/// The repository with this name.
pub fn repository<'a>(name: &str, region: &'a State) -> Result<&'a Repository, ApiError> {
    check_repository(name)?;
    region.ecr.repositories.get(name).map(|repository| &**repository).ok_or_else(|| {
        let account = &region.scope().account;
        let message =
            format!("The repository with name '{name}' does not exist in the registry with id '{account}'");
        ApiError::new(EcrError::RepositoryNotFound.into(), message)
    })
}

/// Returns a layer whose bytes are in the blob store, or a not-found error.
pub fn layer<'a>(repository: &'a Repository, digest: &Digest) -> Result<&'a Layer, ApiError> {
    repository.layer(digest).ok_or_else(|| layer_not_found(&repository.name, digest))
}

/// The error for a layer that a repository does not have.
pub fn layer_not_found(repository: &str, digest: &Digest) -> ApiError {
    let message = format!("The layer {digest} does not exist in the repository '{repository}'");
    ApiError::new(EcrError::LayersNotFound.into(), message)
}

/// Returns the pull-through cache rule with this prefix.
pub fn cache_rule<'a>(prefix: &str, region: &'a State) -> Result<&'a CacheRule, ApiError> {
    region.ecr.cache_rules.get(prefix.trim_end_matches('/')).ok_or_else(|| {
        let message = format!("The pull through cache rule with the prefix '{prefix}' does not exist.");
        ApiError::new(EcrError::PullThroughCacheRuleNotFound.into(), message)
    })
}

/// Returns the images in `doomed` that can be deleted. An image is kept if it is listed in an image index that is not
/// being deleted.
pub fn unlisted(repository: &Repository, mut doomed: BTreeSet<Digest>) -> BTreeSet<Digest> {
    let mut survivors: Vec<&Image> =
        repository.visible().filter(|(digest, _)| !doomed.contains(digest)).map(|(_, image)| image).collect();
    while let Some(image) = survivors.pop() {
        for child in image.manifest.children.keys() {
            if doomed.remove(child) {
                survivors.extend(repository.images.get(child).map(|image| &**image));
            }
        }
    }
    doomed
}

/// The ARN of a repository.
pub fn arn(repository: &str, region: &State) -> String {
    let scope = region.scope();
    format!("arn:{}:ecr:{}:{}:repository/{repository}", scope.partition, scope.region, scope.account)
}

/// Returns the registry host name that AWS's ECR would use for this account and region.
pub fn aws_host(region: &State) -> String {
    format!("{}.dkr.ecr.{}.amazonaws.com", region.scope().account, region.scope().region)
}

/// Resolves an image name to an image in the built-in registry. Returns `None` for any other name, which is pulled from
/// the registry that it names.
pub fn resolve(image: &str, region: &State) -> Option<LocalImage> {
    let tables = &region.ecr;
    if tables.is_empty() {
        return None;
    }
    let (host, local) = split_image(image)?;
    let numeric = host.strip_prefix("localhost:").map(|port| format!("127.0.0.1:{port}"));
    let is_own = |known: &String| known.eq_ignore_ascii_case(host) || Some(known) == numeric.as_ref();
    let exists =
        tables.repositories.contains_key(&local.repository) || tables.cache_rule(&local.repository).is_some();
    (exists && (host == aws_host(region) || tables.hosts.iter().any(is_own))).then_some(local)
}

/// Returns the images, such as signatures, whose manifests have this digest as their OCI `subject`.
pub fn referrers<'a>(
    repository: &'a Repository,
    subject: &'a Digest,
) -> impl Iterator<Item = (&'a Digest, &'a Image)> {
    repository.visible().filter(move |(_, image)| image.manifest.subject.as_ref() == Some(subject))
}

/// Returns the images that a lifecycle policy expires, each with the priority of its rule, whether or not they are in
/// use.
///
/// The children of an index and the artifacts of an image never expire before their parent, and count towards a rule
/// only if they have a tag. Untagged images that were pushed after `settled` are ignored, because the push of their
/// index may still be in progress.
pub fn expiring<'a>(
    repository: &'a Repository,
    policy: &Policy,
    settled: Timestamp,
    now: Timestamp,
) -> BTreeMap<&'a Digest, u16> {
    let mut dependents: BTreeSet<&Digest> = repository.indexed();
    let is_visible = |digest: &Digest| repository.images.get(digest).is_some_and(|image| !image.is_deleted);
    let attached =
        repository.visible().filter(|(_, image)| image.manifest.subject.as_ref().is_some_and(is_visible));
    dependents.extend(attached.map(|(digest, _)| digest));
    let counts = |(digest, image): &(&Digest, &Image)| {
        !image.tags.is_empty() || (!dependents.contains(digest) && image.pushed_at <= settled)
    };
    let mut expiring = policy.expire(repository.visible().filter(counts).collect(), now);
    expiring.retain(|digest, _| !dependents.contains(digest));
    expiring
}
