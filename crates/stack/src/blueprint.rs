//! A blueprint: a template evaluated with its parameters, which gives the resources, their order and their properties.
//!
//! A blueprint is a pure function of the template and its [`Inputs`], so a new leader or a rollback computes the same
//! blueprint again.

mod build;
mod evaluate;
mod explain;
mod graph;
mod init;
mod ipv6;
mod logic;
mod loops;
mod strings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use self::evaluate::{Evaluator, size};
pub use self::explain::Expression;
use crate::api::Api;
use crate::limits::{OUTPUT_BYTES, PROPERTY_BYTES};
use crate::nested::{self, NestedStack};
use crate::resource::{self, DeclaredResource, Properties, Type};
use crate::template::{self, Argument, Template, is_unknown, text};

/// A callback that returns a resource's `Ref` value or one of its attributes, or `None` if the value is not known yet.
pub type Resolve<'a> = &'a dyn Fn(&str, Option<&str>) -> Result<Option<Value>, String>;

/// A template that has been evaluated with its parameters, with its resources in dependency order.
#[derive(Debug)]
pub struct Blueprint {
    template: Arc<Template>,
    inputs: Inputs,
    scope: Scope,
    conditions: BTreeMap<String, bool>,
    resources: Vec<Node>,
    index: BTreeMap<String, usize>,
    outputs: Map<String, Value>,
    problems: Vec<String>,
    missing: BTreeSet<Lookup>,
}

/// The external values that evaluating a template needs. Stored as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inputs {
    /// The values of the parameters.
    pub arguments: BTreeMap<String, Argument>,
    /// The values read from the account: exports, outputs of other stacks and availability zones.
    pub lookups: Vec<(Lookup, Value)>,
    /// The result of [`Blueprint::private_outputs`], so that describing a stack need not evaluate its template.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub private_outputs: Vec<String>,
}

/// A value that a template needs from the account, such as a stack export. It is read before a stack operation begins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Lookup {
    /// The value of a stack export, by export name.
    Export(String),
    /// An output of another stack, by stack name and output name.
    Output(String, String),
    /// The availability zones.
    Zones,
}

/// The values of the pseudo parameters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    pub partition: String,
    pub region: String,
    pub account: String,
    pub stack_name: String,
    pub stack_id: String,
}

/// A template resource that is part of the stack: it has no condition, or its condition is true.
#[derive(Clone, Debug)]
pub struct Node {
    /// The resource's logical id, type and properties, as far as they are known.
    pub declared: DeclaredResource,
    /// The logical ids of the resources that this resource depends on.
    pub depends_on: Vec<String>,
    pub deletion_policy: Policy,
    /// The resource's `UpdateReplacePolicy`.
    pub replace_policy: Policy,
    pub update_policy: Option<Value>,
    source: Value,
    metadata: Value,
}

/// A `DeletionPolicy` or `UpdateReplacePolicy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    Delete,
    Retain,
    RetainExceptOnCreate,
}

/// A template output that is part of the stack: it has no condition, or its condition is true.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// The output's name in the template.
    pub key: String,
    /// The output's value, or `None` if it is not known yet.
    pub value: Option<String>,
    pub description: Option<String>,
    /// The export name, or `None` if the output is not exported or the name is not known yet.
    pub export: Option<String>,
}

/// Looks up a resource type by name, including the type of nested stacks.
pub fn type_of(name: &str) -> Option<&'static dyn Type> {
    if name == nested::TYPE { Some(&NestedStack) } else { resource::lookup(name) }
}

/// Returns the error message for a resource whose type is not supported.
pub fn unsupported(logical_id: &str, type_name: &str) -> String {
    format!("{logical_id}: The resource type {type_name} is not supported.")
}

fn evaluate_properties(
    evaluator: &mut Evaluator<'_>,
    type_name: &str,
    source: &Value,
) -> Result<Properties, String> {
    match evaluator.value(source)? {
        Value::Null => Ok(Properties::new()),
        value if size(&value) > PROPERTY_BYTES => {
            Err(format!("Its properties have more than {PROPERTY_BYTES} bytes."))
        }
        value if template::function(&value).is_some() => Err("Properties must be an object.".to_owned()),
        Value::Object(properties) => init::add_settings(evaluator, type_name, source, properties),
        _ => Err("Properties must be an object.".to_owned()),
    }
}

fn evaluate_output(evaluator: &mut Evaluator<'_>, key: &str, entry: &Value) -> Result<Output, String> {
    let mut field = |name: &str, source: &Value| match evaluator.value(source)? {
        value if value.is_null() || template::function(&value).is_some() => Ok(None),
        value => match text(&value) {
            Some(text) if text.len() <= OUTPUT_BYTES => Ok(Some(text)),
            _ => Err(format!("Its {name} must be a string of at most {OUTPUT_BYTES} bytes.")),
        },
    };
    if entry["Value"].is_null() {
        return Err("Every output must have a Value.".to_owned());
    }
    Ok(Output {
        key: key.to_owned(),
        value: field("Value", &entry["Value"])?,
        description: field("Description", &entry["Description"])?,
        export: field("export name", &entry["Export"]["Name"])?,
    })
}

