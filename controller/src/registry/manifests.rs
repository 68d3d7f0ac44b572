//! Pulling, pushing and deleting manifests.

use axum::body::Body;
use axum::response::{AppendHeaders, IntoResponse as _, Response};
use berth_proto::ecr::v1 as pb;
use berth_types::core::digest::Algorithm;
use berth_types::ecr::Reference;
use berth_types::ecr::limits::MANIFEST_BYTES;
use berth_types::ecr::manifest::Manifest;
use http::{StatusCode, header};
use hyper::body::Body as _;

use super::failure::{Code, Failure};
use super::{CONTENT_DIGEST, Call};
use crate::services::aws::ecr::content::digest_of;

pub(super) async fn get(call: &Call<'_>, name: &str, reference: &str) -> Result<Response, Failure> {
    let request = pb::BatchGetImageRequest {
        repository_name: Some(name.to_owned()),
        image_ids: vec![identifier(&parse(reference, Code::ManifestUnknown)?)],
        ..Default::default()
    };
    let mut found: pb::BatchGetImageResponse = call.ecr("BatchGetImage", &request).await?;
    check(&found.failures, name, reference)?;
    let image = found.images.pop().unwrap_or_default();
    let digest = image.image_id.and_then(|id| id.image_digest).unwrap_or_default();
    let manifest = image.image_manifest.unwrap_or_default();
    let headers = [
        ("content-type", image.image_manifest_media_type.unwrap_or_default()),
        ("content-length", manifest.len().to_string()),
        ("etag", format!("\"{digest}\"")),
        (CONTENT_DIGEST, digest),
    ];
    Ok((headers, manifest).into_response())
}

pub(super) async fn put(
    call: &Call<'_>,
    name: &str,
    reference: &str,
    body: &mut Body,
) -> Result<Response, Failure> {
    let reference = parse(reference, Code::ManifestInvalid)?;
    let too_large = || {
        Failure::new(Code::ManifestTooLarge, format!("A manifest can have at most {MANIFEST_BYTES} bytes."))
    };
    if body.size_hint().lower() > MANIFEST_BYTES as u64 {
        return Err(too_large());
    }
    let sent = call.registry.body_budget.collect(std::mem::take(body)).await?;
    if sent.bytes.len() > MANIFEST_BYTES {
        return Err(too_large());
    }
    let manifest = Manifest::parse(&sent.bytes, call.header(header::CONTENT_TYPE));
    let manifest = manifest.map_err(|error| Failure::new(Code::ManifestInvalid, error.message))?;
    let pb::ImageIdentifier { image_digest, image_tag } = identifier(&reference);
    let digest = image_digest.unwrap_or_else(|| digest_of(Algorithm::Sha256, &sent.bytes).to_string());
    let request = pb::PutImageRequest {
        registry_id: None,
        repository_name: Some(name.to_owned()),
        image_manifest: Some(String::from_utf8_lossy(&sent.bytes).into_owned()),
        image_manifest_media_type: Some(manifest.media_type),
        image_tag,
        image_digest: Some(digest.clone()),
    };
    match call.ecr::<pb::PutImageResponse>("PutImage", &request).await {
        Err(failure) if failure.code != Code::ManifestExists => {
            return Err(failure.recode(Code::BlobUnknown, Code::ManifestBlobUnknown));
        }
        _ => {}
    }
    let headers = [("location", format!("/v2/{name}/manifests/{digest}")), (CONTENT_DIGEST, digest)];
    let subject = manifest.subject.map(|subject| ("oci-subject", subject.to_string()));
    Ok((StatusCode::CREATED, headers, AppendHeaders(subject), ()).into_response())
}

pub(super) async fn delete(call: &Call<'_>, name: &str, reference: &str) -> Result<Response, Failure> {
    let request = pb::BatchDeleteImageRequest {
        repository_name: Some(name.to_owned()),
        image_ids: vec![identifier(&parse(reference, Code::ManifestUnknown)?)],
        untag_only: Some(true),
        ..Default::default()
    };
    let deleted: pb::BatchDeleteImageResponse = call.ecr("BatchDeleteImage", &request).await?;
    check(&deleted.failures, name, reference)?;
    Ok(StatusCode::ACCEPTED.into_response())
}

/// Parses a tag or a digest. `invalid_tag` is the error code for an invalid reference without a colon.
fn parse(reference: &str, invalid_tag: Code) -> Result<Reference, Failure> {
    let code = if reference.contains(':') { Code::DigestInvalid } else { invalid_tag };
    reference.parse::<Reference>().map_err(|error| Failure::new(code, error.message))
}

fn identifier(reference: &Reference) -> pb::ImageIdentifier {
    match reference {
        Reference::Tag(tag) => pb::ImageIdentifier { image_digest: None, image_tag: Some(tag.clone()) },
        Reference::Digest(digest) => {
            pb::ImageIdentifier { image_digest: Some(digest.to_string()), image_tag: None }
        }
    }
}

fn check(failures: &[pb::ImageFailure], name: &str, reference: &str) -> Result<(), Failure> {
    let Some(failure) = failures.first() else { return Ok(()) };
    let code = match failure.failure_code() {
        "UpstreamUnavailable" => Code::UpstreamFailed,
        "ImageReferencedByManifestList" => Code::Unsupported,
        _ => Code::ManifestUnknown,
    };
    Err(Failure::new(code, format!("{name} {reference}: {}", failure.failure_reason())))
}
