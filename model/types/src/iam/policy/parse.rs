//! Parses the text of a policy into statements, or returns the first error.

use super::json::{self, Field, Node, OffsetError};
use super::pattern::{Pattern, Syntax};
use super::statement::{Effect, Element, Statement};
use super::{condition, principal};

const DOCUMENT_FIELDS: [&str; 3] = ["Version", "Id", "Statement"];
const STATEMENT_FIELDS: [&str; 9] = [
    "Sid",
    "Effect",
    "Action",
    "NotAction",
    "Resource",
    "NotResource",
    "Principal",
    "NotPrincipal",
    "Condition",
];

/// A JSON object in a policy, whose field names have been validated.
struct Object<'a> {
    node: &'a Node,
    fields: &'a [Field],
}

pub(super) fn statements(text: &str) -> Result<Vec<Statement>, OffsetError> {
    let root = json::parse(text)?;
    let document = Object::new(&root, "A policy", &DOCUMENT_FIELDS)?;
    document.get("Id").map(|id| id.node.string("Id")).transpose()?;
    let variables = match document.get("Version") {
        None => false,
        Some(Field { node, .. }) => match node.string("Version")? {
            "2012-10-17" => true,
            "2008-10-17" => false,
            _ => return Err(node.error("Version must be \"2012-10-17\" or \"2008-10-17\".")),
        },
    };
    each(document.require("Statement")?, "Statement", |node| statement(node, variables))
}

fn statement(node: &Node, variables: bool) -> Result<Statement, OffsetError> {
    let object = Object::new(node, "A statement", &STATEMENT_FIELDS)?;
    let effect = object.require("Effect")?;
    let effect = match effect.string("Effect")? {
        "Allow" => Effect::Allow,
        "Deny" => Effect::Deny,
        _ => return Err(effect.error("Effect must be \"Allow\" or \"Deny\".")),
    };
    let actions = object.element("Action", |node| each(node, "Action", action))?;
    let resources = |node: &Node| each(node, "Resource", |node| resource(node, variables));
    let conditions = object.get("Condition").map(|field| condition::parse(&field.node, variables));
    Ok(Statement {
        span: node.span.clone(),
        sid: object.get("Sid").map(|sid| sid.node.string("Sid").map(str::to_owned)).transpose()?,
        effect,
        actions: actions.ok_or_else(|| object.missing("Action"))?,
        resources: object.element("Resource", resources)?,
        principals: object.element("Principal", principal::parse)?,
        conditions: conditions.transpose()?.unwrap_or_default(),
    })
}

fn action(node: &Node) -> Result<Pattern, OffsetError> {
    let text = node.string("An action")?;
    let is_allowed = |char: char| char.is_ascii_alphanumeric() || "*?-_.".contains(char);
    let is_name = |name: &str| !name.is_empty() && name.chars().all(is_allowed);
    if text != "*" && !text.split_once(':').is_some_and(|(service, name)| is_name(service) && is_name(name)) {
        return Err(node.error(format!("Action {text:?} must be \"*\" or have the form service:Action.")));
    }
    let syntax = Syntax { wildcards: true, variables: false };
    Pattern::parse(&text.to_ascii_lowercase(), syntax).map_err(|message| node.error(message))
}

fn resource(node: &Node, variables: bool) -> Result<Pattern, OffsetError> {
    let text = node.string("A resource")?;
    if !(text == "*" || text.starts_with("arn:") || variables && text.starts_with("${")) {
        return Err(node.error(format!("Resource {text:?} must be in ARN format or \"*\".")));
    }
    Pattern::parse(text, Syntax { wildcards: true, variables }).map_err(|message| node.error(message))
}

/// Parses one value, or a list of at least one.
fn each<T>(
    node: &Node,
    name: &str,
    parse: impl Fn(&Node) -> Result<T, OffsetError>,
) -> Result<Vec<T>, OffsetError> {
    if node.items().is_empty() {
        return Err(node.error(format!("{name} must not be empty.")));
    }
    node.items().iter().map(parse).collect()
}

// === impl Object ===

impl<'a> Object<'a> {
    fn new(node: &'a Node, what: &str, known: &[&str]) -> Result<Self, OffsetError> {
        let fields = node.fields(what)?;
        match fields.iter().find(|field| !known.contains(&field.name.as_str())) {
            None => Ok(Self { node, fields }),
            Some(Field { name, at, .. }) => {
                Err(OffsetError::new(*at, format!("Unknown field {name:?}. Expected {}.", known.join(", "))))
            }
        }
    }

    fn get(&self, name: &str) -> Option<&'a Field> {
        self.fields.iter().find(|field| field.name == name)
    }

    fn require(&self, name: &str) -> Result<&'a Node, OffsetError> {
        self.get(name).map(|field| &field.node).ok_or_else(|| self.missing(name))
    }

    fn missing(&self, name: &str) -> OffsetError {
        self.node.error(format!("Missing required field {name}."))
    }

    /// Parses the element with this name, or its negated form, such as `NotAction`.
    fn element<T>(
        &self,
        name: &str,
        parse: impl Fn(&Node) -> Result<Vec<T>, OffsetError>,
    ) -> Result<Option<Element<T>>, OffsetError> {
        let (field, is_negated) = match (self.get(name), self.get(&format!("Not{name}"))) {
            (None, None) => return Ok(None),
            (Some(field), None) => (field, false),
            (None, Some(field)) => (field, true),
            (Some(one), Some(other)) => {
                let message = format!("A statement must not have both {name} and Not{name}.");
                return Err(OffsetError::new(one.at.max(other.at), message));
            }
        };
        Ok(Some(Element { at: field.at, is_negated, items: parse(&field.node)? }))
    }
}
