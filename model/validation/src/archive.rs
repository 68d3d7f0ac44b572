//! Validates uploads and reads of archives.

use berth_proto::secretsmanager::v1::GetSecretValueRequest;
use berth_proto::volume::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::archive::Archive;
use berth_types::archive::limits::{ARCHIVE_BYTES, PART_BYTES};
use berth_types::core::error::ApiError;
use berth_types::s3::Part;
use berth_types::secretsmanager::{Secret, SecretVersion};

use crate::{MaybeAccepted, secretsmanager as validate};

/// Returns a usable secret, and the version that is the key of its archive.
pub fn key<'a>(secret_id: &str, view: &'a State) -> Result<(&'a Secret, &'a SecretVersion), ApiError> {
    let version_id = validate::find(secret_id, view)?.archive.as_ref().map(|it| it.key_version.clone());
    let request =
        GetSecretValueRequest { secret_id: Some(secret_id.to_owned()), version_id, version_stage: None };
    validate::value(&request, view).map(|(secret, version)| (secret.as_ref(), version))
}

/// Serves `DescribeArchive`.
pub fn describe(secret_id: &str, view: &State) -> Result<pb::ArchiveResponse, ApiError> {
    let (secret, _) = key(secret_id, view)?;
    Ok(pb::ArchiveResponse { stored_bytes: secret.archive.as_ref().map_or(0, Archive::stored_bytes) })
}

/// Checks that a part continues the secret's archive, or repeats a part of it.
pub fn check_part(request: &pb::PutArchivePartRequest, secret: &Secret) -> Result<(), ApiError> {
    let (size, offset) = (request.size_bytes, request.offset);
    let stored = secret.archive.as_ref().map_or(0, Archive::stored_bytes);
    let problem = if size > ARCHIVE_BYTES {
        format!("An archive can have at most {} MiB.", ARCHIVE_BYTES >> 20)
    } else if secret.archive.as_ref().is_some_and(|it| it.size_bytes != size) {
        format!("The secret {} already has an archive of another size.", secret.name)
    } else if offset > stored {
        format!("The next part starts at offset {stored}.")
    } else if offset >= size || request.data.len() as u64 != PART_BYTES.min(size - offset) {
        format!("A part must have {} MiB, or be the rest of the archive.", PART_BYTES >> 20)
    } else {
        return Ok(());
    };
    Err(ApiError::invalid(problem))
}

/// Validates `PutArchivePart`, whose data was stored as `part` with the key of `key_version`.
pub fn put_part(
    request: &pb::PutArchivePartRequest,
    part: &Part,
    key_version: &str,
    view: &State,
) -> MaybeAccepted<pb::ArchiveResponse> {
    let (secret, version) = key(&request.secret_id, view)?;
    check_part(request, secret)?;
    if version.id != key_version {
        return Err(ApiError::invalid(format!("The secret {} changed during the upload.", secret.name)));
    }
    let mut archive = secret.archive.clone().unwrap_or_else(|| Archive {
        key_version: key_version.to_owned(),
        size_bytes: request.size_bytes,
        parts: Vec::new(),
    });
    let is_next = request.offset == archive.stored_bytes();
    archive.parts.extend(is_next.then(|| part.clone()));
    let response = pb::ArchiveResponse { stored_bytes: archive.stored_bytes() };
    let put = berth_types::archive::Command::Put {
        secret: secret.name.clone(),
        suffix: secret.suffix.clone(),
        seen: secret.generation,
        archive,
    };
    Ok((response, is_next.then(|| Command::Archive(Box::new(put)))))
}

#[cfg(test)]
mod tests;
