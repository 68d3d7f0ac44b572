//! Compares an evaluated template with a stack. Finds the changes of a change set, and any problems that appear only in
//! this comparison.

use std::collections::{BTreeMap, BTreeSet};

use berth_stack::blueprint::{self, Blueprint, Node, type_of};
use berth_stack::dynamic;
use berth_stack::resource::Properties;
use berth_stack::template::is_unknown;
use berth_state::cloudformation::view::export_conflicts;
use berth_types::cloudformation::{
    PlannedChange, Policy, Replacement, Resource, ResourceStatus, Stack, Tables, Verb,
};
use serde_json::Value;

use super::data_key::DataKey;
use super::explain::{self, Side};

/// The changes that an evaluated template would make to a stack.
#[derive(Default)]
pub(super) struct Preview {
    pub(super) changes: Vec<PlannedChange>,
    pub(super) problems: Vec<String>,
}

/// Returns the properties that differ, and whether each difference replaces the resource.
pub(super) fn differences(
    resource: &Resource,
    old: &Properties,
    node: &Node,
    new: &Properties,
) -> Vec<(String, Replacement)> {
    let Some(kind) = type_of(&resource.type_name).filter(|_| resource.type_name == node.declared.type_name)
    else {
        return vec![("Type".to_owned(), Replacement::Always)];
    };
    let names: BTreeSet<_> =
        old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)).collect();
    let replacement =
        |name: &String| match (kind.is_replaced_by(name, old.get(name), new.get(name)), new.get(name)) {
            (false, _) => Replacement::Never,
            (true, Some(value)) if is_unknown(value) => Replacement::Conditional,
            (true, _) => Replacement::Always,
        };
    names.into_iter().map(|name| (name.clone(), replacement(name))).collect()
}

/// Returns an error message if the resource cannot be replaced because its replacement would have the same name.
pub(super) fn name_conflict(
    resource: &Resource,
    old: &Properties,
    new: &Properties,
    changed: &[(String, Replacement)],
) -> Option<String> {
    let property = type_of(&resource.type_name)?.name_property()?;
    let name = old.get(property).filter(|name| new.get(property) == Some(name));
    let causes: Vec<_> =
        changed.iter().filter(|(_, it)| *it == Replacement::Always).map(|(name, _)| name.as_str()).collect();
    (name.is_some() && !causes.is_empty() && causes != ["Type"]).then(|| {
        format!(
            "Changing {} replaces this resource, which has a custom name. Change or remove {property} in the same update.",
            causes.join(" and ")
        )
    })
}

/// Returns whether an in-place update of a resource can change this attribute.
fn is_mutable(attribute: &str) -> bool {
    attribute.starts_with("Outputs.") || attribute.ends_with("VersionNumber") || attribute == "Value"
}

/// Whether a preview has the causes and values of its changes.
pub(super) enum Detail {
    None,
    /// It has them, in comparison with the stack's evaluated template if there is one.
    Since(Option<Box<Blueprint>>),
}

