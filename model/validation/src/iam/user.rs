//! Validates requests for IAM users.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::iam::v1 as pb;
use berth_state::state::Installation;
use berth_types::core::error::ApiError;
use berth_types::iam::command::Command;
use berth_types::iam::entity::{User, split_arn};
use berth_types::iam::limits::USERS;

use super::{
    NAME_LENGTH, check_no_policies, check_quota, check_unused, checked_name, command, conflict, identity,
    missing, new_header, path,
};
use crate::{Accepted, Admission};

/// Validates a `CreateUser` request.
pub fn create(
    request: &pb::CreateUserRequest,
    view: &Installation,
    admission: &mut Admission,
) -> Accepted<User> {
    let user = new(request, view, admission)?;
    Ok((user.clone(), command(Command::PutUser(user))))
}

/// Returns the user with this name, or a `NoSuchEntity` error.
pub fn find<'a>(name: &str, view: &'a Installation) -> Result<&'a User, ApiError> {
    view.user(name).ok_or_else(|| missing(format!("The user with name {name} cannot be found.")))
}

/// Returns the user `name`. If `name` is `None`, returns the calling user, which is identified by its ARN.
pub fn named_or_caller<'a>(
    name: Option<&str>,
    caller: &str,
    view: &'a Installation,
) -> Result<&'a User, ApiError> {
    let Some(name) = name else {
        let user = split_arn("user", caller).and_then(|(_, _, name)| view.user(name));
        let user = user.filter(|user| view.user_arn(user) == caller);
        return user.ok_or_else(|| {
            ApiError::invalid("Must specify userName when calling with non-User credentials")
        });
    };
    find(name, view)
}

/// Validates an `UpdateUser` request.
pub fn update(request: &pb::UpdateUserRequest, view: &Installation) -> Accepted<()> {
    let old = request.user_name();
    let mut user = find(old, view)?.clone();
    if let Some(name) = request.new_user_name.as_ref().filter(|name| *name != old) {
        check_name(name, old, view)?;
        user.header.name.clone_from(name);
    }
    if let Some(given) = &request.new_path {
        user.header.path = path(Some(given))?;
    }
    Ok(((), put_next(old, user)))
}

/// Validates a `DeleteUser` request.
pub fn delete(request: &pb::DeleteUserRequest, view: &Installation) -> Accepted<()> {
    let user = find(request.user_name(), view)?;
    if view.keys_of(&user.header.name).next().is_some() {
        return Err(conflict("Cannot delete entity, must delete access keys first."));
    }
    if !user.groups.is_empty() {
        return Err(conflict("Cannot delete entity, must remove users from group first."));
    }
    check_no_policies(&user.attached, &user.inline)?;
    Ok(((), command(Command::DeleteUser(user.header.clone()))))
}

pub(super) fn new(
    request: &pb::CreateUserRequest,
    view: &Installation,
    admission: &mut Admission,
) -> Result<User, ApiError> {
    let name = request.user_name();
    check_name(name, "", view)?;
    check_quota("UsersPerAccount", view.users().count() + 1, USERS)?;
    Ok(User {
        header: new_header("AIDA", name, request.path.as_deref(), &request.tags, admission)?,
        attached: BTreeSet::new(),
        inline: BTreeMap::new(),
        boundary: identity::boundary(request.permissions_boundary.as_deref(), view)?,
        groups: BTreeSet::new(),
    })
}

/// Returns the command that stores the user's next generation. `old` is the user's name before any rename.
pub(super) fn put_next(old: &str, mut user: User) -> berth_state::command::Command {
    user.header.generation += 1;
    command(if user.header.name == old {
        Command::PutUser(user)
    } else {
        Command::RenameUser(old.to_owned(), user)
    })
}

/// Checks that a user name is valid and unused. An access key without a user gets a user ARN that has the key's id as
/// its name, so no user may be named after such a key's id.
fn check_name(name: &str, old: &str, view: &Installation) -> Result<(), ApiError> {
    checked_name("userName", name, NAME_LENGTH)?;
    let users = view.users().map(|user| &user.header.name).filter(|other| *other != old);
    let keys = view.access_keys().filter(|key| key.user.is_none()).map(|key| &key.id);
    check_unused("User", name, users.chain(keys))
}
