//! Listing, describing and deleting images.

use std::collections::BTreeSet;

use berth_proto::ecr::v1 as pb;
use berth_state::ecr::view::{self, ImageUser, Usage};
use berth_state::state::State;
use berth_types::core::digest::Digest;
use berth_types::core::error::{ApiError, EcrError};
use berth_types::core::page::Order;
use berth_types::ecr::name::{self, check_tag};
use berth_types::ecr::{Command, Deletion, Image, RETENTION_LEVEL, Reference, Repository};

use super::{bounds, check_batch, find, registry_id, signed};
use crate::MaybeAccepted;

const NO_SCANNER: &str =
    "No scanner is configured, so images are not scanned. Scan them before you push them.";

/// Converts an `ImageIdentifier` to a tag or digest reference. The digest wins if both are given.
pub fn reference(id: &pb::ImageIdentifier) -> Result<Reference, pb::ImageFailure> {
    match (&id.image_digest, &id.image_tag) {
        (Some(digest), _) => name::digest(digest)
            .map(Reference::Digest)
            .map_err(|error| failure(id, "InvalidImageDigest", error)),
        (None, Some(tag)) => check_tag(tag)
            .map(|()| Reference::Tag(tag.clone()))
            .map_err(|error| failure(id, "InvalidImageTag", error)),
        (None, None) => {
            Err(failure(id, "MissingDigestAndTag", "An image digest or an image tag is required."))
        }
    }
}

/// The image that an identifier names.
pub fn identify<'a>(
    id: &pb::ImageIdentifier,
    repository: &'a Repository,
) -> Result<(&'a Digest, &'a Image), pb::ImageFailure> {
    let found = repository.image(&reference(id)?);
    let (digest, image) = found.ok_or_else(|| failure(id, "ImageNotFound", "Requested image not found"))?;
    if id.image_tag.as_ref().is_some_and(|tag| !image.tags.contains(tag)) {
        return Err(failure(id, "ImageTagDoesNotMatchDigest", "The image does not have this tag."));
    }
    Ok((digest, image))
}

/// Builds an entry for the `failures` list of a response.
pub fn failure(id: &pb::ImageIdentifier, code: &str, reason: impl ToString) -> pb::ImageFailure {
    pb::ImageFailure {
        image_id: Some(id.clone()),
        failure_code: Some(code.to_owned()),
        failure_reason: Some(reason.to_string()),
    }
}

/// Builds an `ImageIdentifier` for a response.
pub fn identifier(digest: &Digest, tag: Option<&String>) -> pb::ImageIdentifier {
    pb::ImageIdentifier { image_digest: Some(digest.to_string()), image_tag: tag.cloned() }
}

/// Builds the response to `ListImages`: one entry for each tag, and one for each untagged image.
pub fn list(request: &pb::ListImagesRequest, region: &State) -> Result<pb::ListImagesResponse, ApiError> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    let filter = request.filter.clone().unwrap_or_default();
    let is_selected = selector(filter.tag_status(), filter.image_status())?;
    let entries = repository.visible().filter(|(_, image)| is_selected(image)).flat_map(|(digest, image)| {
        let untagged = image.tags.is_empty().then_some(None);
        image.tags.iter().map(Some).chain(untagged).map(move |tag| (digest, tag))
    });
    let key =
        |(digest, tag): &(&Digest, Option<&String>)| format!("{digest} {}", tag.map_or("", String::as_str));
    let page =
        bounds(request.next_token.as_deref(), request.max_results)?.paginate(entries, Order::Ascending, key);
    let image_ids = page.items.into_iter().map(|(digest, tag)| identifier(digest, tag)).collect();
    Ok(pb::ListImagesResponse { image_ids, next_token: page.next_token })
}

/// Builds the response to `DescribeImages`.
pub fn describe(
    request: &pb::DescribeImagesRequest,
    region: &State,
) -> Result<pb::DescribeImagesResponse, ApiError> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    let filter = request.filter.clone().unwrap_or_default();
    let is_selected = selector(filter.tag_status(), filter.image_status())?;
    let images =
        named_or_all(&request.image_ids, repository)?.into_iter().filter(|(_, image)| is_selected(image));
    let bounds = bounds(request.next_token.as_deref(), request.max_results)?;
    let page = bounds.paginate(images, Order::Ascending, |(digest, _)| digest.to_string());
    let (usage, indexed) = (Usage::of(repository, region), repository.indexed());
    let scan_status = repository.scan_on_push.then(|| pb::ImageScanStatus {
        status: Some("UNSUPPORTED_IMAGE".to_owned()),
        description: Some(NO_SCANNER.to_owned()),
    });
    let detail = |(digest, image): (&Digest, &Image)| pb::ImageDetail {
        registry_id: registry_id(region),
        repository_name: Some(repository.name.clone()),
        image_digest: Some(digest.to_string()),
        image_tags: image.tags.clone(),
        image_size_in_bytes: signed(size(image, repository)),
        image_pushed_at: Some(image.pushed_at.to_message()),
        image_scan_status: scan_status.clone(),
        image_manifest_media_type: Some(image.manifest.media_type.clone()),
        artifact_media_type: image.manifest.artifact_type.clone(),
        subject_manifest_digest: image.manifest.subject.as_ref().map(Digest::to_string),
        image_status: Some("ACTIVE".to_owned()),
        used_by: usage.users(digest).map(user).collect(),
        is_in_index: Some(indexed.contains(digest)),
    };
    Ok(pb::DescribeImagesResponse {
        image_details: page.items.into_iter().map(detail).collect(),
        next_token: page.next_token,
    })
}

