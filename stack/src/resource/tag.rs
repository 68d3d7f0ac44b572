//! The tags of a resource: the stack's, its own, and those that say which stack created it.
//!
//! Tags that somebody else added are left alone. AWS's prefix `aws:` is reserved in the API, so the stack's marks lack it.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::json::{self, at, list, text};
use super::spec::{Call, Edit, Read, Tagging};
use super::step::{Step, or_missing};
use crate::api::Failure;

pub(super) const STACK: &str = "cloudformation:stack-name";
pub(super) const LOGICAL_ID: &str = "cloudformation:logical-id";
/// Identifies one physical resource, so that a repeated creation finds it.
pub(super) const TOKEN: &str = "cloudformation:token";

pub(super) type Tags = BTreeMap<String, String>;

/// The calls of most services.
pub(super) const BY_ARN: Tagging = Tagging {
    read: Read::At(Call("ListTagsForResource", |r| json!({"ResourceArn": r.arn()})), "Tags"),
    put: Edit("TagResource", |r, tags| json!({"ResourceArn": r.arn(), "Tags": tags})),
    remove: Edit("UntagResource", |r, keys| json!({"ResourceArn": r.arn(), "TagKeys": keys})),
};

/// The same where tags are a map.
pub(super) const MAP_BY_ARN: Tagging = Tagging {
    put: Edit("TagResource", |r, tags| json!({"ResourceArn": r.arn(), "Tags": parse(tags)})),
    ..BY_ARN
};

/// The tags that a resource should have.
pub(super) fn wanted(step: Step<'_>) -> Tags {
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

/// Reads a map, or a list of `Key` and `Value`.
pub(super) fn parse(tags: &Value) -> Tags {
    match tags {
        Value::Object(map) => map.iter().map(|(key, value)| (key.clone(), text(value))).collect(),
        pairs => list(pairs).iter().map(|pair| (text(at(pair, "Key")), text(at(pair, "Value")))).collect(),
    }
}

/// A list of `Key` and `Value`.
pub(super) fn pairs(tags: &Tags) -> Value {
    tags.iter().map(|(key, value)| json!({"Key": key, "Value": value})).collect()
}

/// A list of keys as a list of `Key`.
pub(super) fn keys(keys: &Value) -> Value {
    list(keys).iter().map(|key| json!({"Key": key})).collect()
}

/// The tags that a resource has.
pub(super) async fn read(step: Step<'_>, tagging: Tagging) -> Result<Tags, Failure> {
    Ok(parse(&or_missing(step.read(tagging.read).await)?))
}

/// Changes the tags from `old` to those that the resource should have.
pub(super) async fn update(step: Step<'_>, tagging: Tagging, old: &Tags) -> Result<(), Failure> {
    let new = wanted(step);
    let removed: Vec<&String> = old.keys().filter(|key| !new.contains_key(*key)).collect();
    if !removed.is_empty() {
        step.edit(tagging.remove, &json!(removed)).await?;
    }
    // The tags of an Auto Scaling group have more members than key and value.
    if new != *old || step.changes("Tags") {
        step.edit(tagging.put, &pairs(&new)).await?;
    }
    Ok(())
}
