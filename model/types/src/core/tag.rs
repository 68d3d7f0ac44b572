//! Validates and updates resource tags, for all services.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::ecs::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::core::error::ApiError;

/// The maximum number of tags on a resource. Source: ECS API, `Tag`.
pub const TAGS_PER_RESOURCE: usize = 50;
const KEY_LENGTH: usize = 128;
const VALUE_LENGTH: usize = 256;

/// A resource tag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tag {
    /// The key, which is unique among the resource's tags.
    pub key: String,
    /// The value, which may be empty.
    pub value: String,
}

/// Validates tags: their number, lengths and characters, and that keys are unique and do not start with `aws:`.
pub fn parse(tags: &[pb::Tag]) -> Result<Vec<Tag>, ApiError> {
    if tags.len() > TAGS_PER_RESOURCE {
        let message = format!("A resource can have at most {TAGS_PER_RESOURCE} tags, got {}.", tags.len());
        return Err(ApiError::invalid(message));
    }
    let mut keys = BTreeSet::new();
    let mut parsed = Vec::with_capacity(tags.len());
    for tag in tags {
        let (key, value) = (tag.key.as_deref().unwrap_or_default(), tag.value.as_deref().unwrap_or_default());
        check(key, value)?;
        if !keys.insert(key) {
            return Err(ApiError::invalid(format!(
                "Duplicate tag keys found: {key} is specified more than once."
            )));
        }
        parsed.push(Tag { key: key.to_owned(), value: value.to_owned() });
    }
    Ok(parsed)
}

/// Validates tags given as key-value pairs, for services that do not use ECS's `Tag` message. Returns them as a map.
pub fn of_pairs<'a>(
    pairs: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<BTreeMap<String, String>, ApiError> {
    let tag =
        |(key, value): (&str, &str)| pb::Tag { key: Some(key.to_owned()), value: Some(value.to_owned()) };
    let tags = parse(&pairs.map(tag).collect::<Vec<_>>())?;
    Ok(tags.into_iter().map(|tag| (tag.key, tag.value)).collect())
}

/// Returns the tags of a resource after removing the keys in `remove` and then setting the tags in `put`.
///
/// Each service has a different error for too many tags: `too_many` builds it from the resulting count. A resource
/// that an earlier version let exceed the limit can still lose or change tags, but cannot gain any.
pub fn update(
    current: &BTreeMap<String, String>,
    put: BTreeMap<String, String>,
    remove: &[String],
    too_many: impl FnOnce(usize) -> ApiError,
) -> Result<BTreeMap<String, String>, ApiError> {
    let mut tags = current.clone();
    tags.retain(|key, _| !remove.contains(key));
    tags.extend(put);
    if tags.len() > TAGS_PER_RESOURCE.max(current.len()) { Err(too_many(tags.len())) } else { Ok(tags) }
}

/// Converts the tags of a message that has already been validated.
pub fn parse_stored(tags: &[pb::Tag]) -> Vec<Tag> {
    let parse = |tag: &pb::Tag| Tag { key: tag.key().to_owned(), value: tag.value().to_owned() };
    tags.iter().map(parse).collect()
}

/// Converts tags to protobuf messages.
pub fn render(tags: &[Tag]) -> Vec<pb::Tag> {
    let render = |tag: &Tag| pb::Tag { key: Some(tag.key.clone()), value: Some(tag.value.clone()) };
    tags.iter().map(render).collect()
}

fn check(key: &str, value: &str) -> Result<(), ApiError> {
    let refuse = |message: String| Err(ApiError::invalid(message));
    if key.is_empty() || key.chars().count() > KEY_LENGTH {
        return refuse(format!("A tag key must have 1 to {KEY_LENGTH} characters: {key:?}."));
    }
    if value.chars().count() > VALUE_LENGTH {
        return refuse(format!("The value of tag {key} must have at most {VALUE_LENGTH} characters."));
    }
    if key.get(..4).is_some_and(|prefix| prefix.eq_ignore_ascii_case("aws:")) {
        return refuse(format!("Tag keys that begin with aws: are reserved: {key}."));
    }
    if !key.chars().chain(value.chars()).all(is_allowed) {
        let message = format!("Tag {key} may only contain letters, numbers, spaces and + - = . _ : / @.");
        return refuse(message);
    }
    Ok(())
}

/// Returns whether a tag may contain this character: letters, digits and spaces of any script, and `+-=._:/@`. Source:
/// ECS API, `Tag`.
fn is_allowed(char: char) -> bool {
    char.is_alphanumeric() || char.is_whitespace() || "+-=._:/@".contains(char)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tag_limit_applies_to_the_result_of_an_update() {
        let full = (0..TAGS_PER_RESOURCE).map(|key| (key.to_string(), String::new())).collect();
        let put = |key: &str| BTreeMap::from([(key.to_owned(), "new".to_owned())]);
        let too_many = |count: usize| ApiError::invalid(count.to_string());
        let remove = ["0".to_owned()];
        assert_eq!(update(&full, put("extra"), &[], too_many), Err(too_many(51)));
        assert!(!update(&full, put("extra"), &remove, too_many).unwrap().contains_key("0"));
        assert_eq!(update(&full, put("0"), &remove, too_many).unwrap()["0"], "new");
    }

    #[test]
    fn a_resource_over_the_limit_can_lose_tags_but_not_gain_any() {
        let over: BTreeMap<_, _> = (0..60).map(|key| (key.to_string(), String::new())).collect();
        let too_many = |count: usize| ApiError::invalid(count.to_string());
        assert_eq!(update(&over, BTreeMap::new(), &["0".to_owned()], too_many).unwrap().len(), 59);
        let extra = BTreeMap::from([("extra".to_owned(), String::new())]);
        assert_eq!(update(&over, extra, &[], too_many), Err(too_many(61)));
    }
}
