//! Validates ECR requests for image layers. This module only checks them against the stored state; the controller
//! transfers the bytes.

use std::time::Duration;

use berth_proto::ecr::v1 as pb;
use berth_state::ecr::view;
use berth_state::state::State;
use berth_types::core::digest::Digest;
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;
use berth_types::ecr::Command;

use super::{check_batch, find, signed};
use crate::MaybeAccepted;

/// Performs the first step of `BatchCheckLayerAvailability`. A client does not upload a layer that is reported as
/// available, so garbage collection must keep that layer. An unreferenced layer therefore gets a new grace period if
/// more than a quarter of its current one has passed, or if a full blob store could claim its space.
pub fn touch(
    request: &pb::BatchCheckLayerAvailabilityRequest,
    region: &State,
    now: Timestamp,
    grace: Duration,
) -> MaybeAccepted<()> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    check_batch("layerDigests", &request.layer_digests)?;
    let is_aging = |digest: &Digest| {
        repository.layer(digest).is_some_and(|layer| {
            layer.references == 0 && (layer.is_released || now.since(layer.used_at) > grace / 4)
        })
    };
    let digests: Vec<Digest> =
        request.layer_digests.iter().filter_map(|it| it.parse().ok()).filter(is_aging).collect();
    let touch = |digests| Command::TouchLayers { repository: repository.name.clone(), digests }.into();
    Ok(((), Some(digests).filter(|digests| !digests.is_empty()).map(touch)))
}

/// Builds the response to `BatchCheckLayerAvailability` from the state alone.
pub fn availability(
    request: &pb::BatchCheckLayerAvailabilityRequest,
    region: &State,
) -> Result<pb::BatchCheckLayerAvailabilityResponse, ApiError> {
    let repository = view::repository(request.repository_name(), region)?;
    let mut response = pb::BatchCheckLayerAvailabilityResponse::default();
    for text in &request.layer_digests {
        let layer_digest = Some(text.clone());
        match text.parse::<Digest>() {
            Ok(digest) => {
                let layer = repository.layer(&digest);
                response.layers.push(pb::Layer {
                    layer_digest,
                    layer_availability: Some(
                        if layer.is_some() { "AVAILABLE" } else { "UNAVAILABLE" }.to_owned(),
                    ),
                    layer_size: layer.and_then(|layer| signed(layer.size)),
                    media_type: None,
                });
            }
            Err(error) => response.failures.push(pb::LayerFailure {
                layer_digest,
                failure_code: Some("InvalidLayerDigest".to_owned()),
                failure_reason: Some(error.to_string()),
            }),
        }
    }
    Ok(response)
}
