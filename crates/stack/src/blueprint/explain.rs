//! What a reader is shown of a resource: where its properties come from, and their values without secrets.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Blueprint, Node, Resolve};
use crate::template::function;

/// What CloudFormation shows in place of a `NoEcho` value.
const MASKED: &str = "****";
/// The only attribute that is a secret.
const SECRET_ATTRIBUTE: &str = "SecretAccessKey";

/// An expression of a template, with what it refers to.
#[derive(Debug)]
pub struct Expression<'a> {
    /// The expression as it is written.
    pub source: &'a Value,
    pub parameters: BTreeSet<String>,
    /// Logical ids, each with the attribute that is read.
    pub resources: BTreeSet<(String, Option<String>)>,
    /// Its value with a mask in place of each secret, if it refers to any. Searching the real value for secrets would
    /// miss what functions such as `Fn::Split` make of them.
    pub masked: Option<Value>,
}

// === impl Blueprint ===

impl Blueprint {
    /// Returns the expression that gives a property its value.
    pub fn expression<'a>(&self, node: &'a Node, property: &str, resolve: Resolve<'_>) -> Expression<'a> {
        if function(&node.source).is_none() {
            return self.explain(&node.source[property], resolve).0;
        }
        let mut whole = self.explain(&node.source, resolve).0;
        whole.masked = whole.masked.map(|all| all.get(property).cloned().unwrap_or_else(|| MASKED.into()));
        whole
    }

    /// Returns a resource's `Metadata`. Nothing validates it, so it is returned as written if it cannot be evaluated.
    pub fn metadata(&self, node: &Node, resolve: Resolve<'_>) -> Value {
        let (expression, value) = self.explain(&node.metadata, resolve);
        expression.masked.or(value).unwrap_or_else(|| node.metadata.clone())
    }

    /// Returns the names of the outputs that are made from a secret or from a value of Parameter Store.
    pub fn private_outputs(&self) -> Vec<String> {
        let is_private = |entry: &Value| {
            let (expression, value) = self.explain(&entry["Value"], &|_, _| Ok(None));
            expression.masked.is_some()
                || expression
                    .parameters
                    .iter()
                    .filter_map(|name| self.inputs.arguments.get(name))
                    .any(|it| it.resolved.is_some())
                || value
                    .iter()
                    .chain([expression.source])
                    .any(|it| crate::dynamic::has_plain(&it.to_string()))
        };
        self.outputs.iter().filter(|(_, entry)| is_private(entry)).map(|(name, _)| name.clone()).collect()
    }

    fn explain<'a>(&self, source: &'a Value, resolve: Resolve<'_>) -> (Expression<'a>, Option<Value>) {
        let mut evaluator = self.evaluator(&self.inputs, resolve);
        let value = evaluator.value(source).ok();
        let (parameters, resources) = (evaluator.parameters, evaluator.used);
        let has_secret =
            parameters.iter().filter_map(|name| self.inputs.arguments.get(name)).any(|it| it.is_hidden)
                || resources.iter().any(|(_, attribute)| attribute.as_deref() == Some(SECRET_ATTRIBUTE));
        let masked = has_secret.then(|| {
            let mut inputs = self.inputs.clone();
            for argument in inputs.arguments.values_mut().filter(|it| it.is_hidden) {
                argument.resolved = Some(MASKED.to_owned());
            }
            let resolve = |id: &str, attribute: Option<&str>| match attribute {
                Some(SECRET_ATTRIBUTE) => Ok(Some(Value::from(MASKED))),
                _ => resolve(id, attribute),
            };
            self.evaluator(&inputs, &resolve).value(source).unwrap_or_else(|_| MASKED.into())
        });
        (Expression { source, parameters, resources, masked }, value)
    }
}
