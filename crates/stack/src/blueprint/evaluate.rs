//! Evaluates intrinsic functions, with limits on work and nesting depth.
//!
//! If an expression depends on a resource that does not exist yet, it stays an unevaluated function. The same code can
//! therefore find dependencies, preview a change set and compute the final properties.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

use super::{Inputs, Lookup, Resolve, Scope, strings};
use crate::limits::{DEPTH, EVALUATION_BYTES};
use crate::template::{Template, function, is_unknown, text};

/// The fixed number of bytes that each value is charged against the evaluation budget, in addition to the length of its
/// text.
const VALUE_BYTES: usize = 16;
/// Berth's own placeholder intrinsic function. It stands for a result that cannot be computed yet, because its
/// arguments are unknown.
const UNKNOWN: &str = "Fn::Unknown";

/// The result of an evaluation. Null stands for `AWS::NoValue`.
pub(super) type EvalResult = Result<Value, String>;

pub(super) struct Evaluator<'a> {
    pub(super) template: &'a Template,
    pub(super) inputs: &'a Inputs,
    pub(super) scope: &'a Scope,
    pub(super) conditions: BTreeMap<String, bool>,
    pub(super) resolve: Resolve<'a>,
    /// The values that the template looks up in the account (such as stack exports) and that have not been supplied
    /// yet.
    pub(super) missing: BTreeSet<Lookup>,
    /// The resources and attributes that the evaluated expressions referred to.
    pub(super) used: BTreeSet<(String, Option<String>)>,
    /// The parameters that they referred to.
    pub(super) parameters: BTreeSet<String>,
    spent: usize,
    depth: usize,
}

/// Adds to `ids` the logical ids that the functions in `value` refer to.
fn sources(value: &Value, ids: &mut BTreeSet<String>) {
    match (function(value), value) {
        (Some(("Ref", id)), _) => ids.extend(text(id)),
        (Some(("Fn::GetAtt", names)), _) => ids.extend(text(&names[0])),
        (Some((_, names)), _) => ids.extend(names.as_array().into_iter().flatten().filter_map(text)),
        (None, Value::Array(items)) => items.iter().for_each(|item| sources(item, ids)),
        (None, Value::Object(members)) => members.values().for_each(|member| sources(member, ids)),
        (None, _) => {}
    }
}

/// Returns the placeholder result of a function whose arguments are not all known yet.
pub(super) fn unknown(arguments: &Value) -> Value {
    let mut ids = BTreeSet::new();
    sources(arguments, &mut ids);
    json!({UNKNOWN: ids})
}

pub(super) fn size(value: &Value) -> usize {
    VALUE_BYTES
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(size).sum(),
            Value::Object(members) => members.iter().map(|(name, member)| name.len() + size(member)).sum(),
            _ => 0,
        }
}

/// Returns the arguments of a function that takes a list of exactly `N` values.
pub(super) fn arguments<'a, const N: usize>(
    name: &str,
    argument: &'a Value,
) -> Result<&'a [Value; N], String> {
    let list = argument.as_array().and_then(|list| list.as_slice().try_into().ok());
    list.ok_or_else(|| format!("{name} takes a list of {N} values."))
}

pub(super) fn string(name: &str, value: &Value) -> Result<String, String> {
    text(value).ok_or_else(|| format!("{name} needs a string, and has a list, an object or no value."))
}

// === impl Evaluator ===

impl<'a> Evaluator<'a> {
    pub(super) fn new(
        template: &'a Template,
        inputs: &'a Inputs,
        scope: &'a Scope,
        resolve: Resolve<'a>,
    ) -> Self {
        let (conditions, missing, used, parameters) = Default::default();
        Self { template, inputs, scope, conditions, resolve, missing, used, parameters, spent: 0, depth: 0 }
    }

