//! The secret values of a stack: its `NoEcho` parameters, and those that it gets from its parent stack.

use std::collections::BTreeMap;

use berth_stack::blueprint::Blueprint;
use berth_stack::resource::Properties;
use berth_stack::template::{Argument, Template};
use berth_types::cloudformation::Stack;
use serde_json::Value;

use super::data_key::DataKey;
use crate::api::audit::secrets::CallerSecrets;

/// These bound the cost of a template with many delimiters, and of a value with many parts.
const DELIMITERS: usize = 16;
const PARTS: usize = 64;

pub(super) fn of<'a>(arguments: impl Iterator<Item = &'a Argument>) -> CallerSecrets {
    let mut secrets = CallerSecrets::default();
    for argument in arguments.filter(|it| it.is_hidden) {
        secrets.add(argument.resolved.as_ref().unwrap_or(&argument.value), argument.unresolved.clone());
        argument.parts.iter().for_each(|part| secrets.add(part, None));
    }
    secrets
}

/// Notes the parts that the template's `Fn::Split` can make of hidden values, also by splitting parts again.
pub(super) fn split<'a>(arguments: impl Iterator<Item = &'a mut Argument>, template: &Template) {
    let delimiters = template.delimiters();
    for argument in arguments.filter(|it| it.is_hidden) {
        let whole = argument.resolved.as_ref().unwrap_or(&argument.value);
        let mut parts = vec![whole.as_str()];
        for delimiter in delimiters.iter().filter(|it| whole.contains(**it)).take(DELIMITERS) {
            let further =
                parts.iter().filter(|part| part.contains(delimiter)).flat_map(|part| part.split(delimiter));
            parts.extend(Vec::from_iter(further.map(str::trim).take(PARTS - parts.len())));
        }
        argument.parts = parts.into_iter().skip(1).map(str::to_owned).collect();
    }
}

/// Adds the secrets of the access keys that a stack has created.
pub(super) fn add_access_keys(secrets: &mut CallerSecrets, stack: &Stack, key: &DataKey) {
    let resources = stack.resources.values().chain(stack.retired.values());
    for resource in resources.filter(|it| it.type_name == "AWS::IAM::AccessKey") {
        if let Ok(Some(Value::String(secret))) = key.reference(resource, Some("SecretAccessKey")) {
            secrets.add(&secret, None);
        }
    }
}

/// Masks the hidden parameters in a problem of a template, which may quote the arguments of its functions.
pub(super) fn masked(problem: &str, blueprint: &Blueprint) -> String {
    of(blueprint.inputs().arguments.values()).mask.apply(problem)
}

/// Notes which parameters of a nested stack were resolved from secrets.
pub(super) fn add_parameters(secrets: &mut CallerSecrets, stored: &Properties, resolved: &Properties) {
    for (name, unresolved) in stored.get("Parameters").and_then(Value::as_object).into_iter().flatten() {
        if let (Some(unresolved), Some(value)) = (unresolved.as_str(), resolved["Parameters"][name].as_str())
            && unresolved != value
            && secrets.are_in(value)
        {
            secrets.add(value, Some(unresolved.to_owned()));
        }
    }
}

/// Hides the parameters that contain a secret of the calling stack, also if their template has no `NoEcho`.
pub(super) fn inherit(arguments: &mut BTreeMap<String, Argument>, previous: &BTreeMap<String, Argument>) {
    let parent = CallerSecrets::current().unwrap_or_default();
    for (name, argument) in arguments {
        argument.is_hidden |= parent.are_in(&argument.value);
        let unresolved = parent.unresolved(&argument.value);
        argument.unresolved = match previous.get(name).filter(|old| old.value == argument.value) {
            // An output must not change its form while its value stays, because that could replace a resource that uses it.
            Some(old) => old.unresolved.clone().map(|old| unresolved.unwrap_or(old)),
            None => unresolved,
        };
    }
}
