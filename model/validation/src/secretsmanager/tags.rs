//! Tags of secrets.

use std::collections::BTreeMap;

use berth_proto::secretsmanager::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::core::tag::{self, TAGS_PER_RESOURCE};
use berth_types::secretsmanager::command::ChangeSecret;

use super::{empty_change, find_usable};
use crate::Accepted;

/// Validates a `TagResource` request.
pub fn add(request: &pb::TagResourceRequest, view: &State) -> Accepted<()> {
    let secret = find_usable(request.secret_id(), view)?;
    let tags = tag::update(&secret.tags, parse(&request.tags)?, &[], |count| {
        let text = format!("A secret can have at most {TAGS_PER_RESOURCE} tags, not {count}.");
        ApiError::invalid(text)
    })?;
    Ok(((), Command::ChangeSecret(Box::new(ChangeSecret { tags: Some(tags), ..empty_change(secret) }))))
}

/// Validates an `UntagResource` request.
pub fn remove(request: &pb::UntagResourceRequest, view: &State) -> Accepted<()> {
    let secret = find_usable(request.secret_id(), view)?;
    let mut tags = secret.tags.clone();
    tags.retain(|key, _| !request.tag_keys.contains(key));
    Ok(((), Command::ChangeSecret(Box::new(ChangeSecret { tags: Some(tags), ..empty_change(secret) }))))
}

/// Validates a request's tags and converts them to a map.
pub(super) fn parse(tags: &[pb::Tag]) -> Result<BTreeMap<String, String>, ApiError> {
    tag::of_pairs(tags.iter().map(|tag| (tag.key(), tag.value())))
}

/// Converts tags to API messages.
pub fn render(tags: &BTreeMap<String, String>) -> Vec<pb::Tag> {
    let tag =
        |(key, value): (&String, &String)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) };
    tags.iter().map(tag).collect()
}
