//! Applies the commands of Systems Manager.

use std::sync::Arc;

use berth_types::ssm::command::{LabelParameter, PutParameter, TagParameter};
use berth_types::ssm::parameter::Parameter;

use crate::apply::{APPLIED, Context, gone};
use crate::command::{Rejection, Reply};

pub(crate) fn put_parameter(context: &mut Context<'_>, put: &PutParameter) -> Reply {
    let current = context.state.parameters.get(&put.name).map_or(0, |known| known.latest().version);
    if put.version.version != current + 1 {
        return Err(Rejection::Stale { seen: put.version.version.saturating_sub(1), current });
    }
    match context.state.parameters.get_mut(&put.name) {
        Some(known) => Arc::make_mut(known).push(put.version.clone()),
        None => {
            let (name, versions) = (put.name.clone(), vec![Arc::new(put.version.clone())]);
            let parameter = Parameter { name, versions, tags: put.tags.clone() };
            context.state.parameters.insert(put.name.clone(), Arc::new(parameter));
        }
    }
    APPLIED
}

pub(crate) fn tag_parameter(context: &mut Context<'_>, change: &TagParameter) -> Reply {
    let Some(known) = context.state.parameters.get_mut(&change.name) else {
        return Err(gone("parameter", &change.name));
    };
    let tags = &mut Arc::make_mut(known).tags;
    tags.retain(|key, _| !change.removed.contains(key));
    tags.extend(change.set.clone());
    APPLIED
}

pub(crate) fn label_parameter(context: &mut Context<'_>, change: &LabelParameter) -> Reply {
    let Some(known) = context.state.parameters.get_mut(&change.name) else {
        return Err(gone("parameter", &change.name));
    };
    if known.version(change.version).is_none() {
        return Err(gone("parameter version", format!("{}:{}", change.name, change.version)));
    }
    known.check_label_limit(change.version, &change.set)?;
    let known = Arc::make_mut(known);
    known.unlabel(change.version, &change.removed);
    known.label(change.version, &change.set);
    APPLIED
}

pub(crate) fn delete_parameters(context: &mut Context<'_>, names: &[String]) -> Reply {
    if let Some(missing) = names.iter().find(|name| !context.state.parameters.contains_key(name)) {
        return Err(gone("parameter", missing));
    }
    for name in names {
        context.state.parameters.remove(name);
    }
    APPLIED
}
