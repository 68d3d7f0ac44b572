//! The parameters of a template: their declarations, and the checks of their values.

use regex::bytes::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::pattern::translate;
use super::text;
use crate::limits::PARAMETER_BYTES;

/// The prefix of the template parameter types whose value is read from Parameter Store.
const FROM_STORE: &str = "AWS::SSM::Parameter::Value<";
/// The size limits with which an `AllowedPattern` is compiled, tried from smallest to largest. The regex library does
/// not report a pattern's compiled size, only whether it fits a limit.
const PATTERN_SIZES: [usize; 3] = [16 << 10, 128 << 10, 1 << 20];
/// The total budget for compiling the regular expressions of one template. Each compilation attempt is charged its size
/// limit, plus [`TEXT_COST`] for each byte of the pattern.
const PATTERNS_COST: usize = 16 << 20;
const TEXT_COST: usize = 64;

/// A budget that bounds the time spent compiling the `AllowedPattern` expressions of one template.
#[derive(Debug, Default)]
pub struct PatternBudget {
    spent: usize,
    /// Whether a pattern was skipped because it is no regular expression.
    pub has_invalid: bool,
}

/// The declaration of a parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameter {
    pub type_name: String,
    pub default: Option<String>,
    pub description: Option<String>,
    /// Whether the parameter has `NoEcho`.
    pub is_hidden: bool,
    /// The parameter's `AllowedValues`. If empty, any value is allowed.
    pub allowed: Vec<String>,
    declaration: Value,
}

/// The value of a parameter in a stack.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Argument {
    /// The value as the caller gave it.
    pub value: String,
    /// The value read from Parameter Store, for a parameter of type `AWS::SSM::Parameter::Value<...>`.
    pub resolved: Option<String>,
    /// Whether the value is masked in responses (`NoEcho`, or a secret of the parent stack).
    pub is_hidden: bool,
    /// The text with dynamic references that the parent stack resolved to this value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unresolved: Option<String>,
    /// The parts into which the template can split a hidden value. They are masked too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<String>,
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

    /// Whether this parameter's value is the name of a parameter in Parameter Store.
    pub fn is_ssm_reference(&self) -> bool {
        self.type_name.starts_with(FROM_STORE)
    }

    fn is_list(&self) -> bool {
        self.type_name.contains("List")
    }

    /// Returns the result of `Ref` on this parameter.
    pub(crate) fn value_of(&self, argument: &Argument) -> Value {
        let value = argument.resolved.as_deref().unwrap_or(&argument.value);
        if self.is_list() { value.split(',').map(str::trim).collect() } else { value.into() }
    }

    /// Checks a value against the parameter's constraints. The error message is meant to follow "Parameter 'NAME' ",
    /// and never contains the value.
    pub fn check(&self, value: &str, budget: &mut PatternBudget) -> Result<(), String> {
        if value.len() > PARAMETER_BYTES {
            return Err(format!("must have at most {PARAMETER_BYTES} bytes"));
        }
        let items = if self.is_list() && !self.is_ssm_reference() {
            value.split(',').map(str::trim).collect()
        } else {
            vec![value]
        };
        let mut checked = items.iter().try_for_each(|item| self.check_item(item));
        if checked.is_ok()
            && let Some(pattern) = text(&self.declaration["AllowedPattern"])
            && let Some(regex) = budget.compile(&pattern, value)?
            && !items.iter().all(|item| regex.is_match(item.as_bytes()))
        {
            checked = Err(format!("must match pattern {pattern}"));
        }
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
}

// === impl PatternBudget ===

impl PatternBudget {
    /// Compiles an `AllowedPattern`, which has Java's syntax. Returns `None` if it is invalid or too large, or uses lookaround or
    /// backreferences, which can take exponential time.
    fn compile(&mut self, pattern: &str, value: &str) -> Result<Option<Regex>, String> {
        // Unicode mode makes no difference on ASCII text, and classes such as `.` compile to a fraction of the size
        // without it.
        let needs_unicode = !value.is_ascii()
            || !pattern.is_ascii()
            || [r"\p", r"\P", r"\u", r"\x"].iter().any(|it| pattern.contains(it));
        let translated = translate(pattern, value.is_ascii());
        for size in PATTERN_SIZES {
            self.spent += size + pattern.len() * TEXT_COST;
            if self.spent > PATTERNS_COST {
                return Err("cannot be checked: the AllowedPatterns of the template are too large".to_owned());
            }
            match RegexBuilder::new(&format!("^(?:{translated})$"))
                .unicode(needs_unicode)
                .size_limit(size)
                .build()
            {
                Err(regex::Error::CompiledTooBig(_)) => {}
                Ok(regex) => return Ok(Some(regex)),
                Err(error) => {
                    let error = error.to_string();
                    let cause = error.rsplit("error: ").next().unwrap_or_default();
                    self.has_invalid |=
                        !cause.starts_with("look-around") && !cause.starts_with("backreferences");
                    break;
                }
            }
        }
        Ok(None)
    }
}
