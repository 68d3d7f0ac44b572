//! Applies launch template commands to the state.

use std::sync::Arc;

use berth_types::ec2::launch_template::{Command, Edit};

use crate::apply::{APPLIED, Context, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::ec2::view::launch_template::{check_name_is_free, check_unused, users};

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    match command {
        Command::Create(template) => {
            // A concurrent request took the name. Returning `Stale` makes the handler validate this request again,
            // which either recognises a retry by its client token or reports the name conflict.
            if check_name_is_free(&template.name, context.state).is_err() {
                return Err(Rejection::Stale { seen: 0, current: 1 });
            }
            let templates = &mut context.state.launch_templates.templates;
            templates.insert(template.id.clone(), Arc::new((**template).clone()));
        }
        Command::Edit { id, generation, edit } => {
            let known =
                context.state.launch_templates.by_id(id).ok_or_else(|| gone("launch template", id))?;
            if known.generation != *generation {
                return Err(Rejection::Stale { seen: *generation, current: known.generation });
            }
            if let Edit::DeleteVersions(numbers) = edit {
                numbers.iter().try_for_each(|number| check_unused(known, Some(*number), context.state))?;
            }
            let next = Arc::new(known.edited(edit));
            context.state.launch_templates.templates.insert(id.clone(), next);
            let groups: Vec<String> = users(id, context.state).map(|(group, _)| group.name.clone()).collect();
            groups.into_iter().for_each(|group| context.changed(Change::Group(group)));
        }
        Command::Delete(id) => {
            let known =
                context.state.launch_templates.by_id(id).ok_or_else(|| gone("launch template", id))?;
            check_unused(known, None, context.state)?;
            context.state.launch_templates.templates.remove(id);
        }
    }
    APPLIED
}