/// Builds the response to `ListImageReferrers`.
pub fn referrers(
    request: &pb::ListImageReferrersRequest,
    region: &State,
) -> Result<pb::ListImageReferrersResponse, ApiError> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    let subject = name::digest(request.subject_id.as_ref().map_or("", |id| id.image_digest()))?;
    let filter = request.filter.clone().unwrap_or_default();
    let is_active = selector("", filter.artifact_status())?;
    let types = &filter.artifact_types;
    let found = view::referrers(repository, &subject).filter(|(_, image)| {
        is_active(image)
            && (types.is_empty()
                || image.manifest.artifact_type.as_ref().is_some_and(|it| types.contains(it)))
    });
    // A page has at most 50 referrers (source: ECR API). Even with the largest annotations, that fits in a gRPC
    // message.
    let bounds =
        berth_types::core::page::parse_up_to(50, request.next_token.as_deref(), request.max_results, 50)?;
    let page = bounds.paginate(found, Order::Ascending, |(digest, _)| digest.to_string());
    let referrer = |(digest, Image { manifest, .. }): (&Digest, &Image)| pb::ImageReferrer {
        digest: Some(digest.to_string()),
        media_type: Some(manifest.media_type.clone()),
        artifact_type: manifest.artifact_type.clone(),
        size: signed(manifest.size),
        annotations: manifest.annotations.clone().into_iter().collect(),
        artifact_status: Some("ACTIVE".to_owned()),
    };
    Ok(pb::ListImageReferrersResponse {
        referrers: page.items.into_iter().map(referrer).collect(),
        next_token: page.next_token,
    })
}

/// Validates `BatchDeleteImage`.
pub fn delete(
    request: &pb::BatchDeleteImageRequest,
    region: &State,
    level: u32,
) -> MaybeAccepted<pb::BatchDeleteImageResponse> {
    let repository = find(request.registry_id(), request.repository_name(), region)?;
    if request.image_ids.is_empty() && !request.layer_digests.is_empty() {
        return delete_layers(&request.layer_digests, repository);
    }
    check_batch("imageIds", &request.image_ids)?;
    if !request.layer_digests.is_empty() {
        return Err(ApiError::invalid("imageIds and layerDigests cannot be combined."));
    }
    let (mut response, mut found) = (pb::BatchDeleteImageResponse::default(), Vec::new());
    for id in &request.image_ids {
        match identify(id, repository) {
            Ok((digest, image)) => found.push((id, digest, image)),
            Err(failure) => response.failures.push(failure),
        }
    }
    let tags: BTreeSet<&String> = found.iter().filter_map(|(id, ..)| id.image_tag.as_ref()).collect();
    let is_doomed = |id: &pb::ImageIdentifier, image: &Image| {
        id.image_tag.is_none() || (!request.untag_only() && image.tags.iter().all(|tag| tags.contains(tag)))
    };
    let doomed =
        found.iter().filter(|(id, _, image)| is_doomed(id, image)).map(|(_, digest, _)| (*digest).clone());
    let deletable = view::unlisted(repository, doomed.collect());
    let mut deletions = Vec::new();
    for (id, digest, image) in found {
        if id.image_tag.is_none() && !deletable.contains(digest) {
            let reason = "An image index refers to this image. Delete the index first.";
            response.failures.push(failure(id, "ImageReferencedByManifestList", reason));
            continue;
        }
        if id.image_tag.is_some() || image.tags.is_empty() {
            response.image_ids.push(identifier(digest, id.image_tag.as_ref()));
        } else {
            response.image_ids.extend(image.tags.iter().map(|tag| identifier(digest, Some(tag))));
        }
        deletions.push(Deletion {
            digest: digest.clone(),
            tag: id.image_tag.clone(),
            keeps_image: request.untag_only(),
            gives_up_rollbacks: request.give_up_rollbacks() && level >= RETENTION_LEVEL,
        });
    }
    let command = |deletions| Command::DeleteImages { repository: repository.name.clone(), deletions }.into();
    Ok((response, Some(deletions).filter(|deletions| !deletions.is_empty()).map(command)))
}

