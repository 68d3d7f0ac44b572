//! `taskdef_overrides`: sets values in the task definition by paths such as `ContainerDefinitions[0].Ulimits[-].Name`.

use serde_json::Value;

use super::node::Node;

/// The maximum number of steps in an override path. No property of a task definition is nested this deeply.
const MAX_PATH_STEPS: usize = 12;

pub(super) fn apply(rules: &Node<'_>, definition: &mut Value) {
    for rule in rules.items() {
        let (path, value) = (rule.get("path"), rule.get("value").raw());
        let steps: Vec<&str> = path.required_text().split('.').collect();
        let is_fixed = match steps.as_slice() {
            ["Family" | "NetworkMode" | "RuntimePlatform" | "ContainerDefinitions", ..] => true,
            [container, "Name"] => container.starts_with("ContainerDefinitions["),
            _ => false,
        };
        if is_fixed {
            path.error("names a property that cannot be overridden");
        } else if steps.len() <= MAX_PATH_STEPS
            && let Some(place) = steps.iter().copied().try_fold(&mut *definition, enter)
        {
            place.clone_from(value);
        } else {
            path.error("is not a path into the task definition");
        }
    }
}

/// Follows one path step: `Name`, `Name[2]` or `Name[-]`. The index `-`, or the index just past the end, appends an
/// item.
fn enter<'a>(parent: &'a mut Value, step: &str) -> Option<&'a mut Value> {
    let (name, index) = match step.split_once('[') {
        Some((name, index)) => (name, Some(index.strip_suffix(']')?)),
        None => (step, None),
    };
    let is_name =
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let child = (is_name && (parent.is_object() || parent.is_null())).then(|| &mut parent[name])?;
    let Some(index) = index else { return Some(child) };
    if child.is_null() {
        *child = Value::Array(Vec::new());
    }
    let items = child.as_array_mut()?;
    let index = if index == "-" { items.len() } else { index.parse().ok()? };
    if index == items.len() {
        items.push(Value::Null);
    }
    items.get_mut(index)
}
