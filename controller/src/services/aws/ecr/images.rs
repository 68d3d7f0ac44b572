//! Storing and reading manifests.

use berth_proto::ecr::v1 as pb;
use berth_state::ecr::view;
use berth_state::state::{RegionView, State};
use berth_types::core::digest::{Algorithm, Digest};
use berth_types::core::error::{ApiError, EcrError, Exception};
use berth_types::ecr::limits::{BATCH, MANIFEST_BYTES};
use berth_types::ecr::manifest::Manifest;
use berth_types::ecr::{Command, PutImage, name};
use berth_validation::ecr::{self as validate, image};
use tonic::{Request, Response};

use super::content::{self, Content, Error, blob_error, bytes_stream, digest_of};
use super::layers::open;
use crate::api::handlers::{Handlers, RpcResult};

/// The maximum total size of the manifests in one response.
const RESPONSE_BYTES: usize = 4 * MANIFEST_BYTES;

/// Serves `PutImage`.
pub(super) async fn put(
    handlers: &Handlers,
    request: Request<pb::PutImageRequest>,
) -> RpcResult<pb::PutImageResponse> {
    let (content, region, request) = open(handlers, request);
    let view = content.view(&region).await?;
    let (mut put, exists) = admit(&request, &view).map_err(Error::from)?;
    // Store the manifest even if the image exists, because its blob may have been lost.
    let bytes = bytes_stream(request.image_manifest().to_owned().into());
    content.0.parts.blobs.put(bytes, Some(&put.digest)).await.map_err(blob_error)?;
    if exists {
        let message = format!(
            "Image with digest '{}' and tag '{}' already exists in the repository with name '{}'",
            put.digest,
            put.tag.as_deref().unwrap_or("null"),
            put.repository
        );
        return Err(Error::from(ApiError::new(EcrError::ImageAlreadyExists.into(), message)).into());
    }
    if let Some(found) = Box::pin(content.read_architectures(request.image_manifest().as_bytes())).await {
        put.manifest.architectures = found;
    }
    let image = pb::Image {
        registry_id: validate::registry_id(&view),
        repository_name: request.repository_name,
        image_id: Some(image::identifier(&put.digest, put.tag.as_ref())),
        image_manifest: request.image_manifest,
        image_manifest_media_type: Some(put.manifest.media_type.clone()),
    };
    content.propose(&view, Command::PutImage(Box::new(put))).await?;
    Ok(Response::new(pb::PutImageResponse { image: Some(image) }))
}

/// Serves `BatchGetImage`. Manifests are never converted, so `acceptedMediaTypes` has no effect.
pub(super) async fn get(
    handlers: &Handlers,
    request: Request<pb::BatchGetImageRequest>,
) -> RpcResult<pb::BatchGetImageResponse> {
    let (content, region, request) = open(handlers, request);
    let (view, name) = (content.view(&region).await?, request.repository_name());
    validate::check_registry(request.registry_id(), &view).map_err(Error::from)?;
    if !(1..=BATCH).contains(&request.image_ids.len()) {
        return Err(
            Error::from(ApiError::invalid(format!("imageIds must have 1 to {BATCH} elements."))).into()
        );
    }
    if view.ecr().cache_rule(name).is_none() {
        view::repository(name, &view).map_err(Error::from)?;
    }
    let (mut response, mut bytes) = (pb::BatchGetImageResponse::default(), 0);
    for id in &request.image_ids {
        match Box::pin(get_one(&content, view.clone(), name, id)).await? {
            Ok(image) => {
                bytes += image.image_manifest().len();
                response.images.push(image);
            }
            Err(failure) => response.failures.push(failure),
        }
        if bytes > RESPONSE_BYTES {
            let message =
                format!("The manifests are larger than {RESPONSE_BYTES} bytes. Request fewer images.");
            return Err(Error::from(ApiError::new(Exception::LimitExceeded, message)).into());
        }
    }
    Ok(Response::new(response))
}

/// Validates a `PutImage` request. Returns its command, and whether the repository already has that image and tag.
fn admit(request: &pb::PutImageRequest, view: &State) -> Result<(PutImage, bool), ApiError> {
    let repository = validate::find(request.registry_id(), request.repository_name(), view)?;
    request.image_tag.as_deref().map(name::check_tag).transpose()?;
    let expected = request.image_digest.as_deref().map(name::digest).transpose()?;
    let bytes = request.image_manifest().as_bytes();
    let manifest = Manifest::parse(bytes, request.image_manifest_media_type.as_deref())?;
    let digest = digest_of(expected.as_ref().map_or(Algorithm::Sha256, Digest::algorithm), bytes);
    if expected.is_some_and(|expected| expected != digest) {
        let message = format!("The digest does not match the manifest, which has the digest {digest}.");
        return Err(ApiError::new(EcrError::ImageDigestDoesNotMatch.into(), message));
    }
    let tag = request.image_tag.clone();
    let put = PutImage { repository: repository.name.clone(), digest, manifest, tag, is_cached: false };
    let exists = repository.has(&put);
    if !exists {
        repository.check(&put)?;
    }
    Ok((put, exists))
}

async fn get_one(
    content: &Content,
    view: RegionView,
    name: &str,
    id: &pb::ImageIdentifier,
) -> Result<Result<pb::Image, pb::ImageFailure>, Error> {
    let reference = match image::reference(id) {
        Ok(reference) => reference,
        Err(failure) => return Ok(Err(failure)),
    };
    let found = async {
        let view = content.cache_manifest(view, name, &reference).await?;
        let (digest, found) = match image::identify(id, view::repository(name, &view)?) {
            Ok(found) => found,
            Err(failure) => return Ok(Err(failure)),
        };
        let manifest = content.read_manifest(digest, found).await?;
        Ok(Ok(pb::Image {
            registry_id: validate::registry_id(&view),
            repository_name: Some(name.to_owned()),
            image_id: Some(image::identifier(digest, id.image_tag.as_ref())),
            image_manifest: Some(String::from_utf8_lossy(&manifest.bytes).into_owned()),
            image_manifest_media_type: Some(manifest.media_type),
        }))
    };
    match found.await {
        Err(error)
            if content::is_exception(&error, EcrError::ImageNotFound)
                || content::is_exception(&error, EcrError::LayersNotFound) =>
        {
            Ok(Err(image::failure(id, "ImageNotFound", error)))
        }
        Err(error) if content::is_exception(&error, EcrError::UnableToGetUpstreamImage) => {
            Ok(Err(image::failure(id, "UpstreamUnavailable", error)))
        }
        other => other,
    }
}
