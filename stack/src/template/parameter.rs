//! The parameters of a template: their declarations, and the checks of their values.

use regex::RegexBuilder;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::text;
use crate::limits::PARAMETER_BYTES;

/// The type of a parameter whose value is read from Parameter Store.
const FROM_STORE: &str = "AWS::SSM::Parameter::Value<";
/// The compiled size of an `AllowedPattern`.
const PATTERN_BYTES: usize = 1 << 20;

/// The declaration of a parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameter {
    /// Its type.
    pub type_name: String,
    /// Its default value.
    pub default: Option<String>,
    /// Its description.
    pub description: Option<String>,
    /// Whether it has `NoEcho`.
    pub is_hidden: bool,
    /// Its `AllowedValues`.
    pub allowed: Vec<String>,
    declaration: Value,
}

/// The value of a parameter in a stack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Argument {
    /// As it was given.
    pub value: String,
    /// What Parameter Store has under that name, for a parameter of such a type.
    pub resolved: Option<String>,
    /// Whether it is never shown.
    pub is_hidden: bool,
}

// === impl Parameter ===

impl Parameter {
    pub(super) fn parse(declaration: &Value) -> Result<Self, String> {
        let type_name = declaration["Type"].as_str().ok_or("Every parameter must have a Type.")?;
        let item = type_name.strip_prefix("List<").and_then(|it| it.strip_suffix('>')).unwrap_or(type_name);
        if !matches!(item, "String" | "Number" | "CommaDelimitedList") && !item.starts_with("AWS::") {
            return Err(format!("Unrecognized parameter type: {type_name}"));
        }
        let default = &declaration["Default"];
        if default.is_array() || default.is_object() {
            return Err("Every Default member must be a string.".to_owned());
        }
        Ok(Self {
            type_name: type_name.to_owned(),
            default: text(default),
            description: text(&declaration["Description"]),
            is_hidden: text(&declaration["NoEcho"]).is_some_and(|it| it.eq_ignore_ascii_case("true")),
            allowed: declaration["AllowedValues"].as_array().into_iter().flatten().filter_map(text).collect(),
            declaration: declaration.clone(),
        })
    }

    /// Whether its value is the name of a parameter in Parameter Store.
    pub fn is_stored(&self) -> bool {
        self.type_name.starts_with(FROM_STORE)
    }

    fn is_list(&self) -> bool {
        self.type_name.contains("List")
    }

    /// The result of `Ref`.
    pub(crate) fn value_of(&self, argument: &Argument) -> Value {
        let value = argument.resolved.as_deref().unwrap_or(&argument.value);
        if self.is_list() { value.split(',').map(str::trim).collect() } else { value.into() }
    }

    /// Checks a value against the constraints. The message completes "Parameter 'NAME' ", and never has the value.
    pub fn check(&self, value: &str) -> Result<(), String> {
        if value.len() > PARAMETER_BYTES {
            return Err(format!("must have at most {PARAMETER_BYTES} bytes"));
        }
        let items = if self.is_list() && !self.is_stored() {
            value.split(',').map(str::trim).collect()
        } else {
            vec![value]
        };
        let checked =
            items.iter().try_for_each(|item| self.check_item(item)).and_then(|()| self.check_pattern(&items));
        checked.map_err(|problem| match text(&self.declaration["ConstraintDescription"]) {
            Some(description) => format!("failed to satisfy constraint: {description}"),
            None => problem,
        })
    }

    fn check_item(&self, item: &str) -> Result<(), String> {
        if !self.allowed.is_empty() && !self.allowed.iter().any(|allowed| allowed == item) {
            return Err(format!("must be one of AllowedValues: {}", self.allowed.join(", ")));
        }
        let (measure, bounds) = if matches!(self.type_name.as_str(), "Number" | "List<Number>") {
            let number = item.trim().parse::<f64>().ok().filter(|number| number.is_finite());
            (number.ok_or("must be a number")?, ("MinValue", "MaxValue"))
        } else {
            (f64::from(u32::try_from(item.chars().count()).unwrap_or(u32::MAX)), ("MinLength", "MaxLength"))
        };
        let bound = |name: &str| text(&self.declaration[name])?.parse::<f64>().ok();
        match (bound(bounds.0), bound(bounds.1)) {
            (Some(least), _) if measure < least => Err(format!("is below its {} of {least}", bounds.0)),
            (_, Some(most)) if measure > most => Err(format!("is above its {} of {most}", bounds.1)),
            _ => Ok(()),
        }
    }

    /// Patterns are Java's. One with lookaround or backreferences, which can take exponential time, is not checked.
    fn check_pattern(&self, items: &[&str]) -> Result<(), String> {
        let Some(pattern) = text(&self.declaration["AllowedPattern"]) else { return Ok(()) };
        match RegexBuilder::new(&format!("^(?:{pattern})$")).size_limit(PATTERN_BYTES).build() {
            Ok(regex) if !items.iter().all(|item| regex.is_match(item)) => {
                Err(format!("must match pattern {pattern}"))
            }
            _ => Ok(()),
        }
    }
}
