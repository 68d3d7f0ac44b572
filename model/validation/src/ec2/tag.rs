//! Validates tags on every EC2 resource that has them. EC2 tags may contain any printable character.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::ec2::v1 as pb;
use berth_state::command::Command;
use berth_state::ec2::view::vpc::Catalog;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::tag::{TAGS_PER_RESOURCE, update};
use berth_types::ec2::limits::IDS_PER_REQUEST;
use berth_types::ec2::security_group::SecurityGroup;
use berth_types::ec2::vpc::Spec;

use super::permission::{is_removed, store};
use super::vpc::command;
use crate::MaybeAccepted;

/// The maximum lengths of a tag's key and value. Source: EC2 user guide, "Tag restrictions".
const KEY_LENGTH: usize = 128;
const VALUE_LENGTH: usize = 256;

type Tags = BTreeMap<String, String>;

/// The kind of tag change that a request makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Adds or overwrites tags (`CreateTags`).
    Put,
    /// Removes tags (`DeleteTags`).
    Remove,
}

/// Validates `CreateTags` or `DeleteTags`. The change is atomic across all the resources.
pub fn edit(edit: Edit, ids: &[String], given: &[pb::GivenTag], catalog: &Catalog<'_>) -> MaybeAccepted<()> {
    if ids.len() > IDS_PER_REQUEST || given.len() > IDS_PER_REQUEST {
        return Err(ApiError::invalid(format!(
            "A request can name at most {IDS_PER_REQUEST} resources and tags."
        )));
    }
    let view = catalog.view;
    let put = if edit == Edit::Put { parse(given)? } else { Tags::new() };
    let change = |tags: &mut Tags| -> Result<(), ApiError> {
        tags.retain(|key, value| edit == Edit::Put || !is_removed(key, value, given));
        *tags = update(tags, put.clone(), &[], too_many)?;
        Ok(())
    };
    let (mut commands, mut resources) = (Vec::new(), Vec::new());
    let mut groups: BTreeMap<String, SecurityGroup> = BTreeMap::new();
    for id in BTreeSet::from_iter(ids) {
        if let Some(template) = view.launch_templates().by_id(id) {
            let ((), command) = match edit {
                Edit::Put => super::launch_template::put_tags(template, given),
                Edit::Remove => super::launch_template::remove_tags(template, given),
            }?;
            commands.push(command);
        } else if let Some(mut resource) = catalog.find(id) {
            change(&mut resource.tags)?;
            resources.push(resource);
        } else {
            let owner = group_of(id, view).ok_or_else(|| missing(id))?;
            let group = groups.entry(owner.id.clone()).or_insert(owner);
            match group.find_rule(id) {
                Some((direction, at)) => change(&mut group.rules_mut(direction)[at].tags)?,
                None => change(&mut group.tags)?,
            }
        }
    }
    commands.extend(groups.into_values().map(|group| store(group, view)));
    commands.extend((!resources.is_empty()).then(|| command(resources, Vec::new(), catalog)));
    Ok(((), if commands.len() > 1 { Some(Command::Together(commands)) } else { commands.pop() }))
}

/// Returns the security group with this id or, for a rule id, the group that contains the rule.
pub fn group_of(id: &str, view: &State) -> Option<SecurityGroup> {
    if !id.starts_with("sgr-") {
        return view.group_or_default(id).filter(|group| group.id == id).map(|group| group.into_owned());
    }
    let default = view.group_or_default(berth_types::ec2::security_group::DEFAULT_GROUP);
    view.security_groups().chain(default.as_deref()).find(|group| group.find_rule(id).is_some()).cloned()
}

/// Returns the tags that a request specifies for the resource being created.
pub(super) fn specified(specifications: &[pb::TagSpecification], kind: &str) -> Result<Tags, ApiError> {
    if let Some(other) = specifications.iter().find(|other| other.resource_type() != kind) {
        let text = format!(
            "'{:.64}' is not a valid taggable resource type for this operation.",
            other.resource_type()
        );
        return Err(ApiError::invalid(text));
    }
    parse(specifications.iter().flat_map(|specification| &specification.tags))
}

fn parse<'a>(given: impl IntoIterator<Item = &'a pb::GivenTag>) -> Result<Tags, ApiError> {
    let mut tags = Tags::new();
    for (key, value) in given.into_iter().map(|tag| (tag.key(), tag.value())) {
        let fits =
            |text: &str, most: usize| text.chars().count() <= most && !text.chars().any(char::is_control);
        if key.is_empty() || !fits(key, KEY_LENGTH) || !fits(value, VALUE_LENGTH) {
            return Err(ApiError::invalid(format!(
                "A tag needs a key of 1 to {KEY_LENGTH} printable characters, and a value of at most {VALUE_LENGTH}."
            )));
        }
        if key.get(..4).is_some_and(|prefix| prefix.eq_ignore_ascii_case("aws:")) {
            return Err(ApiError::invalid(format!("Tag keys that begin with aws: are reserved: {key}.")));
        }
        if tags.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(ApiError::invalid(format!(
                "Duplicate tag keys found: {key} is specified more than once."
            )));
        }
    }
    if tags.len() > TAGS_PER_RESOURCE { Err(too_many(tags.len())) } else { Ok(tags) }
}

fn too_many(_count: usize) -> ApiError {
    ApiError::new(Exception::LimitExceeded, format!("A resource can have at most {TAGS_PER_RESOURCE} tags."))
}

fn missing(id: &str) -> ApiError {
    Spec::missing(id).unwrap_or_else(|| {
        let text = format!("The ID '{id:.64}' is not valid: no resource that can have EC2 tags has it");
        ApiError::new(Exception::TaggedNotFound, text)
    })
}
