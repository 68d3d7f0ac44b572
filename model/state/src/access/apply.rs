//! Applies commands that change the access mode.

use berth_types::access::grace::{self, Grace};
use berth_types::access::{Command, LEVEL, Restriction, role_name};
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;

use crate::apply::{APPLIED, Context};
use crate::command::Reply;
use crate::state::{Installation, State};

pub(crate) fn apply(context: &mut Context<'_, Installation>, command: &Command) -> Reply {
    let access = &mut context.state.access;
    match command {
        Command::Enforce(names) => {
            for name in names {
                access.audited.remove(name);
            }
        }
        Command::EnforceAll => access.audited.clear(),
        Command::IgnoreHardening(is_ignored) => access.ignores_hardening = *is_ignored,
        Command::Audit(_) if access.is_strict => {
            return Err(ApiError::client("Audit mode is not available in strict mode.").into());
        }
        Command::Audit(names) => audit(context, names),
        Command::SetStrict(is_strict) => {
            access.is_strict = *is_strict;
            if *is_strict {
                access.audited.clear();
            }
        }
        Command::Restrict(names) => {
            for name in names {
                access.restricted.get_or_insert(name, Restriction::Passed(context.now));
            }
        }
    }
    if matches!(command, Command::EnforceAll | Command::SetStrict(true)) && !context.state.grace.is_pending()
    {
        context.state.change_regions(|region| region.grace = Grace::Ended);
        // Agents must learn that no task is exempt from its inbound rules any more.
        context.changed(crate::change::Change::Vpc);
    }
    APPLIED
}

/// Starts the grace period if raising the feature level to `level` tightens the rules of an installation that is in use.
pub(crate) fn begin_grace(context: &mut Context<'_, Installation>, level: u32) {
    let state = &mut *context.state;
    if state.level >= grace::LEVEL || level < grace::LEVEL {
        return;
    }
    let definitions = || state.every_region().flat_map(State::task_definitions);
    let is_used = definitions().next().is_some() || state.users().next().is_some();
    // The session of a service role is named after the service.
    let of_services = definitions().filter(|it| it.registered_by.ends_with(".amazonaws.com"));
    let passed =
        of_services.flat_map(|it| [it.definition.task_role_arn(), it.definition.execution_role_arn()]);
    let passed: Vec<String> = passed.filter(|it| !it.is_empty()).map(|it| role_name(it).to_owned()).collect();
    for name in passed {
        state.access.restricted.insert(name, Restriction::Passed(Timestamp::default()));
    }
    let grace = if is_used { Grace::Since(context.now.max(state.newest)) } else { Grace::Ended };
    state.change_regions(|region| region.grace = grace);
}

/// Records that a role has lost its last policy.
pub(crate) fn note_policy_removed(state: &mut Installation, name: &str) {
    if state.level >= grace::LEVEL {
        state.access.restricted.insert(name.to_owned(), Restriction::PolicyRemoved);
    }
}

/// Removes the restrictions of deleted roles that nothing refers to.
pub(crate) fn prune_restrictions(state: &mut Installation) {
    let used = state.role_names();
    let kept = state.access.restricted.iter().filter(|(name, _)| used.contains(name.as_str()));
    let kept = kept.map(|(name, restriction)| (name.clone(), *restriction)).collect();
    state.access.restricted = kept;
}

/// Puts the existing roles into audit mode if raising the feature level to `level` turns on the enforcement of IAM
/// policies.
pub(crate) fn begin_audit(context: &mut Context<'_, Installation>, level: u32) {
    if context.state.level < LEVEL && level >= LEVEL {
        let names: Vec<String> = context.state.role_names().into_iter().map(str::to_owned).collect();
        audit(context, &names);
    }
}

fn audit(context: &mut Context<'_, Installation>, names: &[String]) {
    for name in names {
        let id = context.state.role(name).map(|role| role.id.clone());
        context.state.access.audited.insert(name.clone(), id);
    }
}
