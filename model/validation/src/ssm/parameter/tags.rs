//! Validates requests on the tags of parameters. The tagging operations of Systems Manager take a resource type; Berth
//! supports only `Parameter`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::ssm::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::tag::{self, TAGS_PER_RESOURCE};
use berth_types::ssm::command::TagParameter;
use berth_types::ssm::parameter::Parameter;

use super::find;
use crate::Accepted;

const KIND: &str = "Parameter";

/// Validates `AddTagsToResource`.
pub fn add(request: &pb::AddTagsToResourceRequest, view: &State) -> Accepted<()> {
    let known = find_tagged(request.resource_type(), request.resource_id(), view)?;
    let set = parse(&request.tags)?;
    let keys: BTreeSet<_> = known.tags.keys().chain(set.keys()).collect();
    if keys.len() > TAGS_PER_RESOURCE {
        let text = format!("A parameter can have at most {TAGS_PER_RESOURCE} tags, not {}.", keys.len());
        return Err(super::validation_error(text));
    }
    Ok(((), change(known, set, Vec::new())))
}

/// Validates `RemoveTagsFromResource`.
pub fn remove(request: &pb::RemoveTagsFromResourceRequest, view: &State) -> Accepted<()> {
    let known = find_tagged(request.resource_type(), request.resource_id(), view)?;
    Ok(((), change(known, BTreeMap::new(), request.tag_keys.clone())))
}

/// Returns a parameter's tags for `ListTagsForResource`.
pub fn list(request: &pb::ListTagsForResourceRequest, view: &State) -> Result<Vec<pb::Tag>, ApiError> {
    let known = find_tagged(request.resource_type(), request.resource_id(), view)?;
    let tag =
        |(key, value): (&String, &String)| pb::Tag { key: Some(key.clone()), value: Some(value.clone()) };
    Ok(known.tags.iter().map(tag).collect())
}

/// Validates the tags of a request and returns them as a map.
pub(super) fn parse(tags: &[pb::Tag]) -> Result<BTreeMap<String, String>, ApiError> {
    let parsed = tag::of_pairs(tags.iter().map(|tag| (tag.key(), tag.value())));
    parsed.map_err(|refused| super::validation_error(refused.message))
}

fn change(known: &Parameter, set: BTreeMap<String, String>, removed: Vec<String>) -> Command {
    Command::TagParameter(Box::new(TagParameter { name: known.name.clone(), set, removed }))
}

fn find_tagged<'a>(kind: &str, reference: &str, view: &'a State) -> Result<&'a Arc<Parameter>, ApiError> {
    if kind != KIND {
        let text = format!("{kind} is not a supported resource type: use {KIND}.");
        return Err(ApiError::new(Exception::InvalidResourceType, text));
    }
    let missing = || {
        let text = format!("The resource ID \"{reference}\" is not valid. Verify that the parameter exists.");
        ApiError::new(Exception::InvalidResourceId, text)
    };
    find(reference, view).ok_or_else(missing)
}