pub(super) fn preview(
    blueprint: &Blueprint,
    detail: &Detail,
    tags: &BTreeMap<String, String>,
    stack: Option<&Stack>,
    key: &DataKey,
    tables: &Tables,
) -> Preview {
    let mut comparison = Comparison { stack, key, changed: BTreeMap::new(), properties: BTreeSet::new() };
    let mut preview = Preview::default();
    for node in blueprint.resources() {
        let id = &node.declared.logical_id;
        match comparison.change(blueprint, node, tags) {
            Ok(None) => {}
            Ok(Some(change)) => {
                let is_new = change.verb == Verb::Create
                    || change.properties.iter().any(|(_, it)| *it != Replacement::Never);
                comparison.changed.insert(id.clone(), is_new);
                comparison
                    .properties
                    .extend(change.properties.iter().map(|(name, _)| (id.clone(), name.clone())));
                preview.changes.push(change);
            }
            Err(problem) => {
                comparison.changed.insert(id.clone(), true);
                preview.problems.push(format!("{id}: {problem}"));
            }
        }
    }
    let existing = stack.iter().flat_map(|stack| stack.resources.values());
    preview.changes.extend(existing.filter(|it| blueprint.resource(&it.logical_id).is_none()).map(
        |resource| PlannedChange {
            verb: Verb::Delete,
            is_retained: resource.deletion_policy != Policy::Delete,
            ..unchanged(resource)
        },
    ));
    match blueprint.outputs(&|id, attribute| comparison.resolve(id, attribute)) {
        Ok(outputs) => {
            let exports: Vec<_> = outputs
                .iter()
                .filter_map(|it| {
                    Some((
                        it.export.as_deref()?,
                        it.value.as_deref().filter(|value| !dynamic::has_plain(value)),
                    ))
                })
                .collect();
            preview.problems.extend(export_conflicts(stack, &exports, tables));
        }
        Err(problem) => preview.problems.push(problem),
    }
    if let Detail::Since(old) = detail {
        let resolve = |id: &str, attribute: Option<&str>| comparison.resolve(id, attribute);
        explain::changes(
            &mut preview.changes,
            old.as_deref(),
            Side { blueprint, resolve: &resolve },
            stack,
            key,
        );
    }
    preview
}

fn unchanged(resource: &Resource) -> PlannedChange {
    PlannedChange {
        logical_id: resource.logical_id.clone(),
        physical_id: resource.physical.as_ref().map(|physical| physical.id.clone()),
        type_name: resource.type_name.clone(),
        verb: Verb::Update,
        properties: Vec::new(),
        has_new_tags: false,
        is_retained: false,
        causes: Vec::new(),
        values: None,
    }
}

struct Comparison<'a> {
    stack: Option<&'a Stack>,
    key: &'a DataKey,
    /// The resources that change, and whether each gets a new physical resource.
    changed: BTreeMap<String, bool>,
    /// The logical id and the name of each property that changes.
    properties: BTreeSet<(String, String)>,
}

// === impl Comparison ===

impl Comparison<'_> {
    fn resolve(&self, id: &str, attribute: Option<&str>) -> Result<Option<Value>, String> {
        let is_open = self.changed.get(id).is_some_and(|is_new| *is_new || attribute.is_some_and(is_mutable));
        let is_edited =
            attribute.is_some_and(|name| self.properties.contains(&(id.to_owned(), name.to_owned())));
        if is_open || is_edited { Ok(None) } else { explain::current(self.stack, self.key, id, attribute) }
    }

    fn change(
        &self,
        blueprint: &Blueprint,
        node: &Node,
        tags: &BTreeMap<String, String>,
    ) -> Result<Option<PlannedChange>, String> {
        let (logical_id, type_name) = (node.declared.logical_id.clone(), node.declared.type_name.clone());
        let existing =
            self.stack.and_then(|stack| stack.resources.get(&logical_id)).filter(|it| it.physical.is_some());
        let Some(resource) = existing else {
            return Ok(Some(PlannedChange {
                logical_id,
                physical_id: None,
                type_name,
                verb: Verb::Create,
                properties: Vec::new(),
                has_new_tags: false,
                is_retained: false,
                causes: Vec::new(),
                values: None,
            }));
        };
        let old = self.key.open(&resource.properties).map_err(|error| error.to_string())?;
        let new = blueprint.properties(node, &|id, attribute| self.resolve(id, attribute))?;
        let properties = differences(resource, &old, node, &new);
        if let Some(conflict) = name_conflict(resource, &old, &new, &properties) {
            return Err(conflict);
        }
        let has_new_tags = resource.tags != *tags;
        let is_changed =
            !properties.is_empty() || has_new_tags || !matches!(resource.status, ResourceStatus::Complete(_));
        let is_retained = node.replace_policy != blueprint::Policy::Delete;
        Ok(is_changed.then(|| PlannedChange {
            type_name,
            properties,
            has_new_tags,
            is_retained,
            ..unchanged(resource)
        }))
    }
}
