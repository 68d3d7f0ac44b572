//! A template as it is written: its sections, before parameters, conditions and functions are evaluated.

mod document;
mod parameter;
mod pattern;
mod serverless;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

pub use self::parameter::{Argument, Parameter, PatternBudget};
use crate::limits::{ENTRIES, NAME_BYTES, RESOURCES, TEMPLATE_BYTES};

const SECTIONS: [&str; 10] = [
    "AWSTemplateFormatVersion",
    "Conditions",
    "Description",
    "Mappings",
    "Metadata",
    "Outputs",
    "Parameters",
    "Resources",
    "Rules",
    "Transform",
];
/// The functions of this transform also work if a template does not declare it.
const EXTENSIONS: &str = "AWS::LanguageExtensions";
/// The properties by which IAM resources get custom names.
const IAM_NAMES: [&str; 5] =
    ["RoleName", "UserName", "GroupName", "ManagedPolicyName", "InstanceProfileName"];

/// A parsed template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    /// The parameter declarations, by name.
    pub parameters: BTreeMap<String, Parameter>,
    sections: Map<String, Value>,
}

/// Reads JSON or YAML that may be only a part of a template. Short forms such as `!Ref` are spelled out.
pub fn parse_document(text: &str) -> Result<Value, String> {
    document::parse(text)
}

/// Whether a value is or contains a function that has not been evaluated.
pub fn is_unknown(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(is_unknown),
        Value::Object(members) => function(value).is_some() || members.values().any(is_unknown),
        _ => false,
    }
}

/// Returns the name and the argument of an intrinsic function, or `None` if the value is not a function.
pub(crate) fn function(value: &Value) -> Option<(&str, &Value)> {
    let (name, argument) = value.as_object().filter(|object| object.len() == 1)?.iter().next()?;
    (name == "Ref" || name.starts_with("Fn::")).then_some((name, argument))
}

/// Converts a scalar to text. Returns `None` for other values.
pub(crate) fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let is_valid =
        (1..=NAME_BYTES).contains(&name.len()) && name.bytes().all(|it| it.is_ascii_alphanumeric());
    if is_valid { Ok(()) } else { Err(format!("A name must be 1 to {NAME_BYTES} letters and digits.")) }
}

// === impl Template ===

