//! Reads manifests and layers, combining the state with the blob store. Callers must authorise their requests
//! themselves.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::convention::phrase;
use berth_state::ecr::view;
use berth_state::state::RegionView;
use berth_types::core::digest::{Algorithm, Digest};
use berth_types::core::error::{ApiError, EcrError, Exception};
use berth_types::ecr::{self, Reference};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use ring::digest::{SHA256, SHA512};

pub(crate) use crate::api::error::Error;
use berth_raft::unavailable::Unavailable;

use crate::api::handlers::{Handlers, Shared};
use crate::config::region::SelectedRegion;
use crate::store::blobs::{self, BlobInfo, ByteStream};

mod cache;

/// Reads and writes the content of repositories. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Content(pub(super) Arc<Shared>);

/// An image manifest with its digest, media type and bytes.
pub(crate) struct Manifest {
    pub(crate) digest: Digest,
    pub(crate) media_type: String,
    pub(crate) bytes: Bytes,
}

/// The digest of some bytes.
pub(crate) fn digest_of(algorithm: Algorithm, bytes: &[u8]) -> Digest {
    let function = match algorithm {
        Algorithm::Sha256 => &SHA256,
        Algorithm::Sha512 => &SHA512,
    };
    Digest::new(algorithm, ring::digest::digest(function, bytes).as_ref())
}

/// Wraps in-memory bytes as a stream.
pub(super) fn bytes_stream(bytes: Bytes) -> ByteStream {
    futures::stream::iter([Ok(bytes)]).boxed()
}

/// Converts a blob store error to an API error.
pub(crate) fn blob_error(error: blobs::Error) -> Error {
    let (exception, message) = match error {
        blobs::Error::UnknownUpload => (
            EcrError::UploadNotFound.into(),
            "The upload does not exist. It has ended or expired, or its controller has restarted.".to_owned(),
        ),
        blobs::Error::Offset { expected } => (
            EcrError::InvalidLayerPart.into(),
            format!("The next part of the upload must start at byte {expected}."),
        ),
        blobs::Error::DigestMismatch { actual } => (
            EcrError::InvalidLayer.into(),
            format!("The digest does not match the content, which has the digest {actual}."),
        ),
        blobs::Error::TooLarge { limit } => {
            (Exception::LimitExceeded, format!("A layer can have at most {limit} bytes."))
        }
        blobs::Error::Body(error) => {
            (Exception::InvalidRequest, format!("The upload was interrupted: {error}."))
        }
        blobs::Error::Full => (
            Exception::LimitExceeded,
            format!(
                "The {}. Run `berth disk prune` or delete images, and retry after a minute, or add disk space.",
                phrase::STORE_FULL
            ),
        ),
        blobs::Error::TooManyUploads => {
            (Exception::Throttling, "Rate exceeded: too many unfinished uploads.".to_owned())
        }
        blobs::Error::Missing(digest) => (
            EcrError::LayersNotFound.into(),
            format!("The content of {digest} is missing from the blob store. Push the image again."),
        ),
        refused @ blobs::Error::Refused(_) => return ApiError::client(refused.to_string()).into(),
        blobs::Error::Unavailable(reason) => return Unavailable(reason).into(),
    };
    ApiError::new(exception, message).into()
}

/// Returns whether `error` is the ECR exception `expected`.
pub(super) fn is_exception(error: &Error, expected: EcrError) -> bool {
    matches!(error, Error::Api(rejection) if rejection.exception == expected.into())
}

/// The error for an image that a repository does not have.
pub(super) fn image_not_found(repository: &str, reference: &Reference) -> Error {
    let message = format!("The image {reference} does not exist in the repository '{repository}'");
    ApiError::new(EcrError::ImageNotFound.into(), message).into()
}

// === impl Content ===

impl Content {
    pub(crate) fn of(handlers: &Handlers) -> Self {
        Self(Arc::clone(handlers.shared()))
    }

