//! Validates requests for IAM groups and their membership.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::iam::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::ApiError;
use berth_types::iam::command::Command;
use berth_types::iam::entity::Group;
use berth_types::iam::limits::{GROUPS, GROUPS_PER_USER};

use super::{
    LONG_NAME_LENGTH, check_no_policies, check_quota, check_unused, checked_name, command, conflict, missing,
    new_header, path, user,
};
use crate::{Accepted, Admission};

/// Validates a `CreateGroup` request.
pub fn create(
    request: &pb::CreateGroupRequest,
    view: &Installation,
    admission: &mut Admission,
) -> Accepted<Group> {
    let name = request.group_name();
    check_name(name, "", view)?;
    check_quota("GroupsPerAccount", view.groups().count() + 1, GROUPS)?;
    let header = new_header("AGPA", name, request.path.as_deref(), &[], admission)?;
    let group = Group { header, attached: BTreeSet::new(), inline: BTreeMap::new() };
    Ok((group.clone(), command(Command::PutGroup(group))))
}

/// Returns the group with this name, or a `NoSuchEntity` error.
pub fn find<'a>(name: &str, view: &'a Installation) -> Result<&'a Group, ApiError> {
    view.group(name).ok_or_else(|| missing(format!("The group with name {name} cannot be found.")))
}

/// Validates an `UpdateGroup` request.
pub fn update(request: &pb::UpdateGroupRequest, view: &Installation) -> Accepted<()> {
    let old = request.group_name();
    let mut group = find(old, view)?.clone();
    if let Some(name) = &request.new_group_name {
        check_name(name, old, view)?;
        group.header.name.clone_from(name);
    }
    if let Some(given) = &request.new_path {
        group.header.path = path(Some(given))?;
    }
    Ok(((), put_next(old, group)))
}

/// Validates a `DeleteGroup` request.
pub fn delete(request: &pb::DeleteGroupRequest, view: &Installation) -> Accepted<()> {
    let group = find(request.group_name(), view)?;
    if view.users_in(&group.header.name).next().is_some() {
        return Err(conflict("Cannot delete entity, must remove users from group first."));
    }
    check_no_policies(&group.attached, &group.inline)?;
    Ok(((), command(Command::DeleteGroup(group.header.clone()))))
}

/// Validates an `AddUserToGroup` request.
pub fn add_user(request: &pb::AddUserToGroupRequest, view: &Installation) -> Accepted<()> {
    let mut user = user::find(request.user_name(), view)?.clone();
    user.groups.insert(find(request.group_name(), view)?.header.name.clone());
    check_quota("GroupsPerUser", user.groups.len(), GROUPS_PER_USER)?;
    Ok(((), user::put_next(request.user_name(), user)))
}

/// Validates a `RemoveUserFromGroup` request.
pub fn remove_user(request: &pb::RemoveUserFromGroupRequest, view: &Installation) -> Accepted<()> {
    let mut user = user::find(request.user_name(), view)?.clone();
    user.groups.remove(&find(request.group_name(), view)?.header.name);
    Ok(((), user::put_next(request.user_name(), user)))
}

/// Returns the command that stores the group's next generation. `old` is the group's name before any rename.
pub(super) fn put_next(old: &str, mut group: Group) -> berth_state::command::Command {
    group.header.generation += 1;
    let is_renamed = group.header.name != old;
    command(if is_renamed { Command::RenameGroup(old.to_owned(), group) } else { Command::PutGroup(group) })
}

fn check_name(name: &str, old: &str, view: &Installation) -> Result<(), ApiError> {
    checked_name("groupName", name, LONG_NAME_LENGTH)?;
    check_unused("Group", name, view.groups().map(|group| &group.header.name).filter(|other| *other != old))
}
