//! Reads the volumes that an image of the built-in registry declares.

use berth_proto::volume::v1 as pb;
use berth_raft::unavailable::Unavailable;
use berth_state::ecr::view::resolve;
use berth_types::core::digest::Digest;
use berth_types::ecr::Reference;
use berth_types::ecr::manifest::Manifest;
use bytes::Bytes;
use futures::TryStreamExt as _;
use serde_json::Value;
use tonic::{Request, Response};

use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult};
use crate::config::region::SelectedRegion;
use crate::services::aws::ecr::content::Content;

/// Serves `DescribeImageVolumes`.
pub(super) async fn describe(
    handlers: &Handlers,
    request: Request<pb::DescribeImageVolumesRequest>,
) -> RpcResult<pb::DescribeImageVolumesResponse> {
    let region = SelectedRegion(SelectedRegion::of(request.extensions()).cloned());
    let view = handlers.shared().linearized_view(region.0.as_ref()).await?;
    let unknown = || Response::new(pb::DescribeImageVolumesResponse::default());
    let Some(image) = resolve(&request.get_ref().image, &view) else { return Ok(unknown()) };
    let content = Content::of(handlers);
    let mut manifest = content.manifest(&region, &image.repository, &image.reference).await?;
    if let Some(digest) = first_platform(&manifest.bytes) {
        manifest = content.manifest(&region, &image.repository, &Reference::Digest(digest)).await?;
    }
    let Some((digest, declared)) = Manifest::configuration(&manifest.bytes) else { return Ok(unknown()) };
    let (size, bytes) = content.blob(&region, &image.repository, &digest, 0).await?;
    // Only the declared size is known to be small.
    if size != declared {
        return Ok(unknown());
    }
    let chunks = bytes.try_collect::<Vec<Bytes>>().await;
    let chunks = chunks.map_err(|error| {
        Error::from(Unavailable(format!("cannot read the image's configuration: {error}")))
    })?;
    let document: Value = serde_json::from_slice(&chunks.concat()).unwrap_or_default();
    let paths =
        document["config"]["Volumes"].as_object().into_iter().flat_map(|all| all.keys().cloned()).collect();
    Ok(Response::new(pb::DescribeImageVolumesResponse { found: true, paths }))
}

/// Returns the first Linux image of an index. The platforms of one image declare the same volumes.
fn first_platform(manifest: &[u8]) -> Option<Digest> {
    let index: Value = serde_json::from_slice(manifest).ok()?;
    let entry = index["manifests"].as_array()?.iter().find(|entry| entry["platform"]["os"] == "linux")?;
    berth_types::ecr::name::digest(entry["digest"].as_str()?).ok()
}