    /// Returns an image's manifest. Also finds a deleted image that a task or a rollback still needs.
    pub(crate) async fn manifest(
        &self,
        region: &SelectedRegion,
        repository: &str,
        reference: &Reference,
    ) -> Result<Manifest, Error> {
        let view = self.cache_manifest(self.view(region).await?, repository, reference).await?;
        let found = view::repository(repository, &view)?.find(reference);
        let (digest, image) = found.ok_or_else(|| image_not_found(repository, reference))?;
        self.read_manifest(digest, image).await
    }

    /// Reads an image's manifest from the blob store.
    pub(super) async fn read_manifest(&self, digest: &Digest, image: &ecr::Image) -> Result<Manifest, Error> {
        let blob = BlobInfo { digest: digest.clone(), size: image.manifest.size };
        let chunks = self.read(&blob, 0..blob.size).await?.try_collect::<Vec<Bytes>>().await;
        let bytes =
            chunks.map_err(|error| Unavailable(format!("cannot read the manifest: {error}")))?.concat();
        Ok(Manifest {
            digest: blob.digest,
            media_type: image.manifest.media_type.clone(),
            bytes: bytes.into(),
        })
    }

    /// Reads the architecture of a single image from its configuration blob. Returns `None` for any other manifest, and
    /// if the blob cannot be read now: the image is then placed without regard to its architecture.
    pub(super) async fn read_architectures(&self, manifest: &[u8]) -> Option<BTreeSet<String>> {
        let (digest, size) = ecr::manifest::Manifest::configuration(manifest)?;
        let blob = BlobInfo { digest, size };
        let chunks = self.read(&blob, 0..size).await.ok()?;
        let bytes = chunks.try_collect::<Vec<Bytes>>().await.ok()?.concat();
        Some(ecr::platform::of_configuration(&bytes))
    }

    /// Returns the size of a layer, and its bytes starting at an offset.
    pub(crate) async fn blob(
        &self,
        region: &SelectedRegion,
        repository: &str,
        digest: &Digest,
        from: u64,
    ) -> Result<(u64, ByteStream), Error> {
        let blob = self.layer(region, repository, digest).await?;
        Ok((blob.size, self.read(&blob, from.min(blob.size)..blob.size).await?))
    }

    /// Finds a layer in a repository. A layer of a cached image is first fetched from the upstream registry if
    /// necessary.
    pub(crate) async fn layer(
        &self,
        region: &SelectedRegion,
        repository: &str,
        digest: &Digest,
    ) -> Result<BlobInfo, Error> {
        let view = self.cache_layer(self.view(region).await?, repository, digest).await?;
        let size = view::layer(view::repository(repository, &view)?, digest)?.size;
        Ok(BlobInfo { digest: digest.clone(), size })
    }

    /// Streams a byte range of a blob.
    pub(crate) async fn read(
        &self,
        blob: &BlobInfo,
        range: std::ops::Range<u64>,
    ) -> Result<ByteStream, Error> {
        if range.is_empty() {
            return Ok(futures::stream::empty().boxed());
        }
        self.0.parts.blobs.read(blob, range).await.map_err(blob_error)
    }

    /// The current state of a region.
    pub(super) async fn view(&self, region: &SelectedRegion) -> Result<RegionView, Error> {
        self.0.linearized_view(region.0.as_ref()).await
    }

    /// Proposes a command in the region of `view`, and returns that region's state after the command is applied.
    pub(super) async fn propose(
        &self,
        view: &RegionView,
        command: ecr::Command,
    ) -> Result<RegionView, Error> {
        let level = self.0.parts.consensus.view().level();
        let command = berth_state::command::Command::from(command).at_level(level);
        let (revision, _) = self.0.parts.consensus.propose(view.addressed(command)).await?;
        Ok(self.0.wait_for_revision(revision).await?.in_region(view.region()))
    }
}
