//! Finds the revisions, secrets and builds that Berth has made, and that nothing needs any more.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_proto::agent::v1::DiskItem;
use berth_types::core::digest::Digest;
use berth_types::core::id::ServiceKey;
use berth_types::core::time::Timestamp;
use berth_types::ecr::Repository;
use berth_types::ecs::task_definition::{TaskDefinition, TaskDefinitionStatus};
use berth_types::retention::{Reach, TAG};
use berth_types::secretsmanager::Secret;
use prost::Message as _;

use crate::archive::view::needed_definitions;
use crate::ecr::view::{Usage, resolve};
use crate::state::State;

const KEPT_FOR: Duration = Duration::from_hours(7 * 24);

/// How many of a repository's newest builds stay although nothing uses them. Their deployment may be about to begin.
const KEPT_BUILDS: usize = 10;
const KEPT_BUILDS_UNDER_PRESSURE: usize = 2;

/// The tag by which `berth apply` has always marked its revisions.
const APPLIED_TAG: &str = "berth:manifest";

/// Lists the region's repositories and revisions for `berth disk`.
pub fn items(region: &State, reach: Reach, now: Timestamp) -> Vec<DiskItem> {
    let place = region.region().map(|name| format!(" in {name}")).unwrap_or_default();
    let item = |name: &str, bytes, reclaimable_bytes| DiskItem {
        name: format!("{name}{place}"),
        bytes,
        reclaimable_bytes,
        ..DiskItem::default()
    };
    let repositories = region.ecr.repositories.values().map(|it| {
        let reclaimable = reclaimable_bytes(it, &unused_builds(it, region, reach));
        item(&format!("repository {}", it.name), it.blobs().map(|(_, size)| size).sum(), reclaimable)
    });
    let size = |it: &TaskDefinition| it.definition.encoded_len() as u64;
    let (all, unused) = (
        region.task_definitions().map(|it| size(it)),
        unused_revisions(region, reach, now).into_iter().map(size),
    );
    repositories.chain([item("task definitions", all.sum(), unused.sum())]).collect()
}

pub fn unused_revisions(region: &State, reach: Reach, now: Timestamp) -> Vec<&TaskDefinition> {
    let is_own = |key: &str| key == TAG || (reach == Reach::Prune && key == APPLIED_TAG);
    let old = region.task_definitions().filter(|it| {
        it.status != TaskDefinitionStatus::DeleteInProgress
            && now.since(it.registered_at) >= KEPT_FOR
            && it.tags.iter().any(|tag| is_own(&tag.key))
    });
    let mut unused: Vec<&TaskDefinition> = old.map(AsRef::as_ref).collect();
    if !unused.is_empty() {
        let needed = needed_definitions(region);
        unused.retain(|it| !needed.contains(&it.key));
    }
    unused
}

/// Returns the versions of Compose's `secrets` and `configs` that no revision names, whatever its status.
pub fn unused_secrets(region: &State, now: Timestamp) -> Vec<&Secret> {
    let old = region.secrets().filter(|it| {
        it.tags.contains_key(TAG) && it.archive.is_none() && now.since(it.changed_at) >= KEPT_FOR
    });
    let mut unused: BTreeMap<&str, &Secret> = old.map(|it| (it.name.as_str(), &**it)).collect();
    for container in region.task_definitions().flat_map(|it| &it.definition.container_definitions) {
        if unused.is_empty() {
            break;
        }
        let files =
            container.docker_options.iter().flat_map(|it| &it.files).flat_map(|file| &file.secret_ids);
        for reference in files.map(String::as_str).chain(container.secrets.iter().map(|it| it.value_from())) {
            // In an ARN, the name may have a suffix.
            let name = reference.split(':').nth(6).unwrap_or(reference);
            unused.remove(name);
            unused.remove(name.rsplit_once('-').map_or(name, |(name, _)| name));
        }
    }
    unused.into_values().collect()
}

/// Whether a repository holds the builds of `berth up` or Compose, and has no lifecycle policy of its own.
pub fn holds_builds(repository: &Repository, region: &State, reach: Reach) -> bool {
    let is_of_service = || {
        let (cluster, name) = repository.name.split_once('/').unwrap_or_default();
        let is_named = |it: &ServiceKey| {
            it.cluster.as_str().eq_ignore_ascii_case(cluster) && it.name.as_str().eq_ignore_ascii_case(name)
        };
        region.services().any(|service| is_named(&service.key))
    };
    repository.lifecycle.is_none()
        && (repository.resource_tags.contains_key(TAG) || (reach == Reach::Prune && is_of_service()))
}

/// Returns the untagged images that no task, rollback, schedule or family's newest revision needs.
pub fn unused_builds<'a>(repository: &'a Repository, region: &State, reach: Reach) -> Vec<&'a Digest> {
    let kept = if reach == Reach::Routine { KEPT_BUILDS } else { KEPT_BUILDS_UNDER_PRESSURE };
    if repository.images.len() <= kept || !holds_builds(repository, region, reach) {
        return Vec::new();
    }
    let (usage, indexed) = (Usage::of(repository, region), repository.indexed());
    let active = region.task_definitions().filter(|it| it.status == TaskDefinitionStatus::Active);
    let newest: BTreeMap<_, _> = active.map(|it| (&it.key.family, it)).collect();
    let images = newest.values().flat_map(|it| &it.definition.container_definitions).map(|it| it.image());
    let local =
        images.filter(|image| image.contains(&repository.name)).filter_map(|image| resolve(image, region));
    let named: BTreeSet<&Digest> = local.filter_map(|it| Some(repository.find(&it.reference)?.0)).collect();
    // The parts of an index, and the signatures of an image, follow in a later pass.
    let mut builds: Vec<_> = repository.visible().filter(|(digest, _)| !indexed.contains(digest)).collect();
    builds.retain(|(_, image)| {
        image.manifest.subject.as_ref().is_none_or(|it| !repository.images.contains_key(it))
    });
    builds.sort_by_key(|(_, image)| Reverse(image.pushed_at));
    let old = builds.into_iter().skip(kept);
    old.filter(|(digest, image)| image.tags.is_empty() && !usage.needs(digest) && !named.contains(digest))
        .map(|(digest, _)| digest)
        .collect()
}

/// Returns the bytes of the layers that no image has but `doomed` and their parts.
fn reclaimable_bytes(repository: &Repository, doomed: &[&Digest]) -> u64 {
    let parts = doomed
        .iter()
        .filter_map(|digest| repository.images.get(*digest))
        .flat_map(|it| it.manifest.children.keys());
    let doomed: BTreeSet<&Digest> = doomed.iter().copied().chain(parts).collect();
    let others = repository.images.iter().filter(|(digest, _)| !doomed.contains(digest));
    let needed: BTreeSet<&Digest> = others.flat_map(|(_, image)| image.manifest.layers.keys()).collect();
    let layers = repository
        .layers
        .iter()
        .filter(|(digest, layer)| !needed.contains(digest) && (layer.references > 0 || layer.is_released));
    layers.map(|(_, layer)| layer.size).sum()
}
