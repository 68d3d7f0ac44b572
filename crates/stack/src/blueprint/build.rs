//! Evaluates a whole template as far as is possible before any resource exists, and collects its problems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Map, Value};

use super::evaluate::{Evaluator, string};
use super::graph::{self, Graph};
use super::{Blueprint, Inputs, Node, Policy, Scope, evaluate_output, evaluate_properties, type_of};
use crate::limits::{ENTRIES, LOOKUPS, RESOURCES};
use crate::resource::{self, DeclaredResource};
use crate::template::{Template, check_name, text};

const ATTRIBUTES: [&str; 11] = [
    "Condition",
    "CreationPolicy",
    "DeletionPolicy",
    "DependsOn",
    "Description",
    "Metadata",
    "Properties",
    "Type",
    "UpdatePolicy",
    "UpdateReplacePolicy",
    "Version",
];

/// The properties that `Fn::GetAtt` cannot read, because they hold secrets.
const WRITE_ONLY: [&str; 3] = ["AuthParameters", "GenerateSecretString", "SecretString"];

struct Builder<'a> {
    evaluator: Evaluator<'a>,
    problems: Vec<String>,
    /// The types of the resources whose condition is true.
    types: BTreeMap<String, String>,
    /// The logical id and the name of each property that `Fn::GetAtt` can read.
    readable: BTreeSet<(String, String)>,
}

pub(super) fn build(template: Arc<Template>, inputs: Inputs, scope: Scope) -> Blueprint {
    let evaluator = Evaluator::new(&template, &inputs, &scope, &|_, _| Ok(None));
    let mut builder =
        Builder { evaluator, problems: Vec::new(), types: BTreeMap::new(), readable: BTreeSet::new() };
    builder.conditions_and_rules();
    let resources = builder.resources();
    let outputs = builder.outputs();
    let Builder { evaluator, mut problems, .. } = builder;
    let (conditions, mut missing) = (evaluator.conditions, evaluator.missing);
    if missing.len() + inputs.lookups.len() > LOOKUPS {
        problems.push(format!("The template uses more than {LOOKUPS} values of other stacks."));
        missing.clear();
    }
    let index =
        resources.iter().enumerate().map(|(index, node)| (node.declared.logical_id.clone(), index)).collect();
    Blueprint { template, inputs, scope, conditions, resources, index, outputs, problems, missing }
}

fn policy(value: &Value) -> Result<Policy, String> {
    match text(value).as_deref() {
        None | Some("Delete") => Ok(Policy::Delete),
        Some("Retain") => Ok(Policy::Retain),
        Some("RetainExceptOnCreate") => Ok(Policy::RetainExceptOnCreate),
        Some(other) => {
            Err(format!("The policy {other} is not supported. Use Delete, Retain or RetainExceptOnCreate."))
        }
    }
}

// === impl Builder ===

