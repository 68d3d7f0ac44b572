//! The tags of a resource: the stack's tags, its own, and marker tags that record which stack created it.
//!
//! Tags that were added outside the stack are left alone. The prefix `aws:` is reserved in the API, so the marker tags
//! do not have it.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::json::{self, at, list, text};
use super::spec::{Call, Edit, Read, Tagging};
use super::step::{Step, or_missing};
use crate::api::Failure;

pub(super) const STACK: &str = "cloudformation:stack-name";
pub(super) const LOGICAL_ID: &str = "cloudformation:logical-id";
/// The tag that identifies one physical resource, so that a retried creation finds it.
pub(super) const TOKEN: &str = "cloudformation:token";

pub(super) type Tags = BTreeMap<String, String>;

/// The tagging calls that most services use, which identify the resource by ARN.
pub(super) const BY_ARN: Tagging = Tagging {
    read: Read::At(Call("ListTagsForResource", |r| json!({"ResourceArn": r.arn()})), "Tags"),
    put: Edit("TagResource", |r, tags| json!({"ResourceArn": r.arn(), "Tags": tags})),
    remove: Edit("UntagResource", |r, keys| json!({"ResourceArn": r.arn(), "TagKeys": keys})),
};

/// The tagging calls of [`BY_ARN`], for AWS services that take tags as a map instead of a list.
pub(super) const MAP_BY_ARN: Tagging = Tagging {
    put: Edit("TagResource", |r, tags| json!({"ResourceArn": r.arn(), "Tags": parse(tags)})),
    ..BY_ARN
};

/// Returns the tags that a resource should have.
pub(super) fn desired(step: Step<'_>) -> Tags {
    let mut tags = step.context.tags.clone();
    let template = json::find(&step["TagSpecifications"], "ResourceType", "launch-template");
    for own in [&step["Tags"], &step["HostedZoneTags"], at(&template, "Tags")] {
        tags.extend(parse(own));
    }
    let marks =
        [(STACK, step.context.stack_name), (LOGICAL_ID, step.context.logical_id), (TOKEN, step.token())];
    tags.extend(marks.map(|(key, value)| (key.to_owned(), value.to_owned())));
    tags
}

/// Parses tags from a map, or from a list of `Key` and `Value` objects.
pub(super) fn parse(tags: &Value) -> Tags {
    match tags {
        Value::Object(map) => map.iter().map(|(key, value)| (key.clone(), text(value))).collect(),
        pairs => list(pairs).iter().map(|pair| (text(at(pair, "Key")), text(at(pair, "Value")))).collect(),
    }
}

/// Converts tags to a list of `Key` and `Value` objects.
pub(super) fn pairs(tags: &Tags) -> Value {
    tags.iter().map(|(key, value)| json!({"Key": key, "Value": value})).collect()
}

/// Converts a list of tag keys to a list of objects with a `Key` field.
pub(super) fn keys(keys: &Value) -> Value {
    list(keys).iter().map(|key| json!({"Key": key})).collect()
}

/// Reads a resource's current tags from the API.
pub(super) async fn read(step: Step<'_>, tagging: Tagging) -> Result<Tags, Failure> {
    Ok(parse(&or_missing(step.read(tagging.read).await)?))
}

/// Changes the tags from `old` to those that the resource should have.
pub(super) async fn update(step: Step<'_>, tagging: Tagging, old: &Tags) -> Result<(), Failure> {
    let new = desired(step);
    let removed: Vec<&String> = old.keys().filter(|key| !new.contains_key(*key)).collect();
    if !removed.is_empty() {
        step.edit(tagging.remove, &json!(removed)).await?;
    }
    // An Auto Scaling group's tags have fields besides key and value, so also check whether the `Tags` property
    // changed.
    if new != *old || step.changes("Tags") {
        step.edit(tagging.put, &pairs(&new)).await?;
    }
    Ok(())
}
