//! Blob uploads: in one request or in chunks, and mounts from another repository.

use std::io;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use berth_proto::ecr::v1 as pb;
use berth_state::ecr::view;
use berth_types::core::digest::Digest;
use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderName, StatusCode, header};
use hyper::body::Body as _;

use super::failure::{Code, Failure};
use super::{CONTENT_DIGEST, Call, route};
use crate::services::aws::ecr::content::blob_error;
use crate::services::aws::ecr::upload_id;
use crate::store::blobs::{self, Blobs, UploadId};

/// An upload that the caller may write to.
struct Upload<'a> {
    blobs: &'a Blobs,
    name: &'a str,
    owner: String,
    id: UploadId,
    length: u64,
}

pub(super) async fn start(call: &Call<'_>, name: &str, body: &mut Body) -> Result<Response, Failure> {
    let digest = call.parameter("digest").map(|text| route::digest(&text)).transpose()?;
    let mount =
        call.parameter("mount").and_then(|text| route::digest(&text).ok()).zip(call.parameter("from"));
    let plain =
        pb::InitiateLayerUploadRequest { repository_name: Some(name.to_owned()), ..Default::default() };
    let request = pb::InitiateLayerUploadRequest {
        mount_digest: mount.as_ref().map(|(digest, _)| digest.to_string()),
        mount_repository_name: mount.as_ref().map(|(_, from)| from.clone()),
        ..plain.clone()
    };
    let started: pb::InitiateLayerUploadResponse = match call.ecr("InitiateLayerUpload", &request).await {
        // If the client may not read the repository to mount the blob from, fall back to a normal upload.
        Err(failure) if failure.code == Code::Denied && mount.is_some() => {
            call.ecr("InitiateLayerUpload", &plain).await?
        }
        started => started?,
    };
    if let (None, Some((digest, _))) = (&started.upload_id, &mount) {
        return Ok(created(name, digest));
    }
    match digest {
        Some(_) => finish(call, name, started.upload_id(), body).await,
        None => Ok((StatusCode::ACCEPTED, progress_headers(name, upload_id(started.upload_id())?, 0))
            .into_response()),
    }
}

pub(super) async fn status(call: &Call<'_>, name: &str, id: &str) -> Result<Response, Failure> {
    let upload = Upload::open(call, name, id).await?;
    Ok((StatusCode::NO_CONTENT, progress_headers(name, upload.id, upload.length)).into_response())
}

/// Appends a chunk to an upload. The upload survives an interrupted chunk, so that the client can resume it.
pub(super) async fn append(
    call: &Call<'_>,
    name: &str,
    id: &str,
    body: &mut Body,
) -> Result<Response, Failure> {
    let upload = Upload::open(call, name, id).await?;
    let length = upload.append(call, body).await?;
    Ok((StatusCode::ACCEPTED, progress_headers(name, upload.id, length)).into_response())
}

pub(super) async fn finish(
    call: &Call<'_>,
    name: &str,
    id: &str,
    body: &mut Body,
) -> Result<Response, Failure> {
    let upload = Upload::open(call, name, id).await?;
    let digest = route::digest(&call.parameter("digest").unwrap_or_default())?;
    if !body.is_end_stream()
        && let Err(failure) = upload.append(call, body).await
    {
        if failure.code == Code::BlobUploadInvalid {
            drop(upload.blobs.abort(&upload.owner, upload.id).await);
        }
        return Err(failure);
    }
    let request = pb::CompleteLayerUploadRequest {
        repository_name: Some(name.to_owned()),
        upload_id: Some(id.to_owned()),
        layer_digests: vec![digest.to_string()],
        ..Default::default()
    };
    call.ecr::<pb::CompleteLayerUploadResponse>("CompleteLayerUpload", &request).await?;
    Ok(created(name, &digest))
}

pub(super) async fn cancel(call: &Call<'_>, name: &str, id: &str) -> Result<Response, Failure> {
    let upload = Upload::open(call, name, id).await?;
    upload.blobs.abort(&upload.owner, upload.id).await.map_err(blob_error)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

// === impl Upload ===

impl<'a> Upload<'a> {
    /// Opens an upload by sending it an empty part. That call checks the caller's permission and returns the upload's
    /// current length.
    async fn open(call: &'a Call<'_>, name: &'a str, id: &str) -> Result<Self, Failure> {
        let id = upload_id(id)?;
        let request = pb::UploadLayerPartRequest {
            repository_name: Some(name.to_owned()),
            upload_id: Some(id.to_string()),
            ..Default::default()
        };
        let part: pb::UploadLayerPartResponse = call.ecr("UploadLayerPart", &request).await?;
        let parts = &call.registry.handlers.shared().parts;
        let owner = view::arn(name, &parts.consensus.view().in_region(call.region.0.as_ref()));
        Ok(Self {
            blobs: &parts.blobs,
            name,
            owner,
            id,
            length: (part.last_byte_received() + 1).unsigned_abs(),
        })
    }

    /// Appends the body of the request, and returns the new length.
    async fn append(&self, call: &Call<'_>, body: &mut Body) -> Result<u64, Failure> {
        let misplaced = |length| {
            let message =
                format!("Content-Range must start at byte {length} and match the length of the chunk.");
            Failure::new(Code::RangeInvalid, message).with(progress_headers(self.name, self.id, length))
        };
        let fits = |range: &std::ops::Range<u64>| {
            range.start == self.length
                && body.size_hint().exact().is_none_or(|size| size == range.end - range.start)
        };
        let at = match call.header(header::CONTENT_RANGE) {
            Some(text) => Some(route::chunk(text).filter(fits).ok_or_else(|| misplaced(self.length))?.start),
            None => None,
        };
        if self.length.saturating_add(body.size_hint().lower()) > blobs::MAX_BLOB_BYTES {
            return Err(blob_error(blobs::Error::TooLarge { limit: blobs::MAX_BLOB_BYTES }).into());
        }
        let stream = std::mem::take(body).into_data_stream().map_err(io::Error::other).boxed();
        self.blobs.append(&self.owner, self.id, at, stream).await.map_err(|error| match error {
            blobs::Error::Offset { expected } => misplaced(expected),
            other => blob_error(other).into(),
        })
    }
}

/// Returns the headers that report an upload's progress. `Location` is relative, so it works through any proxy and on
/// any controller.
fn progress_headers(name: &str, id: UploadId, length: u64) -> [(HeaderName, String); 3] {
    [
        (header::LOCATION, format!("/v2/{name}/blobs/uploads/{id}")),
        (header::RANGE, format!("0-{}", length.saturating_sub(1))),
        (HeaderName::from_static("docker-upload-uuid"), id.to_string()),
    ]
}

fn created(name: &str, digest: &Digest) -> Response {
    let headers = [("location", format!("/v2/{name}/blobs/{digest}")), (CONTENT_DIGEST, digest.to_string())];
    (StatusCode::CREATED, headers).into_response()
}