impl Template {
    /// Parses a JSON or YAML template. The error is a message for the user.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::read(text).map_err(|problem| format!("Template format error: {problem}"))
    }

    fn read(source: &str) -> Result<Self, String> {
        if source.len() > TEMPLATE_BYTES {
            return Err(format!(
                "The template has {} bytes, and the limit is {TEMPLATE_BYTES}.",
                source.len()
            ));
        }
        let Value::Object(mut sections) = document::parse(source)? else {
            return Err("A template must be a JSON or YAML object.".to_owned());
        };
        sections.retain(|_, section| !section.is_null());
        let mut template = Self { parameters: BTreeMap::new(), sections };
        if template.transforms().iter().any(|name| name == serverless::TRANSFORM) {
            serverless::transform(&mut template.sections)?;
        }
        // An unsupported transform explains its own section, such as `Hooks`, so it is reported first.
        template.check_transforms()?;
        if let Some(name) = template.sections.keys().find(|name| !SECTIONS.contains(&name.as_str())) {
            return Err(format!("Invalid template property or properties [{name}]"));
        }
        template.check_sections()?;
        let parsed = template.section("Parameters").map(|(name, declaration)| {
            let parameter = check_name(name).and_then(|()| Parameter::parse(declaration));
            Ok((name.clone(), parameter.map_err(|problem| format!("Parameter {name}: {problem}"))?))
        });
        template.parameters = parsed.collect::<Result<_, String>>()?;
        Ok(template)
    }

    fn check_transforms(&self) -> Result<(), String> {
        if let Some(other) = self
            .transforms()
            .iter()
            .find(|name| ![EXTENSIONS, serverless::TRANSFORM].contains(&name.as_str()))
        {
            return Err(format!(
                "The transform {other} is not supported. Only {EXTENSIONS} and {} are.",
                serverless::TRANSFORM
            ));
        }
        Ok(())
    }

    fn check_sections(&self) -> Result<(), String> {
        let limits =
            [("Parameters", ENTRIES), ("Mappings", ENTRIES), ("Outputs", ENTRIES), ("Resources", RESOURCES)];
        for (name, limit) in limits.into_iter().chain([("Conditions", usize::MAX), ("Rules", usize::MAX)]) {
            if self.sections.get(name).is_some_and(|section| !section.is_object()) {
                return Err(format!("{name} must be an object."));
            }
            let count = self.section(name).count();
            if count > limit {
                return Err(format!("The template has {count} {name}, and the limit is {limit}."));
            }
        }
        if self.section("Resources").next().is_none() {
            return Err("At least one Resources member must be defined.".to_owned());
        }
        Ok(())
    }

    /// Returns the delimiters with which the template can take a value apart.
    pub fn delimiters(&self) -> BTreeSet<&str> {
        let (mut found, mut values) = (BTreeSet::from([","]), Vec::from_iter(self.sections.values()));
        while let Some(value) = values.pop() {
            found.extend(value["Fn::Split"][0].as_str().filter(|delimiter| !delimiter.is_empty()));
            values.extend(
                value
                    .as_array()
                    .into_iter()
                    .flatten()
                    .chain(value.as_object().into_iter().flat_map(Map::values)),
            );
        }
        found
    }

    /// Returns why CloudFormation would reject the mappings, which Berth accepts.
    pub fn objection_of_aws(&self) -> Option<&'static str> {
        let has_values =
            |entry: &Value| entry.as_object().is_some_and(|it| !it.values().any(Value::is_object));
        let is_valid = |mapping: &Value| mapping.as_object().is_some_and(|it| it.values().all(has_values));
        let has_others = !self.section("Mappings").all(|(_, mapping)| is_valid(mapping));
        has_others
            .then_some("On AWS, a mapping must have two levels of keys, and strings or lists as values.")
    }

    /// Returns the entries of a template section, with their names.
    pub(crate) fn section(&self, name: &str) -> impl Iterator<Item = (&String, &Value)> + use<'_> {
        self.sections.get(name).and_then(Value::as_object).into_iter().flatten()
    }

    pub(crate) fn mapping(&self, name: &str) -> Option<&Value> {
        self.sections.get("Mappings")?.get(name)
    }

    /// Returns the template's `Description`.
    pub fn description(&self) -> Option<String> {
        self.sections.get("Description").and_then(text)
    }

    /// Returns the template's `Metadata`, as JSON.
    pub fn metadata(&self) -> Option<String> {
        self.sections.get("Metadata").map(Value::to_string)
    }

    /// Returns the names of the template's transforms.
    pub fn transforms(&self) -> Vec<String> {
        let name = |one: &Value| text(one.get("Name").unwrap_or(one)).unwrap_or_default();
        match self.sections.get("Transform") {
            Some(Value::Array(all)) => all.iter().map(name).collect(),
            one => one.map(name).into_iter().collect(),
        }
    }

    /// Returns the types of all resources in the template, regardless of their conditions.
    pub fn resource_types(&self) -> BTreeSet<&str> {
        self.section("Resources").filter_map(|(_, resource)| resource["Type"].as_str()).collect()
    }

    /// Returns the logical ids and types of the resources that have no condition.
    pub fn unconditional(&self) -> impl Iterator<Item = (&str, &str)> {
        let resources = self.section("Resources").filter(|(_, resource)| resource["Condition"].is_null());
        resources.filter_map(|(id, resource)| Some((id.as_str(), resource["Type"].as_str()?)))
    }

    /// Returns the IAM capability that the caller must acknowledge to deploy this template, if any.
    pub fn capability(&self) -> Option<&'static str> {
        let resources = self
            .section("Resources")
            .map(|(_, it)| (it["Type"].as_str().unwrap_or_default(), &it["Properties"]));
        capability(resources.map(|(type_name, properties)| (type_name, properties.as_object())))
    }
}

/// Returns the IAM capability that resources with these types and properties require, if any.
pub(crate) fn capability<'a>(
    resources: impl Iterator<Item = (&'a str, Option<&'a Map<String, Value>>)>,
) -> Option<&'static str> {
    let of_iam = resources
        .filter_map(|(type_name, properties)| Some((type_name.strip_prefix("AWS::IAM::")?, properties)));
    let is_named = |(kind, properties): (&str, Option<&Map<String, Value>>)| {
        let name = format!("{kind}Name");
        IAM_NAMES.contains(&name.as_str()) && properties.is_some_and(|it| it.contains_key(&name))
    };
    of_iam
        .map(is_named)
        .max()
        .map(|is_named| if is_named { "CAPABILITY_NAMED_IAM" } else { "CAPABILITY_IAM" })
}