    pub(super) fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.spent = self.spent.saturating_add(bytes);
        if self.is_exhausted() {
            return Err(format!("The template expands to more than {} MiB.", EVALUATION_BYTES >> 20));
        }
        Ok(())
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.spent > EVALUATION_BYTES
    }

    /// Runs `step` one nesting level deeper, and fails at the depth limit.
    pub(super) fn nested<T>(
        &mut self,
        step: impl FnOnce(&mut Self) -> Result<T, String>,
    ) -> Result<T, String> {
        self.spend(VALUE_BYTES)?;
        if self.depth > 2 * DEPTH {
            return Err("Functions or conditions are nested too deeply, or refer to each other in a circle."
                .to_owned());
        }
        self.depth += 1;
        let result = step(self);
        self.depth -= 1;
        result
    }

    pub(super) fn value(&mut self, value: &Value) -> EvalResult {
        self.nested(|this| match (function(value), value) {
            (Some((name, argument)), _) => {
                let result = this.call(name, argument)?;
                this.spend(size(&result))?;
                Ok(result)
            }
            (None, Value::Array(items)) => {
                let items: Vec<_> = items.iter().map(|item| this.value(item)).collect::<Result<_, _>>()?;
                Ok(items.into_iter().filter(|item| !item.is_null()).collect())
            }
            (None, Value::Object(members)) => this.object(members),
            (None, scalar) => this.spend(size(scalar)).map(|()| scalar.clone()),
        })
    }

    fn object(&mut self, members: &Map<String, Value>) -> EvalResult {
        let mut result = Map::new();
        for (name, member) in members {
            if name.starts_with("Fn::") {
                return Err(format!("{name} must be the only key of its object."));
            }
            self.spend(name.len())?;
            result.extend(Some((name.clone(), self.value(member)?)).filter(|(_, value)| !value.is_null()));
        }
        Ok(result.into())
    }

    fn call(&mut self, name: &str, argument: &Value) -> EvalResult {
        match name {
            "Fn::If" => {
                let [condition, yes, no] = arguments(name, argument)?;
                let is_true = self.condition(&string(name, condition)?)?;
                self.value(if is_true { yes } else { no })
            }
            "Fn::Sub" => strings::substitute(self, argument),
            "Fn::FindInMap" => self.find_in_map(argument),
            "Fn::Select" => self.select(argument),
            "Fn::Equals" | "Fn::And" | "Fn::Or" | "Fn::Not" => {
                self.logic(name, argument, &Map::new()).map(Value::Bool)
            }
            _ => {
                let argument = self.value(argument)?;
                self.apply(name, &argument)
            }
        }
    }

    /// Applies an intrinsic function to arguments that have already been evaluated.
    fn apply(&mut self, name: &str, argument: &Value) -> EvalResult {
        let is_local = matches!(
            name,
            "Fn::Join" | "Fn::Split" | "Fn::Base64" | "Fn::Cidr" | "Fn::ToJsonString" | "Fn::Length"
        );
        if is_unknown(argument) && (is_local || !self.missing.is_empty()) {
            return Ok(unknown(argument));
        }
        match name {
            "Ref" => self.reference(&string(name, argument)?),
            "Fn::GetAtt" => {
                let path = match argument {
                    Value::Array(parts) => {
                        parts.iter().map(|it| string(name, it)).collect::<Result<Vec<_>, _>>()?.join(".")
                    }
                    path => string(name, path)?,
                };
                let (id, attribute) =
                    path.split_once('.').ok_or("Fn::GetAtt takes a logical id and an attribute.")?;
                self.resource(id, Some(attribute))
            }
            "Fn::Join" => strings::join(self, argument),
            "Fn::Split" => strings::split(self, argument),
            "Fn::Cidr" => strings::cidr(argument),
            "Fn::Base64" => match string(name, argument)? {
                text if text.contains("{{resolve:") => {
                    Err("A dynamic reference in Fn::Base64 is not supported.".to_owned())
                }
                text => Ok(STANDARD.encode(text).into()),
            },
            "Fn::ToJsonString" => Ok(argument.to_string().into()),
            "Fn::Length" => Ok(argument.as_array().ok_or("Fn::Length takes a list.")?.len().into()),
            "Fn::ImportValue" | "Fn::GetStackOutput" | "Fn::GetAZs" if is_unknown(argument) => {
                Err(format!("The argument of {name} must not depend on a resource."))
            }
            "Fn::ImportValue" => Ok(self.look_up(Lookup::Export(string(name, argument)?))),
            "Fn::GetStackOutput" => {
                self.check_region(name, &argument["Region"])?;
                if !argument["RoleArn"].is_null() {
                    return Err("Fn::GetStackOutput with a RoleArn is not supported.".to_owned());
                }
                let (stack, output) =
                    (string(name, &argument["StackName"])?, string(name, &argument["OutputName"])?);
                Ok(self.look_up(Lookup::Output(stack, output)))
            }
            "Fn::GetAZs" => self.check_region(name, argument).map(|()| self.look_up(Lookup::Zones)),
            _ => Err(format!("The function {name} is not supported.")),
        }
    }

    fn check_region(&self, name: &str, region: &Value) -> Result<(), String> {
        match text(region).filter(|region| !region.is_empty() && *region != self.scope.region) {
            Some(other) => Err(format!("{name} for another region ({other}) is not supported.")),
            None => Ok(()),
        }
    }

    fn look_up(&mut self, lookup: Lookup) -> Value {
        self.inputs.lookup(&lookup).cloned().unwrap_or_else(|| {
            self.missing.insert(lookup);
            unknown(&Value::Null)
        })
    }

    pub(super) fn reference(&mut self, name: &str) -> EvalResult {
        if let Some((parameter, argument)) =
            self.template.parameters.get(name).zip(self.inputs.arguments.get(name))
        {
            self.parameters.insert(name.to_owned());
            return Ok(parameter.value_of(argument));
        }
        Ok(match name {
            "AWS::AccountId" => self.scope.account.as_str().into(),
            "AWS::NotificationARNs" => json!([]),
            "AWS::NoValue" => Value::Null,
            "AWS::Partition" => self.scope.partition.as_str().into(),
            "AWS::Region" => self.scope.region.as_str().into(),
            "AWS::StackId" => self.scope.stack_id.as_str().into(),
            "AWS::StackName" => self.scope.stack_name.as_str().into(),
            "AWS::URLSuffix" => "amazonaws.com".into(),
            _ => return self.resource(name, None),
        })
    }

    pub(super) fn resource(&mut self, id: &str, attribute: Option<&str>) -> EvalResult {
        self.used.insert((id.to_owned(), attribute.map(str::to_owned)));
        if attribute == Some("Ipv6CidrBlocks")
            && let Some(blocks) = self.ipv6_blocks(id)?
        {
            return Ok(blocks);
        }
        Ok((self.resolve)(id, attribute)?.unwrap_or_else(|| match attribute {
            Some(attribute) => json!({"Fn::GetAtt": [id, attribute]}),
            None => json!({"Ref": id}),
        }))
    }

    fn select(&mut self, argument: &Value) -> EvalResult {
        let [index, list] = arguments("Fn::Select", argument)?;
        let is_zone = matches!(function(list), Some(("Fn::GetAZs", _)));
        let (index, list) = (self.value(index)?, self.value(list)?);
        if is_unknown(&index) || function(&list).is_some() {
            return Ok(unknown(&json!([index, list])));
        }
        let items = list.as_array().ok_or("Fn::Select takes an index and a list.")?;
        let index = string("Fn::Select", &index)?;
        // A region of AWS has up to six zones, and the API accepts a zone letter that it does not list.
        let zone = |index| {
            Some(json!(format!("{}{}", self.scope.region, ('a'..='f').nth(index).filter(|_| is_zone)?)))
        };
        let item =
            index.parse::<usize>().ok().and_then(|index| items.get(index).cloned().or_else(|| zone(index)));
        item.ok_or_else(|| format!("Fn::Select cannot select nonexistent value at index {index}."))
    }

    fn find_in_map(&mut self, argument: &Value) -> EvalResult {
        let (keys, default) = match argument.as_array().map(Vec::as_slice) {
            Some(keys @ [_, _, _]) => (keys, None),
            Some([keys @ .., options]) if keys.len() == 3 => (keys, options.get("DefaultValue")),
            _ => return Err("Fn::FindInMap takes the name of a mapping and two keys.".to_owned()),
        };
        let keys = Value::Array(keys.iter().map(|key| self.value(key)).collect::<Result<_, _>>()?);
        if is_unknown(&keys) {
            return Ok(unknown(&keys));
        }
        let key = |index: usize| string("Fn::FindInMap", &keys[index]);
        let (name, first, second) = (key(0)?, key(1)?, key(2)?);
        match (self.template.mapping(&name).and_then(|mapping| mapping.get(&first)?.get(&second)), default) {
            (Some(found), _) if is_unknown(found) => {
                Err(format!("The mapping {name} must not contain functions."))
            }
            (Some(found), _) => Ok(found.clone()),
            (None, Some(default)) => self.value(default),
            (None, None) => Err(format!("Unable to get mapping for {name}::{first}::{second}.")),
        }
    }

    /// Returns the value of a condition that has already been computed.
    pub(super) fn condition(&self, name: &str) -> Result<bool, String> {
        self.conditions.get(name).copied().ok_or_else(|| format!("Unresolved condition dependency {name}."))
    }
}
