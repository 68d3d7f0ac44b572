//! Validates the tag `berth:priority`, and converts the `priority` field of requests to it.

use berth_proto::ecs::v1 as pb;
use berth_types::core::error::ApiError;
use berth_types::core::tag::{self, TAGS_PER_RESOURCE, Tag};
use berth_types::ecs::priority::{PREVIEW, RANGE, TAG, from_tag};

/// Checks the tags of a service or a task, and returns the priority that they give it.
pub(super) fn check(tags: &[Tag]) -> Result<Option<i32>, ApiError> {
    let Some(Tag { value, .. }) = tags.iter().find(|tag| tag.key == TAG) else { return Ok(None) };
    from_tag(value).map(Some).ok_or_else(|| {
        ApiError::invalid(format!("The tag {TAG} must be {} or {PREVIEW:?}, is {value:?}.", range()))
    })
}

/// Returns the tags of a new service. One that expires is a preview, unless it has a priority.
pub(super) fn initial_tags(request: &pb::CreateServiceRequest) -> Result<Vec<pb::Tag>, ApiError> {
    let given = tag::parse(&request.tags)?;
    let mut tags = tag::render(&given);
    match (request.priority, check(&given)?) {
        (Some(field), Some(tagged)) if field != tagged => {
            return Err(ApiError::invalid(format!(
                "priority is {field}, but the tag {TAG} sets it to {tagged}."
            )));
        }
        (Some(field), None) => set(&mut tags, field)?,
        // A request with all the tags that ECS allows stays valid.
        (None, None) if request.expires_in_seconds() > 0 && tags.len() < TAGS_PER_RESOURCE => {
            tags.push(new_tag(PREVIEW.to_owned()));
        }
        _ => {}
    }
    Ok(tags)
}

/// Applies an update to a service's tags. A preview whose expiry is removed becomes an ordinary service.
pub(super) fn update_tags(
    request: &pb::UpdateServiceRequest,
    tags: &mut Vec<pb::Tag>,
) -> Result<(), ApiError> {
    if request.expires_in_seconds == Some(0) {
        tags.retain(|tag| (tag.key(), tag.value()) != (TAG, PREVIEW));
    }
    request.priority.map_or(Ok(()), |priority| set(tags, priority))
}

fn set(tags: &mut Vec<pb::Tag>, priority: i32) -> Result<(), ApiError> {
    if !RANGE.contains(&priority) {
        return Err(ApiError::invalid(format!("priority must be {}, is {priority}.", range())));
    }
    match tags.iter().position(|tag| tag.key() == TAG) {
        Some(at) => tags[at] = new_tag(priority.to_string()),
        None if tags.len() < TAGS_PER_RESOURCE => tags.push(new_tag(priority.to_string())),
        None => {
            return Err(ApiError::invalid(format!(
                "priority is stored as a tag, and the service already has {TAGS_PER_RESOURCE} tags."
            )));
        }
    }
    Ok(())
}

fn new_tag(value: String) -> pb::Tag {
    pb::Tag { key: Some(TAG.to_owned()), value: Some(value) }
}

fn range() -> String {
    format!("a whole number from {} to {}", RANGE.start(), RANGE.end())
}
