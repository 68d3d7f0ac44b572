//! Validates requests for the tags of Auto Scaling groups. Tags that begin with `berth:` are settings, so changing tags
//! can change a group's driver.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::asg::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::autoscaling::group::GroupTag;
use berth_types::autoscaling::tuning::{DRIVER_TAG, Tuning};
use berth_types::autoscaling::{Drivers, Group, driver};
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::tag::TAGS_PER_RESOURCE;

use super::group::admit;
use super::{changeable, one_of, put};
use crate::Accepted;

/// The `ResourceType` of every Auto Scaling group tag.
pub const RESOURCE_TYPE: &str = "auto-scaling-group";

/// The maximum lengths of a tag's key and value. Unlike in ECS, tags may contain any punctuation. Source: EC2 Auto
/// Scaling API, `Tag`.
const KEY_LENGTH: usize = 128;
const VALUE_LENGTH: usize = 256;

/// Validates `CreateOrUpdateTags`.
pub fn create(request: &pb::CreateOrUpdateTagsRequest, view: &State, drivers: &Drivers) -> Accepted<()> {
    change(&request.tags, view, drivers, |group, tags| set(group, tags.iter().copied()))
}

/// Validates `DeleteTags`. A tag is deleted by its key, regardless of its value.
pub fn delete(request: &pb::DeleteTagsRequest, view: &State, drivers: &Drivers) -> Accepted<()> {
    change(&request.tags, view, drivers, |group, tags| {
        for tag in tags {
            group.tags.remove(tag.key());
        }
        Ok(())
    })
}

/// Adds or replaces tags.
pub(super) fn set<'a>(
    group: &mut Group,
    tags: impl IntoIterator<Item = &'a pb::Tag>,
) -> Result<(), ApiError> {
    let mut keys = BTreeSet::new();
    for tag in tags {
        check(tag, &group.name)?;
        if !keys.insert(tag.key()) {
            return Err(ApiError::invalid(format!("The tag {} is specified more than once.", tag.key())));
        }
        let value =
            GroupTag { value: tag.value().to_owned(), propagates: tag.propagate_at_launch.unwrap_or(true) };
        group.tags.insert(tag.key().to_owned(), value);
    }
    if group.tags.len() > TAGS_PER_RESOURCE {
        let message = format!("A group can have at most {TAGS_PER_RESOURCE} tags, got {}.", group.tags.len());
        return Err(ApiError::new(Exception::LimitExceeded, message));
    }
    Ok(())
}

/// Sets the group's Berth-specific settings and its driver from its tags. The driver is changed only if the
/// `berth:driver` tag has changed.
pub(super) fn interpret(group: &mut Group, view: &State, drivers: &Drivers) -> Result<(), ApiError> {
    let tags = group.tags.iter().map(|(key, tag)| (key.as_str(), tag.value.as_str()));
    group.tuning = Tuning::of(tags).map_err(ApiError::invalid)?;
    let stored = view.asg().group(&group.name);
    if stored.is_some_and(|stored| named_driver(stored) == named_driver(group)) {
        return Ok(());
    }
    let driver = driver::select(drivers, named_driver(group)).map_err(ApiError::invalid)?;
    if driver.name != group.driver && view.asg().machines_of(&group.name).next().is_some() {
        return Err(ApiError::invalid(format!(
            "The driver of AutoScalingGroup {} cannot change from {} to {} while the group has instances.",
            group.name, group.driver, driver.name
        )));
    }
    group.driver.clone_from(&driver.name);
    Ok(())
}

fn named_driver(group: &Group) -> Option<&str> {
    group.tags.get(DRIVER_TAG).map(|tag| tag.value.as_str())
}

/// Applies a tag change atomically to all the groups that the tags name.
fn change(
    tags: &[pb::Tag],
    view: &State,
    drivers: &Drivers,
    edit: impl Fn(&mut Group, &[&pb::Tag]) -> Result<(), ApiError>,
) -> Accepted<()> {
    let mut by_group = BTreeMap::<&str, Vec<&pb::Tag>>::new();
    for tag in tags {
        by_group.entry(tag.resource_id()).or_default().push(tag);
    }
    if by_group.is_empty() || by_group.contains_key("") {
        return Err(ApiError::invalid("Specify at least one tag, and the ResourceId of each."));
    }
    let mut commands = Vec::new();
    for (name, tags) in by_group {
        let old = changeable(name, view)?;
        let mut group = old.clone();
        edit(&mut group, &tags)?;
        interpret(&mut group, view, drivers)?;
        commands.push(if group.driver == old.driver { put(group) } else { admit(group, view, drivers)? });
    }
    Ok(((), if commands.len() == 1 { commands.remove(0) } else { Command::Together(commands) }))
}

fn check(tag: &pb::Tag, group: &str) -> Result<(), ApiError> {
    let (key, value) = (tag.key(), tag.value());
    if !tag.resource_type().is_empty() {
        one_of("ResourceType", tag.resource_type(), &[RESOURCE_TYPE])?;
    }
    let problem = if key.is_empty() || key.chars().count() > KEY_LENGTH {
        format!("A tag key must have 1 to {KEY_LENGTH} characters.")
    } else if key.chars().chain(value.chars()).any(char::is_control) {
        format!("The tag {key:?} has a control character.")
    } else if value.chars().count() > VALUE_LENGTH {
        format!("The value of the tag {key} must have at most {VALUE_LENGTH} characters.")
    } else if key.get(..4).is_some_and(|prefix| prefix.eq_ignore_ascii_case("aws:")) {
        format!("Tag keys that begin with aws: are reserved: {key}.")
    } else if !["", group].contains(&tag.resource_id()) {
        format!("The ResourceId of the tag {key} must be the name of the group.")
    } else {
        return Ok(());
    };
    Err(ApiError::invalid(problem))
}
