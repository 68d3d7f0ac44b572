//! Validates requests for lifecycle policies and their previews.

use berth_proto::ecr::v1 as pb;
use berth_state::ecr::view::{Usage, expiring};
use berth_state::state::State;
use berth_types::core::digest::Digest;
use berth_types::core::error::{ApiError, EcrError};
use berth_types::core::page::Order;
use berth_types::core::time::Timestamp;
use berth_types::ecr::lifecycle::Policy;
use berth_types::ecr::{Image, Repository, Setting};

use super::image::{named_or_all, selector};
use super::repository::configure;
use super::{bounds, find, registry_id};
use crate::Accepted;

/// The status of every lifecycle policy preview. A preview is computed when it is read, so it is never in progress.
const COMPLETE: &str = "COMPLETE";

/// Validates `PutLifecyclePolicy`.
pub fn put(
    request: &pb::PutLifecyclePolicyRequest,
    region: &State,
) -> Accepted<pb::PutLifecyclePolicyResponse> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    Policy::parse(request.lifecycle_policy_text())?;
    let response = pb::PutLifecyclePolicyResponse {
        registry_id: registry_id(region),
        repository_name: request.repository_name.clone(),
        lifecycle_policy_text: request.lifecycle_policy_text.clone(),
    };
    configure(response, repository, Setting::Lifecycle(request.lifecycle_policy_text.clone()))
}

/// Builds the response to `GetLifecyclePolicy`.
pub fn get(
    request: &pb::GetLifecyclePolicyRequest,
    region: &State,
) -> Result<pb::GetLifecyclePolicyResponse, ApiError> {
    Ok(pb::GetLifecyclePolicyResponse {
        registry_id: registry_id(region),
        repository_name: request.repository_name.clone(),
        lifecycle_policy_text: Some(text(find(request.registry_id(), request.repository_name(), region)?)?),
    })
}

/// Validates `DeleteLifecyclePolicy`.
pub fn delete(
    request: &pb::DeleteLifecyclePolicyRequest,
    region: &State,
) -> Accepted<pb::DeleteLifecyclePolicyResponse> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    let response = pb::DeleteLifecyclePolicyResponse {
        registry_id: registry_id(region),
        repository_name: request.repository_name.clone(),
        lifecycle_policy_text: Some(text(repository)?),
    };
    configure(response, repository, Setting::Lifecycle(None))
}

/// Validates `StartLifecyclePolicyPreview`, which previews the policy in the request or else the repository's current
/// policy.
pub fn start_preview(
    request: &pb::StartLifecyclePolicyPreviewRequest,
    region: &State,
) -> Accepted<pb::StartLifecyclePolicyPreviewResponse> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    let text = request.lifecycle_policy_text.clone().map_or_else(|| text(repository), Ok)?;
    Policy::parse(&text)?;
    let response = pb::StartLifecyclePolicyPreviewResponse {
        registry_id: registry_id(region),
        repository_name: request.repository_name.clone(),
        lifecycle_policy_text: Some(text.clone()),
        status: Some(COMPLETE.to_owned()),
    };
    configure(response, repository, Setting::Preview(text))
}

/// Builds the response to `GetLifecyclePolicyPreview`: the images that the policy would expire now, oldest first.
pub fn preview(
    request: &pb::GetLifecyclePolicyPreviewRequest,
    region: &State,
    now: Timestamp,
) -> Result<pb::GetLifecyclePolicyPreviewResponse, ApiError> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    let text = repository.preview.as_ref().ok_or_else(|| {
        let message =
            format!("No lifecycle policy preview was started for the repository '{}'", repository.name);
        ApiError::new(EcrError::LifecyclePolicyPreviewNotFound.into(), message)
    })?;
    let mut expiring = expiring(repository, &Policy::parse(text)?, now, now);
    let usage = Usage::of(repository, region);
    expiring.retain(|digest, _| !usage.needs(digest));
    let is_selected = selector(request.filter.as_ref().map_or("", |filter| filter.tag_status()), "")?;
    let images = named_or_all(&request.image_ids, repository)?.into_iter();
    let images = images.filter(|(digest, image)| expiring.contains_key(digest) && is_selected(image));
    let key = |(digest, image): &(&Digest, &Image)| format!("{:020} {digest}", image.pushed_at.unix_ms());
    let page =
        bounds(request.next_token.as_deref(), request.max_results)?.paginate(images, Order::Ascending, key);
    let result = |(digest, image): (&Digest, &Image)| pb::LifecyclePolicyPreviewResult {
        image_tags: image.tags.clone(),
        image_digest: Some(digest.to_string()),
        image_pushed_at: Some(image.pushed_at.to_message()),
        action: Some(pb::LifecyclePolicyRuleAction { r#type: Some("EXPIRE".to_owned()) }),
        applied_rule_priority: expiring.get(digest).copied().map(i32::from),
    };
    Ok(pb::GetLifecyclePolicyPreviewResponse {
        registry_id: registry_id(region),
        repository_name: request.repository_name.clone(),
        lifecycle_policy_text: Some(text.clone()),
        status: Some(COMPLETE.to_owned()),
        next_token: page.next_token,
        preview_results: page.items.into_iter().map(result).collect(),
        summary: Some(pb::LifecyclePolicyPreviewSummary {
            expiring_image_total_count: expiring.len().try_into().ok(),
        }),
    })
}

fn text(repository: &Repository) -> Result<String, ApiError> {
    repository.lifecycle.clone().ok_or_else(|| {
        let message =
            format!("Lifecycle policy does not exist for the repository with name '{}'", repository.name);
        ApiError::new(EcrError::LifecyclePolicyNotFound.into(), message)
    })
}
