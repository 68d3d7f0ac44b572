//! Stores the files and folders that a project mounts, each as the archive of a secret that is named by its content.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use berth_process::entropy::Entropy;
use berth_proto::secretsmanager::v1::CreateSecretRequest;
use berth_proto::volume::v1::{DescribeArchiveRequest, PutArchivePartRequest};

use super::deployed;
use super::fingerprint::fingerprint;
use super::manifest::{Manifest, plain_name};
use super::tarball::Tree;
use crate::context::Session;
use crate::failure::Failure;
use crate::{names, owner};

/// Source: `PutArchivePart`.
const PART_BYTES: usize = 2 << 20;

/// Packs the content that the task definitions mount, and makes them refer to it.
pub(super) fn pack(session: &Session, desired: &mut Manifest) -> Result<(), Failure> {
    let references = desired
        .definitions
        .iter_mut()
        .flat_map(|definition| &mut definition.container_definitions)
        .filter_map(|container| container.docker_options.as_mut())
        .flat_map(|options| &mut options.archives);

    // The secret's name and the size of each volume's archive. Several services may mount one volume.
    let mut packed = BTreeMap::new();
    for reference in references {
        let Some((volume, tree)) = desired.trees.get_key_value(reference.volume()) else { continue };
        if !packed.contains_key(volume) {
            let (bytes, digest) = tree.pack().map_err(|error| {
                Failure::usage(format!("cannot send {} to the hosts: {error}", tree.shown)).hint(
                    "put large content into the image; to mount a path that the host already has, give the mount `x-berth: {kind: host}`",
                )
            })?;
            let name = secret_name(session, &desired.name, tree, digest.as_ref());
            packed.insert(volume, (name.clone(), i64::try_from(bytes.len()).ok()));
            desired.archives.insert(name, bytes);
        }

        let (name, size_bytes) = &packed[volume];
        reference.secret_id = Some(name.clone());
        reference.size_bytes = *size_bytes;
    }
    Ok(())
}

pub(super) fn secret_name(session: &Session, project: &str, tree: &Tree, digest: &[u8]) -> String {
    let label: String = plain_name(&tree.shown).chars().take(60).collect();
    let prefix = format!("compose/{project}/files/{label}");
    // Each cluster has its own secret, which its deployers may read.
    let salt = format!("{prefix} {}", names::short(&session.cluster));
    format!("{prefix}-{}", fingerprint(&salt, digest))
}

/// Returns how much of an archive is stored, or `None` if its secret does not exist.
pub async fn stored_bytes(session: &Session, name: &str) -> Result<Option<usize>, Failure> {
    let request = DescribeArchiveRequest { secret_id: name.to_owned() };
    let found = deployed::find(session, request).await.map_err(|failure| explained(name, failure))?;
    Ok(found.and_then(|archive| archive.stored_bytes.try_into().ok()))
}

/// Uploads what the controllers lack.
pub(super) async fn put(session: &Session, desired: &Manifest) -> Result<(), Failure> {
    for (name, bytes) in &desired.archives {
        let stored = stored_bytes(session, name).await?;
        if stored.is_none() {
            create_key(session, name).await.map_err(|failure| explained(name, failure))?;
        }

        // An interrupted upload continues after its last part.
        let stored_parts = stored.unwrap_or(0).div_ceil(PART_BYTES);
        for (index, part) in bytes.chunks(PART_BYTES).enumerate().skip(stored_parts) {
            let request = PutArchivePartRequest {
                secret_id: name.clone(),
                size_bytes: bytes.len() as u64,
                offset: (index * PART_BYTES) as u64,
                data: part.to_vec(),
            };
            session.client.for_transfers().call(request).await.map_err(|failure| explained(name, failure))?;
        }
    }
    Ok(())
}

pub async fn create_key(session: &Session, name: &str) -> Result<(), Failure> {
    let mut key = [0; 32];
    Entropy::system().fill(&mut key);
    let request = CreateSecretRequest {
        name: Some(name.to_owned()),
        description: Some(
            "The key of files that a Compose project mounts. Deleting it deletes them.".to_owned(),
        ),
        secret_string: Some(BASE64_STANDARD.encode(key)),
        tags: owner::secret(session),
        ..Default::default()
    };

    match session.client.call(request).await {
        // Another apply is storing the same content.
        Err(failure) if failure.is("ResourceExistsException") => Ok(()),
        created => created.map(drop),
    }
}

fn explained(name: &str, failure: Failure) -> Failure {
    Failure { message: format!("{name}: {}", failure.message), ..failure }
}
