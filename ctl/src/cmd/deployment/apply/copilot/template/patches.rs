//! Applies `overrides/cfn.patches.yml`, whose paths are JSON pointers into Copilot's own template.
//!
//! That template spells out many defaults that Berth's omits, so a missing property is created. A path that could mean
//! something else here than there is an error.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::names::Names;
use super::{ADDONS_STACK, addons, containers};

/// The maximum number of steps in a path. No template is nested this deeply.
const MAX_PATH_STEPS: usize = 32;
/// Parts of the logical ids of resources that Berth does not need, or that an environment has only on demand.
const OPTIONAL: &str = "Action AutoScalingRole CloudformationExecutionRole CustomResourceRole DNSAlias Default \
    EnvController EnvironmentManagerRole FlowLog Function Gateway Internal LogResourcePolicy Private PublicHTTP \
    PublicLoadBalancer PublicRoute PublicSecurityGroup PublicSubnet RuleRole StateMachineRole VPC";
/// Copilot's order of environment variables. The outputs of addons and the manifest's variables have a placeholder.
const VARIABLE_ORDER: [&str; 9] = [
    "COPILOT_APPLICATION_NAME",
    "COPILOT_SERVICE_DISCOVERY_ENDPOINT",
    "COPILOT_ENVIRONMENT_NAME",
    "COPILOT_SERVICE_NAME",
    ADDONS_STACK,
    "COPILOT_SNS_TOPIC_ARNS",
    "COPILOT_LB_DNS",
    "",
    "COPILOT_MOUNT_POINTS",
];

/// One entry of the file.
#[derive(Debug)]
pub(crate) struct Patch {
    operation: Operation,
    path: String,
    value: Value,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Add,
    Remove,
    Replace,
}

pub(crate) fn patches(text: &str) -> Result<Vec<Patch>, String> {
    let read = |entry: &Value| {
        let path = entry["path"]
            .as_str()
            .filter(|path| path.starts_with('/'))
            .ok_or("a `path` must start with /")?;
        let operation = match entry["op"].as_str() {
            Some("remove") => Operation::Remove,
            Some("add" | "replace") if entry.get("value").is_none() => {
                return Err(format!("{path} needs a `value`"));
            }
            Some("add") => Operation::Add,
            Some("replace") => Operation::Replace,
            _ => return Err(format!("the `op` of {path} must be add, remove or replace")),
        };
        Ok(Patch { operation, path: path.to_owned(), value: entry["value"].clone() })
    };
    match addons::parse(text)? {
        Value::Null => Ok(Vec::new()),
        Value::Array(entries) => entries.iter().map(read).collect(),
        _ => Err("the patches must be a list".to_owned()),
    }
}

/// Puts lists into Copilot's order, so that an index means the same item. Copilot does not list the variables `of_files`.
pub(super) fn order_lists(template: &mut Value, of_files: &BTreeSet<String>) {
    let position = |name: &str| VARIABLE_ORDER.iter().position(|known| *known == name);
    for variables in
        containers(template).filter_map(|container| container.get_mut("Environment")?.as_array_mut())
    {
        variables.sort_by_key(|variable| {
            let name = variable["Value"]["Fn::GetAtt"][0]
                .as_str()
                .or_else(|| variable["Name"].as_str())
                .unwrap_or_default();
            (of_files.contains(name), position(name).or_else(|| position("")))
        });
    }
    for (_, resource) in template["Resources"].as_object_mut().into_iter().flatten() {
        if let Some(Value::Array(conditions)) = resource.pointer_mut("/Properties/Conditions") {
            conditions.reverse();
        }
    }
}

// === impl Patch ===

impl Patch {
    /// Changes the template. Returns a note if the patch has no effect.
    pub(super) fn apply(&self, template: &mut Value, names: &Names) -> Result<Option<String>, String> {
        match self.change(template, names) {
            Ok(true) => Ok(None),
            Ok(false) => {
                Ok(Some(format!("the patch of {} has no effect: the template has no such entry", self.path)))
            }
            Err(problem) => Err(format!(
                "the patch of {} {problem}; `--print-config` without it shows the template",
                self.path
            )),
        }
    }

    fn change(&self, template: &mut Value, names: &Names) -> Result<bool, &'static str> {
        let unescaped: Vec<_> =
            self.path.split('/').skip(1).map(|step| step.replace("~1", "/").replace("~0", "~")).collect();
        let mut steps: Vec<&str> = unescaped.iter().map(String::as_str).collect();
        if let ["Resources", id, ..] = steps.as_mut_slice() {
            *id = names.id(id);
        }
        let (mut value, is_addition) = (self.value.clone(), self.operation == Operation::Add);
        names.translate(&mut value);
        let has = |section: &str, id: &str| template[section].get(id).is_some();
        match steps.as_slice() {
            _ if steps.len() > MAX_PATH_STEPS => return Err("has too many steps"),
            ["Resources" | "Parameters" | "Outputs"] => return Err("must name an entry of the section"),
            [_, _] if is_addition => {}
            ["Resources", id, ..] if !has("Resources", id) => {
                let is_optional = OPTIONAL.split_whitespace().any(|part| id.contains(part));
                return if is_optional {
                    Ok(false)
                } else {
                    Err("names a resource that Berth does not create")
                };
            }
            [section @ ("Parameters" | "Outputs" | "Conditions"), id, ..] if !has(section, id) => {
                return Ok(false);
            }
            ["Resources", "PublicSecurityGroup", ..]
                if has("Resources", "PublicHTTPSListener") && steps.last() != Some(&"-") =>
            {
                return Err("can only append, because HTTP and HTTPS share one security group");
            }
            [
                "Resources",
                "ExecutionRole",
                "Properties",
                "Policies",
                "0",
                "PolicyDocument",
                "Statement",
                _,
                rest @ ..,
            ] if !is_addition || !rest.is_empty() => {
                return Err("can only add statements, because the execution role's differ from Copilot's");
            }
            ["Resources", _, "DependsOn", ..] => names.rename(&mut value),
            _ => {}
        }
        self.edit(template, &steps, value)
    }

    fn edit(&self, parent: &mut Value, steps: &[&str], value: Value) -> Result<bool, &'static str> {
        let Some((step, rest)) = steps.split_first() else {
            *parent = value;
            return Ok(true);
        };
        let (index, is_removal) = (step.parse::<usize>().ok(), self.operation == Operation::Remove);
        if parent.is_null() {
            *parent = if *step == "-" || index.is_some() { json!([]) } else { json!({}) };
        }
        match parent {
            Value::Object(members) if is_removal && (rest.is_empty() || !members.contains_key(*step)) => {
                Ok(members.remove(*step).is_some())
            }
            Value::Object(members) => self.edit(members.entry(*step).or_insert(Value::Null), rest, value),
            Value::Array(items) if rest.is_empty() && self.operation == Operation::Add => {
                let index =
                    if *step == "-" { items.len() } else { index.ok_or("needs an index for a list")? };
                items.insert(index.min(items.len()), value);
                Ok(true)
            }
            Value::Array(items) => {
                let index =
                    index.filter(|index| *index < items.len()).ok_or("names an item that the list lacks")?;
                if is_removal && rest.is_empty() {
                    items.remove(index);
                    return Ok(true);
                }
                self.edit(&mut items[index], rest, value)
            }
            _ => Err("leads through a single value"),
        }
    }
}
