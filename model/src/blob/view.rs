//! The blobs that the state refers to. Any other blob may be deleted.

use std::collections::BTreeMap;

use crate::core::digest::Digest;
use crate::state::Installation;

/// Returns the size of every blob that a repository or an S3 object in any region refers to.
pub fn referenced(deployment: &Installation) -> BTreeMap<Digest, u64> {
    let blobs = deployment.every_region().flat_map(|region| region.ecr.blobs()).chain(deployment.s3.blobs());
    blobs.map(|(digest, size)| (digest.clone(), size)).collect()
}
