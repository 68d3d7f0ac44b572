//! The blobs that the state refers to. Any other blob may be deleted.
//!
//! Blob contents are never in the state.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::digest::Digest;

use crate::ecr::view::aws_host;
use crate::state::Installation;

/// Returns the size of every blob that a repository, an archive or an S3 object in any region refers to.
pub fn referenced(deployment: &Installation) -> BTreeMap<Digest, u64> {
    let blobs = deployment.every_region().flat_map(|region| region.ecr.blobs()).chain(deployment.s3.blobs());
    let secrets = deployment.every_region().flat_map(|region| region.secrets.values());
    let parts = secrets.filter_map(|secret| secret.archive.as_ref()).flat_map(|archive| &archive.parts);
    let blobs = blobs.chain(parts.map(|part| (&part.blob, part.blob_size)));
    blobs.map(|(digest, size)| (digest.clone(), size)).collect()
}

/// Returns the URI of every S3 object, archive and image that needs one of `blobs`. An index needs those of its images.
pub fn names(installation: &Installation, blobs: &BTreeSet<Digest>) -> Vec<String> {
    let mut names = Vec::new();
    for (name, bucket) in installation.s3.buckets() {
        let objects =
            bucket.objects.iter().filter(|(_, it)| it.parts.iter().any(|part| blobs.contains(&part.blob)));
        names.extend(objects.map(|(key, _)| format!("s3://{name}/{key}")));
    }
    for region in installation.every_region() {
        for secret in region.secrets.values() {
            if secret.archive.iter().flat_map(|it| &it.parts).any(|part| blobs.contains(&part.blob)) {
                names.push(format!("secret:{}", secret.name));
            }
        }
        for repository in region.ecr.repositories.values() {
            let uri = format!("{}/{}", aws_host(region), repository.name);
            let is_affected = |digest: &Digest| {
                let mut layers =
                    repository.images.get(digest).into_iter().flat_map(|it| it.manifest.layers.keys());
                blobs.contains(digest) || layers.any(|layer| blobs.contains(layer))
            };
            for (digest, image) in &repository.images {
                if is_affected(digest) || image.manifest.children.keys().any(is_affected) {
                    names.extend(image.tags.iter().map(|tag| format!("{uri}:{tag}")));
                    names.extend(image.tags.is_empty().then(|| format!("{uri}@{digest}")));
                }
            }
        }
    }
    names
}
