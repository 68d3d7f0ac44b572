//! Adds to a change set why each property changes, and its values before and after. Secrets are masked here, before
//! the values are stored.

use berth_stack::blueprint::{Blueprint, Inputs, Resolve};
use berth_stack::resource::Properties;
use berth_types::cloudformation::limits::CHANGE_VALUE_BYTES;
use berth_types::cloudformation::{Cause, PlannedChange, Stack, Verb};
use berth_types::core::mask::{MASKED, Mask};
use serde_json::Value;

use super::data_key::DataKey;
use super::secrets;

/// What AWS shows for a value that depends on a resource which does not exist yet.
const UNKNOWN: &str = "{{changeSet:KNOWN_AFTER_APPLY}}";
/// The properties that are secrets, also if the template spells them out.
const SECRET_PROPERTIES: [&str; 3] = ["AuthParameters", "ClientSecret", "SecretString"];

/// An evaluated template, and the resources that its references stand for.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub(super) blueprint: &'a Blueprint,
    pub(super) resolve: Resolve<'a>,
}

/// Returns the result of `Ref` or `Fn::GetAtt` in a stack as it is.
pub(super) fn current(
    stack: Option<&Stack>,
    key: &DataKey,
    id: &str,
    attribute: Option<&str>,
) -> Result<Option<Value>, String> {
    stack.and_then(|stack| stack.resources.get(id)).map_or(Ok(None), |it| key.reference(it, attribute))
}

pub(super) fn changes(
    changes: &mut [PlannedChange],
    old: Option<&Blueprint>,
    new: Side<'_>,
    stack: Option<&Stack>,
    key: &DataKey,
) {
    let resolve = |id: &str, attribute: Option<&str>| current(stack, key, id, attribute);
    let old = old.map(|blueprint| Side { blueprint, resolve: &resolve });
    let definitions = stack.iter().flat_map(|stack| stack.definition.iter().chain(&stack.stable));
    let inputs: Vec<Inputs> = definitions.filter_map(|it| key.open(&it.inputs).ok()).collect();
    let mut hidden =
        secrets::of(inputs.iter().chain([new.blueprint.inputs()]).flat_map(|it| it.arguments.values()));
    if let Some(stack) = stack {
        secrets::add_access_keys(&mut hidden, stack, key);
    }
    let mask = hidden.mask;
    let mut room = CHANGE_VALUE_BYTES;
    for change in changes {
        let id = change.logical_id.as_str();
        for (name, _) in &change.properties {
            let found = old.and_then(|old| causes(old, new, id, name)).unwrap_or_default();
            if spend(&mut room, format!("{found:?}").len() + found.len() * name.len()) {
                change.causes.extend(found.into_iter().map(|cause| (name.clone(), cause)));
            }
        }
        let resource =
            stack.and_then(|stack| stack.resources.get(id)).filter(|_| change.verb != Verb::Create);
        let before = resource.and_then(|it| old?.shown(id, key.open(&it.properties).ok()?, &mask));
        let after =
            new.blueprint.resource(id).and_then(|node| new.blueprint.properties(node, new.resolve).ok());
        let values = key.seal(&(before, after.and_then(|properties| new.shown(id, properties, &mask))));
        change.values = spend(&mut room, values.len()).then_some(values);
    }
}

/// Returns a value as it is shown: with masks for secrets, and AWS's placeholder for what is not known yet.
fn public(value: Value, mask: &Mask) -> Value {
    match value {
        Value::String(text) => mask.apply(&text).into(),
        Value::Array(items) => items.into_iter().map(|item| public(item, mask)).collect(),
        Value::Object(members)
            if members.len() == 1 && members.keys().all(|it| it == "Ref" || it.starts_with("Fn::")) =>
        {
            UNKNOWN.into()
        }
        Value::Object(members) => {
            let shown = |name: &str, value| {
                if SECRET_PROPERTIES.contains(&name) { MASKED.into() } else { public(value, mask) }
            };
            Value::Object(
                members.into_iter().map(|(name, value)| (mask.apply(&name), shown(&name, value))).collect(),
            )
        }
        other => other,
    }
}

// === impl Side ===

impl Side<'_> {
    fn shown(self, id: &str, mut properties: Properties, mask: &Mask) -> Option<Value> {
        let node = self.blueprint.resource(id)?;
        for (name, value) in &mut properties {
            if let Some(masked) = self.blueprint.expression(node, name, self.resolve).masked {
                *value = masked;
            }
        }
        Some(public(properties.into(), mask))
    }

    fn argument(&self, name: &str) -> Option<&String> {
        self.blueprint.inputs().arguments.get(name).map(|it| it.resolved.as_ref().unwrap_or(&it.value))
    }
}

fn causes(old: Side<'_>, new: Side<'_>, id: &str, property: &str) -> Option<Vec<Cause>> {
    let before = old.blueprint.expression(old.blueprint.resource(id)?, property, old.resolve);
    let after = new.blueprint.expression(new.blueprint.resource(id)?, property, new.resolve);
    let edit = (before.source != after.source).then_some(Cause::Template);
    let parameters = after.parameters.into_iter().filter(|name| old.argument(name) != new.argument(name));
    let resources =
        after.resources.into_iter().filter(|(id, name)| (new.resolve)(id, name.as_deref()) == Ok(None));
    let resources = resources.map(|(id, name)| match name {
        Some(name) => Cause::Attribute(format!("{id}.{name}")),
        None => Cause::Resource(id),
    });
    Some(edit.into_iter().chain(parameters.map(Cause::Parameter)).chain(resources).collect())
}

/// Takes `bytes` from `room` if they fit.
fn spend(room: &mut usize, bytes: usize) -> bool {
    let Some(left) = room.checked_sub(bytes) else { return false };
    *room = left;
    true
}
