//! Evaluates the conditions and rules of a template.

use serde_json::{Map, Value};

use super::evaluate::{Evaluator, arguments, string};
use crate::template::{function, is_unknown, text};

/// Compares two template values. Scalars are compared as text.
fn is_equal(left: &Value, right: &Value) -> bool {
    text(left).zip(text(right)).map_or_else(|| left == right, |(left, right)| left == right)
}

/// Whether a rule reads the account's VPCs, subnets or security groups. The resources that use those check them.
fn reads_account(value: &Value) -> bool {
    match (function(value), value) {
        (Some(("Fn::RefAll" | "Fn::ValueOf" | "Fn::ValueOfAll", _)), _) => true,
        (Some((_, argument)), _) => reads_account(argument),
        (None, Value::Array(items)) => items.iter().any(reads_account),
        (None, _) => false,
    }
}

// === impl Evaluator ===

impl Evaluator<'_> {
    /// Computes a condition, and the conditions that it refers to, from their `definitions`.
    pub(super) fn define(&mut self, name: &str, definitions: &Map<String, Value>) -> Result<bool, String> {
        let Some(definition) = definitions.get(name).filter(|_| !self.conditions.contains_key(name)) else {
            return self.condition(name);
        };
        let truth = self.evaluate_bool(definition, definitions)?;
        self.conditions.insert(name.to_owned(), truth);
        Ok(truth)
    }

    /// Returns the descriptions of a rule's assertions that do not hold.
    pub(super) fn violations(&mut self, rule: &Value) -> Result<Vec<String>, String> {
        let (none, mut violations) = (Map::new(), Vec::new());
        if rule["RuleCondition"].is_null() || self.evaluate_bool(&rule["RuleCondition"], &none)? {
            for assertion in rule["Assertions"].as_array().ok_or("A rule needs a list of Assertions.")? {
                if !reads_account(&assertion["Assert"]) && !self.evaluate_bool(&assertion["Assert"], &none)? {
                    violations.push(
                        text(&assertion["AssertDescription"])
                            .unwrap_or_else(|| "An assertion failed.".to_owned()),
                    );
                }
            }
        }
        Ok(violations)
    }

    fn evaluate_bool(&mut self, value: &Value, definitions: &Map<String, Value>) -> Result<bool, String> {
        self.nested(|this| match (value.get("Condition"), function(value)) {
            (Some(name), _) => this.define(&string("Condition", name)?, definitions),
            (None, Some((name, argument))) if !matches!(name, "Ref" | "Fn::FindInMap" | "Fn::If") => {
                this.logic(name, argument, definitions)
            }
            (None, _) => {
                let truth = text(&this.known_value(value)?).and_then(|text| text.parse().ok());
                truth.ok_or_else(|| "A condition must be true or false.".to_owned())
            }
        })
    }

    pub(super) fn logic(
        &mut self,
        name: &str,
        argument: &Value,
        definitions: &Map<String, Value>,
    ) -> Result<bool, String> {
        match name {
            "Fn::Not" => Ok(!self.evaluate_bool(&arguments::<1>(name, argument)?[0], definitions)?),
            "Fn::And" | "Fn::Or" => {
                let operands =
                    argument.as_array().ok_or_else(|| format!("{name} takes a list of conditions."))?;
                let truths: Vec<_> = operands
                    .iter()
                    .map(|it| self.evaluate_bool(it, definitions))
                    .collect::<Result<_, _>>()?;
                Ok(if name == "Fn::And" { !truths.contains(&false) } else { truths.contains(&true) })
            }
            "Fn::Equals" | "Fn::Contains" | "Fn::EachMemberEquals" | "Fn::EachMemberIn" => {
                let [left, right] = arguments(name, argument)?;
                let (left, right) = (self.known_value(left)?, self.known_value(right)?);
                let count = |value: &Value| value.as_array().map_or(1, Vec::len);
                self.spend(count(&left).saturating_mul(count(&right)))?;
                let has = |list: &Value, item: &Value| {
                    list.as_array().into_iter().flatten().any(|it| is_equal(it, item))
                };
                let mut members = left.as_array().into_iter().flatten();
                Ok(match name {
                    "Fn::Equals" => is_equal(&left, &right),
                    "Fn::Contains" => has(&left, &right),
                    "Fn::EachMemberEquals" => members.all(|member| is_equal(member, &right)),
                    _ => members.all(|member| has(&right, member)),
                })
            }
            _ => Err(format!("The function {name} is not supported in a condition.")),
        }
    }

    /// Evaluates a value, and fails if it depends on a resource.
    pub(super) fn known_value(&mut self, value: &Value) -> Result<Value, String> {
        match self.value(value)? {
            value if is_unknown(&value) => Err("Only parameters and mappings can be used here.".to_owned()),
            value => Ok(value),
        }
    }
}