// === impl Inputs ===

impl Inputs {
    fn lookup(&self, wanted: &Lookup) -> Option<&Value> {
        self.lookups.iter().find(|(lookup, _)| lookup == wanted).map(|(_, value)| value)
    }
}

// === impl Blueprint ===

impl Blueprint {
    /// Evaluates the parts of a template that do not depend on resources. [`Self::missing`] and [`Self::check`] show
    /// whether the result is usable.
    pub fn new(template: Arc<Template>, inputs: Inputs, scope: Scope) -> Self {
        build::build(template, inputs, scope)
    }

    /// Returns the account values (such as exports) that the caller must still look up and add to the inputs. Their
    /// results may require further lookups.
    pub fn missing(&self) -> &BTreeSet<Lookup> {
        &self.missing
    }

    /// Returns the problems of the template itself, one sentence each.
    pub fn problems(&self) -> &[String] {
        &self.problems
    }

    /// Returns all problems of the template, including those of resource types and properties. Most start with a
    /// logical id.
    pub fn check(&self, api: &dyn Api) -> Vec<String> {
        let mut problems = self.problems.clone();
        let declared: Vec<_> = self.resources.iter().map(|node| node.declared.clone()).collect();
        for resource @ DeclaredResource { logical_id, type_name, .. } in &declared {
            match type_of(type_name) {
                Some(kind) => {
                    problems.extend(kind.check(api, resource).iter().map(|it| format!("{logical_id}: {it}")))
                }
                None => problems.push(unsupported(logical_id, type_name)),
            }
        }
        problems.extend(
            resource::check_across_resources(&declared)
                .iter()
                .map(|(id, problem)| format!("{id}: {problem}")),
        );
        problems
    }

    pub fn template(&self) -> &Template {
        &self.template
    }

    pub fn inputs(&self) -> &Inputs {
        &self.inputs
    }

    /// Returns the values of the pseudo parameters.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Returns the resources in dependency order, with dependencies first.
    pub fn resources(&self) -> &[Node] {
        &self.resources
    }

    /// Returns the resource with this logical id.
    pub fn resource(&self, logical_id: &str) -> Option<&Node> {
        self.resources.get(*self.index.get(logical_id)?)
    }

    /// Returns the IAM capability that the caller must acknowledge to deploy this template, if any.
    pub fn capability(&self) -> Option<&'static str> {
        let declared = self.resources.iter().map(|node| &node.declared);
        template::capability(declared.map(|it| (it.type_name.as_str(), Some(&it.properties))))
    }

    /// Evaluates the properties of a resource. They are complete if `resolve` knows every resource that it depends on.
    pub fn properties(&self, node: &Node, resolve: Resolve<'_>) -> Result<Properties, String> {
        if !node.declared.properties.values().any(is_unknown) {
            return Ok(node.declared.properties.clone());
        }
        evaluate_properties(
            &mut self.evaluator(&self.inputs, resolve),
            &node.declared.type_name,
            &node.source,
        )
    }

    /// Evaluates the template's outputs. They are public, so a parameter that the parent stack read from a secret appears
    /// as its dynamic reference, which is resolved again where the output is used.
    pub fn outputs(&self, resolve: Resolve<'_>) -> Result<Vec<Output>, String> {
        let mut outputs = self.outputs_with(&self.inputs, resolve)?;
        let (mut inputs, mut secrets) = (self.inputs.clone(), Vec::new());
        for argument in inputs.arguments.values_mut() {
            if let Some(unresolved) = argument.unresolved.take() {
                secrets.push((std::mem::replace(&mut argument.value, unresolved.clone()), unresolved));
            }
        }
        if secrets.is_empty() {
            return Ok(outputs);
        }
        let resolved = |text: String| {
            secrets.iter().fold(text, |text, (value, unresolved)| text.replace(unresolved, value))
        };
        for (output, public) in
            outputs.iter_mut().zip(self.outputs_with(&inputs, resolve).unwrap_or_default())
        {
            // A reference cannot stand for the result of a function such as Fn::Split.
            if public.value.clone().map(resolved) == output.value {
                output.value = public.value;
            }
        }
        Ok(outputs)
    }

    fn outputs_with(&self, inputs: &Inputs, resolve: Resolve<'_>) -> Result<Vec<Output>, String> {
        let mut evaluator = self.evaluator(inputs, resolve);
        let outputs = self.outputs.iter().map(|(key, entry)| {
            evaluate_output(&mut evaluator, key, entry).map_err(|problem| format!("Output {key}: {problem}"))
        });
        outputs.collect()
    }

    fn evaluator<'a>(&'a self, inputs: &'a Inputs, resolve: Resolve<'a>) -> Evaluator<'a> {
        let mut evaluator = Evaluator::new(&self.template, inputs, &self.scope, resolve);
        evaluator.conditions.clone_from(&self.conditions);
        evaluator
    }
}