/// Returns the error for `StartImageScan` and `DescribeImageScanFindings`. They always fail, because an empty result
/// would look like a clean image.
pub fn scan(id: Option<&pb::ImageIdentifier>, repository: &Repository, error: EcrError) -> ApiError {
    match existing(&id.cloned().unwrap_or_default(), repository) {
        Ok(_) => ApiError::new(error.into(), NO_SCANNER),
        Err(error) => error,
    }
}

/// Returns the images with these identifiers, or all images if `ids` is empty.
pub(super) fn named_or_all<'a>(
    ids: &[pb::ImageIdentifier],
    repository: &'a Repository,
) -> Result<Vec<(&'a Digest, &'a Image)>, ApiError> {
    if ids.is_empty() {
        return Ok(repository.visible().collect());
    }
    check_batch("imageIds", ids)?;
    let mut images = ids.iter().map(|id| existing(id, repository)).collect::<Result<Vec<_>, _>>()?;
    images.sort_by_key(|(digest, _)| *digest);
    images.dedup_by_key(|(digest, _)| *digest);
    Ok(images)
}

/// Returns a predicate for a request's tag status and image status filters. No image is ever archived.
pub(super) fn selector(tag_status: &str, status: &str) -> Result<impl Fn(&Image) -> bool + use<>, ApiError> {
    let is_tagged = match tag_status {
        "" | "ANY" => None,
        "TAGGED" => Some(true),
        "UNTAGGED" => Some(false),
        other => return Err(ApiError::invalid(format!("Unknown tagStatus '{other:.100}'."))),
    };
    let is_active = match status {
        "" | "ANY" | "ACTIVE" => true,
        "ARCHIVED" | "ACTIVATING" => false,
        other => return Err(ApiError::invalid(format!("Unknown status '{other:.100}'."))),
    };
    Ok(move |image: &Image| is_active && is_tagged != Some(image.tags.is_empty()))
}

fn existing<'a>(
    id: &pb::ImageIdentifier,
    repository: &'a Repository,
) -> Result<(&'a Digest, &'a Image), ApiError> {
    reference(id).map_err(|failure| ApiError::invalid(failure.failure_reason()))?;
    identify(id, repository).map_err(|_| {
        let (digest, tag) = (id.image_digest.as_deref().unwrap_or("null"), id.image_tag.as_deref().unwrap_or("null"));
        let message = format!(
            "The image with imageId {{imageDigest:'{digest}', imageTag:'{tag}'}} does not exist within the repository \
             with name '{}'",
            repository.name
        );
        ApiError::new(EcrError::ImageNotFound.into(), message)
    })
}

fn delete_layers(texts: &[String], repository: &Repository) -> MaybeAccepted<pb::BatchDeleteImageResponse> {
    check_batch("layerDigests", texts)?;
    let (mut response, mut digests) = (pb::BatchDeleteImageResponse::default(), Vec::new());
    for text in texts {
        let digest = name::digest(text)?;
        let id = identifier(&digest, None);
        if view::layer(repository, &digest)?.references > 0 {
            response.failures.push(failure(&id, "LayerReferencedByImage", "An image refers to this layer."));
        } else {
            digests.push(digest);
        }
    }
    let command =
        |digests| Command::RemoveLayers { repository: repository.name.clone(), digests, unused_since: None };
    Ok((response, Some(digests).filter(|digests| !digests.is_empty()).map(command).map(Into::into)))
}

/// Returns an image's size. As on ECR, an index has the size of its largest image.
fn size(image: &Image, repository: &Repository) -> u64 {
    let own =
        |image: &Image| image.manifest.layers.values().fold(0, |sum: u64, size| sum.saturating_add(*size));
    let children = image.manifest.children.keys().filter_map(|digest| repository.images.get(digest));
    children.map(|child| own(child)).max().unwrap_or_else(|| own(image))
}

fn user(image_user: &ImageUser) -> pb::ImageUser {
    let mut user = pb::ImageUser {
        is_rollback: Some(matches!(image_user, ImageUser::Rollback(_))),
        ..Default::default()
    };
    match image_user {
        ImageUser::Service(key) | ImageUser::Rollback(key) => {
            (user.cluster, user.service) = (Some(key.cluster.to_string()), Some(key.name.to_string()));
        }
        ImageUser::Task(cluster, id) => {
            (user.cluster, user.task_id) = (Some(cluster.to_string()), Some(id.to_string()))
        }
        ImageUser::Schedule(group, name) => user.schedule = Some(format!("{group}/{name}")),
        ImageUser::Rule(key) => user.rule = Some(format!("{}/{}", key.bus, key.name)),
    }
    user
}
