//! Predicts which resources with data an update deletes: by removal, by a condition, or by replacement.

use std::sync::Arc;

use berth_client::Failure;
use berth_client::stack::Outcome;
use berth_stack::blueprint::{Blueprint, Inputs, Node, Policy, Scope};
use berth_stack::template::{Argument, Template};
use serde_json::Value;

/// The properties whose change replaces a bucket, repository, secret or parameter, in lower case.
const REPLACING: [&str; 4] = ["bucketname", "encryptionconfiguration", "name", "repositoryname"];

/// A template, with the parameters that its parent stack gives it.
pub(super) type Version<'a> = (&'a Value, &'a Value);

/// The deployed and the next template of a stack.
pub(super) struct Update {
    before: Blueprint,
    after: Blueprint,
    declared: Value,
}

// === impl Update ===

impl Update {
    pub(super) fn new(stack_id: &str, before: Version<'_>, after: Version<'_>) -> Result<Self, Failure> {
        Ok(Self {
            before: evaluate(stack_id, before)?,
            after: evaluate(stack_id, after)?,
            declared: after.0["Resources"].clone(),
        })
    }

    pub(super) fn outcome(&self, logical_id: &str) -> Outcome {
        match (self.before.resource(logical_id), self.after.resource(logical_id)) {
            (Some(old), Some(new))
                if identity(old) != identity(new) && new.replace_policy == Policy::Delete =>
            {
                Outcome::Replaced
            }
            (old, None) if old.is_some() || self.declared[logical_id].is_null() => Outcome::Removed,
            _ => Outcome::Kept,
        }
    }
}

fn identity(node: &Node) -> (&str, Vec<&Value>) {
    let replacing = node
        .declared
        .properties
        .iter()
        .filter(|(name, _)| REPLACING.contains(&name.to_ascii_lowercase().as_str()));
    (node.declared.type_name.as_str(), replacing.map(|(_, value)| value).collect())
}

/// A parameter that the parent computes gets its expression as its value, which is enough to notice a change.
fn evaluate(stack_id: &str, (document, given): Version<'_>) -> Result<Blueprint, Failure> {
    let template = Template::parse(&document.to_string()).map_err(Failure::rejected)?;
    let mut inputs = Inputs::default();
    for (name, parameter) in &template.parameters {
        let value = match &given[name] {
            Value::Null => parameter.default.clone().unwrap_or_default(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        inputs.arguments.insert(name.clone(), Argument { value, ..Argument::default() });
    }
    let part = |index| stack_id.split([':', '/']).nth(index).unwrap_or_default().to_owned();
    let scope = Scope {
        partition: part(1),
        region: part(3),
        account: part(4),
        stack_name: part(6),
        stack_id: stack_id.to_owned(),
    };
    Ok(Blueprint::new(Arc::new(template), inputs, scope))
}
