//! Applies commands that change the access mode.

use crate::access::{Command, LEVEL};
use crate::apply::{APPLIED, Context};
use crate::command::Reply;
use crate::core::error::ApiError;
use crate::state::Installation;

pub(crate) fn apply(context: &mut Context<'_, Installation>, command: &Command) -> Reply {
    let access = &mut context.state.access;
    match command {
        Command::Enforce(names) => {
            for name in names {
                access.audited.remove(name);
            }
        }
        Command::EnforceAll => access.audited.clear(),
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
    }
    APPLIED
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
