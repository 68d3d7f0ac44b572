//! Applies commands for the scaling policies and scheduled actions of Auto Scaling groups.

use std::sync::Arc;

use berth_types::autoscaling::scaling::{Action, Command, Scaling};

use super::set_desired;
use crate::apply::{APPLIED, Context, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let group = match command {
        Command::SetPolicy { group, .. } | Command::SetActions { group, .. } | Command::Run { group, .. } => {
            group
        }
        Command::Scale { set, .. } => &set.group,
    };
    context.state.asg.group(group).ok_or_else(|| gone("Auto Scaling group", group))?;
    let mut scaling: Scaling = context.state.asg.scaling.of(group).cloned().unwrap_or_default();
    match command {
        Command::SetPolicy { name, policy: Some(policy), .. } => {
            // Reject as stale if the name was taken meanwhile: two concurrent requests must not get different ARNs for
            // one policy name.
            if scaling.policies.get(name).is_some_and(|known| known.id != policy.id) {
                return Err(Rejection::Stale { seen: 0, current: 1 });
            }
            scaling.policies.insert(name.clone(), (**policy).clone());
        }
        Command::SetPolicy { name, policy: None, .. } => drop(scaling.policies.remove(name)),
        Command::SetActions { actions, .. } => {
            actions.iter().for_each(|(name, action)| set_action(&mut scaling, name, action.clone()));
        }
        Command::Scale { set, activity } => {
            set_desired(context, set)?;
            let last = if activity.to > activity.from { &mut scaling.last_out } else { &mut scaling.last_in };
            *last = Some((**activity).clone());
        }
        Command::Run { name, seen, next, set, .. } => {
            if scaling.actions.get(name) != Some(&**seen) {
                return Err(gone("scheduled action", name));
            }
            if let Some(set) = set {
                set_desired(context, set)?;
            }
            set_action(&mut scaling, name, next.map(|next| Action { next, ..(**seen).clone() }));
        }
    }
    let tables = &mut context.state.asg.scaling;
    if scaling.policies.is_empty() && scaling.actions.is_empty() {
        tables.remove_group(group);
    } else {
        tables.groups.insert(group.clone(), Arc::new(scaling));
    }
    context.changed(Change::Group(group.clone()));
    APPLIED
}

fn set_action(scaling: &mut Scaling, name: &str, action: Option<Action>) {
    match action {
        Some(action) => scaling.actions.insert(name.to_owned(), action),
        None => scaling.actions.remove(name),
    };
}
