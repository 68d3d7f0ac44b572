//! Uploading, finding and downloading layers.

use berth_proto::ecr::v1 as pb;
use berth_state::ecr::view;
use berth_state::state::RegionView;
use berth_types::core::digest::Digest;
use berth_types::core::error::{ApiError, EcrError};
use berth_types::ecr::limits::PART_BYTES;
use berth_types::ecr::{Command, name};
use berth_validation::ecr::{self as validate, layer};
use tonic::{Request, Response};

use super::content::{Content, Error, blob_error, bytes_stream};
use super::token;
use crate::api::handlers::{Handlers, Reply, RpcResult};
use crate::config::region::SelectedRegion;
use crate::store::blobs::{self, BlobInfo, UploadId};

/// Parses the id of a layer upload.
pub(crate) fn upload_id(text: &str) -> Result<UploadId, Error> {
    text.parse().map_err(|_| blob_error(blobs::Error::UnknownUpload))
}

/// Serves `BatchCheckLayerAvailability`. A layer whose bytes are lost is reported as unavailable, so that the next push
/// restores it.
pub(super) async fn check(
    handlers: &Handlers,
    request: Request<pb::BatchCheckLayerAvailabilityRequest>,
) -> RpcResult<pb::BatchCheckLayerAvailabilityResponse> {
    let (blobs, requested) = (&handlers.shared().parts.blobs, request.get_ref().clone());
    let touched = handlers.decide(
        request,
        |request, view, admission| layer::touch(request, view, admission.now, blobs.grace()),
        |done| Ok(layer::availability(&requested, &done.view)?),
    );
    let mut response = touched.await?;
    for layer in &mut response.get_mut().layers {
        let (Ok(digest), Some(size)) = (layer.layer_digest().parse(), layer.layer_size) else { continue };
        if !blobs.is_available(&BlobInfo { digest, size: size.unsigned_abs() }).await {
            (layer.layer_availability, layer.layer_size) = (Some("UNAVAILABLE".to_owned()), None);
        }
    }
    Ok(response)
}

/// Serves `InitiateLayerUpload`, which can also mount a layer from another repository.
pub(super) async fn initiate(
    handlers: &Handlers,
    request: Request<pb::InitiateLayerUploadRequest>,
) -> RpcResult<pb::InitiateLayerUploadResponse> {
    let (content, region, request) = open(handlers, request);
    let (view, owner) = owner(&content, &region, request.registry_id(), request.repository_name()).await?;
    if mount(&content, &view, &request).await? {
        return Ok(Response::new(pb::InitiateLayerUploadResponse::default()));
    }
    let id = content.0.parts.blobs.begin(&owner).await.map_err(blob_error)?;
    Ok(Response::new(pb::InitiateLayerUploadResponse {
        upload_id: Some(id.to_string()),
        part_size: PART_BYTES.try_into().ok(),
    }))
}

/// Serves `UploadLayerPart`.
pub(super) async fn upload(
    handlers: &Handlers,
    request: Request<pb::UploadLayerPartRequest>,
) -> RpcResult<pb::UploadLayerPartResponse> {
    let (content, region, mut request) = open(handlers, request);
    let (view, owner) = owner(&content, &region, request.registry_id(), request.repository_name()).await?;
    let (id, blobs) = (upload_id(request.upload_id())?, &content.0.parts.blobs);
    let part = request.layer_part_blob.take().unwrap_or_default();
    let length = if part.is_empty() {
        blobs.offset(&owner, id).await
    } else {
        let first = first_byte(&request, part.len()).map_err(Error::from)?;
        blobs.append(&owner, id, Some(first), bytes_stream(part.into())).await
    };
    Ok(Response::new(pb::UploadLayerPartResponse {
        registry_id: validate::registry_id(&view),
        repository_name: request.repository_name,
        upload_id: request.upload_id,
        last_byte_received: i64::try_from(length.map_err(blob_error)?).ok().map(|length| length - 1),
    }))
}