impl Builder<'_> {
    /// Runs `step`. If it fails, records the problem under `subject` and returns `None`.
    fn record_problem<T>(
        &mut self,
        subject: &str,
        step: impl FnOnce(&mut Self) -> Result<T, String>,
    ) -> Option<T> {
        if self.evaluator.is_exhausted() {
            return None;
        }
        step(self).map_err(|problem| self.problems.push(format!("{subject}: {problem}"))).ok()
    }

    fn section(&mut self, name: &str, limit: usize) -> Map<String, Value> {
        let section = self.record_problem(name, |this| match this.evaluator.expanded(name)? {
            section if section.len() > limit => {
                Err(format!("There are {}, and the limit is {limit}.", section.len()))
            }
            section => Ok(section),
        });
        section.unwrap_or_default()
    }

    fn conditions_and_rules(&mut self) {
        let definitions = self.section("Conditions", usize::MAX);
        for name in definitions.keys() {
            self.record_problem(&format!("Condition {name}"), |this| {
                this.evaluator.define(name, &definitions)
            });
        }
        for (name, rule) in self.evaluator.template.section("Rules") {
            let violations =
                self.record_problem(&format!("Rule {name}"), |this| this.evaluator.violations(rule));
            self.problems.extend(violations.into_iter().flatten().map(|it| format!("Rule {name}: {it}")));
        }
    }

    fn is_enabled(&self, entry: &Value) -> Result<bool, String> {
        entry.get("Condition").map_or(Ok(true), |name| self.evaluator.condition(&string("Condition", name)?))
    }

    fn resources(&mut self) -> Vec<Node> {
        let all = self.section("Resources", RESOURCES);
        for (id, entry) in &all {
            if self.record_problem(id, |this| this.is_enabled(entry)) != Some(false) {
                self.types.insert(id.clone(), text(&entry["Type"]).unwrap_or_default());
                let names = entry["Properties"].as_object().into_iter().flat_map(Map::keys);
                let names = names.filter(|name| !WRITE_ONLY.contains(&name.as_str()));
                self.readable.extend(names.map(|name| (id.clone(), name.clone())));
            }
        }
        let (mut nodes, mut graph) = (BTreeMap::new(), Graph::new());
        for id in self.types.clone().into_keys() {
            self.evaluator.used.clear();
            let node = self.record_problem(&id, |this| this.node(&id, &all[&id]));
            let mut needs = self.check_references(&id);
            let named = match &all[&id]["DependsOn"] {
                Value::Array(names) => names.iter().filter_map(text).collect(),
                name => Vec::from_iter(text(name)),
            };
            for name in named {
                if self.types.contains_key(&name) {
                    needs.insert(name);
                } else if !all.contains_key(&name) {
                    self.problems.push(format!("{id}: DependsOn names {name}, which is not a resource."));
                }
            }
            graph.insert(id.clone(), needs);
            nodes.extend(node.map(|node| (id, node)));
        }
        self.ordered(nodes, graph)
    }

    fn ordered(&mut self, mut nodes: BTreeMap<String, Node>, mut graph: Graph) -> Vec<Node> {
        let declared: Vec<_> = nodes.values().map(|node| node.declared.clone()).collect();
        graph::add_implied(&mut graph, resource::implied_dependencies(&declared));
        let order = graph::order(&graph).unwrap_or_else(|cycle| {
            self.problems.push(format!("Circular dependency between resources: [{}]", cycle.join(", ")));
            graph.keys().cloned().collect()
        });
        let nodes = order.iter().filter_map(|id| {
            Some(Node { depends_on: graph.remove(id)?.into_iter().collect(), ..nodes.remove(id)? })
        });
        nodes.collect()
    }

    fn node(&mut self, id: &str, entry: &Value) -> Result<Node, String> {
        check_name(id)?;
        if self.evaluator.template.parameters.contains_key(id) {
            return Err("A parameter has the same name.".to_owned());
        }
        let type_name = entry["Type"].as_str().ok_or("Every resource must have a Type.")?.to_owned();
        let mut names = entry.as_object().into_iter().flat_map(Map::keys);
        if let Some(other) = names.find(|name| !ATTRIBUTES.contains(&name.as_str())) {
            return Err(format!("Invalid template resource property '{other}'."));
        }
        let source = resource::respelled(&type_name, &entry["Properties"]);
        let properties = evaluate_properties(&mut self.evaluator, &type_name, &source)?;
        Ok(Node {
            declared: DeclaredResource { logical_id: id.to_owned(), type_name, properties },
            depends_on: Vec::new(),
            deletion_policy: policy(&self.evaluator.known_value(&entry["DeletionPolicy"])?)?,
            replace_policy: policy(&self.evaluator.known_value(&entry["UpdateReplacePolicy"])?)?,
            update_policy: Some(self.evaluator.value(&entry["UpdatePolicy"])?)
                .filter(|policy| !policy.is_null()),
            source,
            metadata: entry["Metadata"].clone(),
        })
    }

    /// Checks the resource references that the evaluator has recorded since they were last cleared, and returns their
    /// logical ids.
    fn check_references(&mut self, subject: &str) -> BTreeSet<String> {
        let mut ids = BTreeSet::new();
        for (id, attribute) in std::mem::take(&mut self.evaluator.used) {
            let Some(type_name) = self.types.get(&id) else {
                self.problems.push(format!("{subject}: Unresolved resource dependency {id}. It is not defined, or its condition is false."));
                continue;
            };
            if let Some((attribute, kind)) = attribute.zip(type_of(type_name))
                && !kind.has_attribute(&attribute)
                && !self.readable.contains(&(id.clone(), attribute.clone()))
            {
                self.problems.push(format!("{subject}: {id} ({type_name}) has no attribute {attribute}."));
            }
            ids.insert(id);
        }
        ids
    }

    fn outputs(&mut self) -> Map<String, Value> {
        let mut outputs = self.section("Outputs", ENTRIES);
        outputs.retain(|name, entry| {
            let subject = format!("Output {name}");
            let is_enabled =
                self.record_problem(&subject, |this| check_name(name).and_then(|()| this.is_enabled(entry)));
            if is_enabled == Some(true) {
                self.evaluator.used.clear();
                self.record_problem(&subject, |this| evaluate_output(&mut this.evaluator, name, entry));
                self.check_references(&subject);
            }
            is_enabled == Some(true)
        });
        outputs
    }
}
