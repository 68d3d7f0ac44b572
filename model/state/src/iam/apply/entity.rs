//! Applies the commands for IAM users, groups, managed policies and instance profiles.
//!
//! References are checked again here, because another request may have been applied since the validation.

use std::collections::BTreeSet;
use std::sync::Arc;

use berth_types::core::name_map::{NameMap, Value};
use berth_types::iam::command::Command;
use berth_types::iam::entity::{Group, Header, User};

use crate::apply::{APPLIED, Context, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::state::Installation;

pub(crate) fn apply(context: &mut Context<'_, Installation>, command: &Command) -> Reply {
    let state = &mut *context.state;
    match command {
        Command::Login(command) => super::login::apply(&mut state.logins, command),
        Command::PutUser(user) => put_user(context, &user.header.name, user),
        Command::RenameUser(name, user) => put_user(context, name, user),
        Command::DeleteUser(seen) => {
            let is_used = state.keys_of(&seen.name).next().is_some();
            delete(&mut state.iam.users, |user| &user.header, seen, is_used)
        }
        Command::PutFederation(next) => {
            let current = state.federation().map_or(0, |known| known.generation);
            if next.generation != current + 1 {
                return Err(Rejection::Stale { seen: next.generation.saturating_sub(1), current });
            }
            state.iam.federation = Some(Arc::new(next.clone()));
            APPLIED
        }
        Command::PutGroup(group) => put_group(state, &group.header.name, group),
        Command::RenameGroup(name, group) => put_group(state, name, group),
        Command::DeleteGroup(seen) => {
            let is_used = state.users_in(&seen.name).next().is_some();
            delete(&mut state.iam.groups, |group| &group.header, seen, is_used)
        }
        Command::PutPolicy(policy) => {
            put(&mut state.iam.policies, |policy| &policy.header, &policy.header.name, policy)
        }
        Command::DeletePolicy(seen) => {
            let is_used = state.is_policy_in_use(&seen.arn("policy", &state.scope));
            delete(&mut state.iam.policies, |policy| &policy.header, seen, is_used)
        }
        Command::PutInstanceProfile(profile) => {
            put(&mut state.iam.instance_profiles, |profile| &profile.header, &profile.header.name, profile)
        }
        Command::DeleteInstanceProfile(seen) => {
            delete(&mut state.iam.instance_profiles, |profile| &profile.header, seen, false)
        }
    }
}

fn put_user(context: &mut Context<'_, Installation>, name: &str, user: &User) -> Reply {
    let state = &mut *context.state;
    if let Some(group) = user.groups.iter().find(|group| state.group(group).is_none()) {
        return Err(gone("group", group));
    }
    check_policies(state, &user.attached)?;
    put(&mut state.iam.users, |user| &user.header, name, user)?;
    if name != user.header.name {
        let ids: Vec<String> = state.keys_of(name).map(|key| key.id.clone()).collect();
        for id in ids {
            if let Some(key) = context.state.keys.get_mut(&id) {
                key.user = Some(user.header.name.clone());
            }
            context.changed(Change::AccessKey(id));
        }
    }
    APPLIED
}

fn put_group(state: &mut Installation, name: &str, group: &Group) -> Reply {
    check_policies(state, &group.attached)?;
    put(&mut state.iam.groups, |group| &group.header, name, group)?;
    if name != group.header.name {
        let users: Vec<User> = state.users_in(name).cloned().collect();
        for mut user in users {
            user.groups.remove(name);
            user.groups.insert(group.header.name.clone());
            user.header.generation += 1;
            state.iam.users.insert(user.header.name.clone(), Arc::new(user));
        }
    }
    APPLIED
}

/// Checks that the attached customer managed policies exist. Built-in policies differ between Berth versions, so
/// `apply` must not depend on them.
fn check_policies(state: &Installation, attached: &BTreeSet<String>) -> Result<(), Rejection> {
    let local = berth_types::iam::entity::arn("policy", "/", "", &state.scope);
    let missing = attached.iter().find(|arn| arn.starts_with(&local) && state.policy_by_arn(arn).is_none());
    missing.map_or(Ok(()), |arn| Err(gone("policy", arn)))
}

/// Replaces the entity stored under `name` with `next`, which must be its next generation.
fn put<T: Value>(table: &mut NameMap<Arc<T>>, header: fn(&T) -> &Header, name: &str, next: &T) -> Reply {
    let (known, new) = (table.get(name).map(|known| header(known)), header(next));
    let current = known.map_or(0, |known| known.generation);
    let is_name_taken = new.name != name && table.contains_key(&new.name);
    if new.generation != current + 1 || known.is_some_and(|known| known.id != new.id) || is_name_taken {
        return Err(Rejection::Stale { seen: new.generation.saturating_sub(1), current });
    }
    table.remove(name);
    table.insert(new.name.clone(), Arc::new(next.clone()));
    APPLIED
}

fn delete<T: Value>(
    table: &mut NameMap<Arc<T>>,
    header: fn(&T) -> &Header,
    seen: &Header,
    is_used: bool,
) -> Reply {
    let known = header(table.get(&seen.name).ok_or_else(|| gone("IAM entity", &seen.name))?);
    if known != seen || is_used {
        return Err(Rejection::Stale { seen: seen.generation, current: known.generation });
    }
    table.remove(&seen.name);
    APPLIED
}