/// Serves `CompleteLayerUpload`. It also succeeds for an existing layer, which repairs a damaged copy.
pub(super) async fn complete(
    handlers: &Handlers,
    request: Request<pb::CompleteLayerUploadRequest>,
) -> RpcResult<pb::CompleteLayerUploadResponse> {
    let (content, region, request) = open(handlers, request);
    let (view, owner) = owner(&content, &region, request.registry_id(), request.repository_name()).await?;
    let invalid = |message: String| Error::from(ApiError::new(EcrError::InvalidLayer.into(), message));
    let [digest] = request.layer_digests.as_slice() else {
        return Err(invalid("layerDigests must have one element.".to_owned()).into());
    };
    let expected = name::digest(digest).map_err(|error| invalid(error.message))?;
    let committed =
        content.0.parts.blobs.commit(&owner, upload_id(request.upload_id())?, Some(&expected)).await;
    let BlobInfo { digest, size } = committed.map_err(blob_error)?;
    content
        .propose(&view, Command::AddLayer { repository: request.repository_name().to_owned(), digest, size })
        .await?;
    Ok(Response::new(pb::CompleteLayerUploadResponse {
        registry_id: validate::registry_id(&view),
        repository_name: request.repository_name,
        upload_id: request.upload_id,
        layer_digest: Some(expected.to_string()),
    }))
}

/// Serves `GetDownloadUrlForLayer`. A layer of a cached image is fetched when the URL is used.
pub(super) fn download_url(
    handlers: &Handlers,
    request: Request<pb::GetDownloadUrlForLayerRequest>,
) -> Reply<'_, pb::GetDownloadUrlForLayerResponse> {
    handlers.read(request, |request, view| {
        let repository = validate::find(request.registry_id(), request.repository_name(), view)?;
        let digest = name::digest(request.layer_digest())?;
        if !repository.layers.contains_key(&digest) {
            return Err(view::layer_not_found(&repository.name, &digest));
        }
        let region = SelectedRegion(view.region().cloned());
        Ok(pb::GetDownloadUrlForLayerResponse {
            download_url: Some(token::download_url(handlers.shared(), &region, &repository.name, &digest)),
            layer_digest: request.layer_digest.clone(),
        })
    })
}

/// Returns the content store, the region and the request message, for a handler that does I/O between reading and
/// changing the state.
pub(super) fn open<Q>(handlers: &Handlers, request: Request<Q>) -> (Content, SelectedRegion, Q) {
    (
        Content::of(handlers),
        SelectedRegion(SelectedRegion::of(request.extensions()).cloned()),
        request.into_inner(),
    )
}

/// Returns the region's current state and the repository's ARN. Layer uploads record this ARN as their owner.
async fn owner(
    content: &Content,
    region: &SelectedRegion,
    registry_id: &str,
    name: &str,
) -> Result<(RegionView, String), Error> {
    let view = content.view(region).await?;
    let arn = view::arn(&validate::find(registry_id, name, &view)?.name, &view);
    Ok((view, arn))
}

/// Mounts a layer from another repository. Returns false if that repository does not have the layer.
async fn mount(
    content: &Content,
    view: &RegionView,
    request: &pb::InitiateLayerUploadRequest,
) -> Result<bool, Error> {
    let source = || {
        let digest: Digest = request.mount_digest().parse().ok()?;
        let size = view.ecr().repositories.get(request.mount_repository_name.as_ref()?)?.layer(&digest)?.size;
        Some(BlobInfo { digest, size })
    };
    let Some(blob) = source() else { return Ok(false) };
    if !content.0.parts.blobs.is_available(&blob).await {
        return Ok(false);
    }
    let (repository, from) =
        (request.repository_name().to_owned(), request.mount_repository_name().to_owned());
    match content.propose(view, Command::MountLayer { repository, digest: blob.digest, from }).await {
        Ok(_) => Ok(true),
        Err(Error::Propose(crate::api::ProposeError::Rejected(_))) => Ok(false),
        Err(error) => Err(error),
    }
}

fn first_byte(request: &pb::UploadLayerPartRequest, length: usize) -> Result<u64, ApiError> {
    let span = request.part_last_byte().checked_sub(request.part_first_byte());
    let is_consistent = span.and_then(|span| usize::try_from(span).ok()) == Some(length - 1);
    u64::try_from(request.part_first_byte()).ok().filter(|_| is_consistent).ok_or_else(|| {
        let message = format!("partFirstByte and partLastByte do not describe a part of {length} bytes.");
        ApiError::new(EcrError::InvalidLayerPart.into(), message)
    })
}
