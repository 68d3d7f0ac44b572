//! Finding, downloading and deleting blobs.

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use berth_proto::ecr::v1 as pb;
use berth_state::ecr::view;
use berth_types::core::digest::Digest;
use http::request::Parts;
use http::{HeaderName, StatusCode, header};

use super::failure::{Code, Failure};
use super::{CONTENT_DIGEST, Call, Registry, route};
use crate::config::region::SelectedRegion;
use crate::services::aws::ecr::content::Content;

pub(super) async fn head(call: &Call<'_>, name: &str, digest: &Digest) -> Result<Response, Failure> {
    let request = pb::BatchCheckLayerAvailabilityRequest {
        repository_name: Some(name.to_owned()),
        layer_digests: vec![digest.to_string()],
        ..Default::default()
    };
    let checked: pb::BatchCheckLayerAvailabilityResponse =
        call.ecr("BatchCheckLayerAvailability", &request).await?;
    let stored = checked.layers.first().and_then(|layer| layer.layer_size).map(i64::unsigned_abs);
    // In a pull-through cache repository, a layer counts as existing before it has been fetched from upstream.
    let promised = || {
        let view = call.registry.handlers.shared().parts.consensus.view().in_region(call.region.0.as_ref());
        let layer = view.ecr().repositories.get(name)?.layers.get(digest)?;
        (!layer.is_stored && view.ecr().cache_rule(name).is_some()).then_some(layer.size)
    };
    let size = stored.or_else(promised);
    let size =
        size.ok_or_else(|| Failure::new(Code::BlobUnknown, view::layer_not_found(name, digest).message))?;
    Ok((headers(digest, size), Body::empty()).into_response())
}

pub(super) async fn get(call: &Call<'_>, name: &str, digest: &Digest) -> Result<Response, Failure> {
    let request = pb::GetDownloadUrlForLayerRequest {
        repository_name: Some(name.to_owned()),
        layer_digest: Some(digest.to_string()),
        ..Default::default()
    };
    call.ecr::<pb::GetDownloadUrlForLayerResponse>("GetDownloadUrlForLayer", &request).await?;
    send(call.registry, &call.region, name, digest, call.request).await
}

/// Streams a blob, or a range of it, to a client that has already been authorised.
pub(super) async fn send(
    registry: &Registry,
    region: &SelectedRegion,
    name: &str,
    digest: &Digest,
    request: &Parts,
) -> Result<Response, Failure> {
    let content = Content::of(&registry.handlers);
    let blob = content.layer(region, name, digest).await?;
    let size = blob.size;
    let requested =
        request.headers.get(header::RANGE).and_then(|value| route::range(value.to_str().ok()?, size));
    let Some(range) = requested else {
        return Ok(
            (headers(digest, size), Body::from_stream(content.read(&blob, 0..size).await?)).into_response()
        );
    };
    if range.is_empty() {
        let failure =
            Failure::new(Code::RangeInvalid, format!("The range is outside the blob of {size} bytes."));
        return Err(failure.with([(header::CONTENT_RANGE, format!("bytes */{size}"))]));
    }
    let position = [(header::CONTENT_RANGE, format!("bytes {}-{}/{size}", range.start, range.end - 1))];
    let headers = headers(digest, range.end - range.start);
    let body = Body::from_stream(content.read(&blob, range).await?);
    Ok((StatusCode::PARTIAL_CONTENT, headers, position, body).into_response())
}

pub(super) async fn delete(call: &Call<'_>, name: &str, digest: &Digest) -> Result<Response, Failure> {
    let request = pb::BatchDeleteImageRequest {
        repository_name: Some(name.to_owned()),
        layer_digests: vec![digest.to_string()],
        ..Default::default()
    };
    let deleted: pb::BatchDeleteImageResponse = call.ecr("BatchDeleteImage", &request).await?;
    match deleted.failures.first() {
        Some(failure) => Err(Failure::new(Code::Unsupported, failure.failure_reason())),
        None => Ok(StatusCode::ACCEPTED.into_response()),
    }
}

fn headers(digest: &Digest, length: u64) -> [(HeaderName, String); 5] {
    [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, length.to_string()),
        (header::ACCEPT_RANGES, "bytes".to_owned()),
        (header::ETAG, format!("\"{digest}\"")),
        (HeaderName::from_static(CONTENT_DIGEST), digest.to_string()),
    ]
}
