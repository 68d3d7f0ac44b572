//! Converts a URL-encoded form to the JSON of a request message: `Filter.1.Value.2=web` is the second value of the
//! first filter.
//!
//! List indexes only set the order and need not be consecutive. The query protocol puts `member` before an index, and
//! EC2 does not.

use std::collections::BTreeMap;

use form_urlencoded::parse;
use serde_json::{Map, Value};

use super::schema::{Cardinality, FieldSchema, Index, Message, Schema, Shape};
use crate::api::document::{Size, TooLarge};

/// The maximum number of dot-separated parts in a parameter name. A test checks that no supported parameter has more.
const MAX_NAME_PARTS: usize = 32;
/// The parameters that select the operation and request a dry run. They are not fields of the request message.
const CONTROL_PARAMETERS: [&str; 3] = ["Action", "Version", "DryRun"];

/// A node in the tree of dotted parameter names. It holds the value of one name, such as `Filter.1`, and the names that
/// extend it, such as `Filter.1.Name`.
#[derive(Default)]
struct Node {
    text: Option<String>,
    parts: BTreeMap<Part, Node>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Index(u32),
    Name(String),
}

/// Converts a form to the JSON document of `message`. Also returns the name of an unknown parameter, if there is one.
pub(super) fn document(message: Index, form: &[u8]) -> Result<(Value, Option<String>), TooLarge> {
    let mut size = Size::default();
    let (mut root, mut unknown) = (Node::default(), None);
    for (name, text) in parse(form).filter(|(name, _)| !CONTROL_PARAMETERS.contains(&&**name)) {
        if name.split('.').count() > MAX_NAME_PARTS {
            unknown = Some(name.into_owned());
            continue;
        }
        size.add_value()?;
        let mut place = &mut root;
        for part in name.split('.') {
            if place.parts.is_empty() {
                size.add_structure()?;
            }
            place = place.parts.entry(part.into()).or_default();
        }
        place.text = Some(text.into_owned());
    }
    let document = root.object(Schema::get().at(message), &mut unknown);
    Ok((document, unknown))
}

// === impl Part ===

impl From<&str> for Part {
    fn from(text: &str) -> Self {
        text.parse().map_or_else(|_| Self::Name(text.to_owned()), Self::Index)
    }
}

// === impl Node ===

impl Node {
    fn object(&self, message: &Message, unknown: &mut Option<String>) -> Value {
        let mut members = Map::new();
        for (part, node) in &self.parts {
            let name = match part {
                Part::Name(name) => name.clone(),
                Part::Index(place) => place.to_string(),
            };
            match message.by_json_name(&name) {
                Some(member) => drop(members.insert(name, node.member(member, unknown))),
                // Clients send an empty value to mean "not set", so an empty unknown parameter is not an error.
                None if node.is_blank() => {}
                None if message.unimplemented(&name).is_some() => drop(members.insert(name, node.texts())),
                None => *unknown = Some(name),
            }
        }
        Value::Object(members)
    }

    /// Returns all values of this node and its descendants, as nested lists.
    fn texts(&self) -> Value {
        self.text.iter().cloned().map(Value::String).chain(self.parts.values().map(Self::texts)).collect()
    }

    fn is_blank(&self) -> bool {
        self.parts.is_empty() && self.text.as_deref().is_none_or(str::is_empty)
    }

    fn member(&self, field_schema: &FieldSchema, unknown: &mut Option<String>) -> Value {
        match (field_schema.cardinality, &self.text) {
            (Cardinality::One, _) => self.value(&field_schema.shape, unknown),
            (Cardinality::Map, _) => self.map(&field_schema.shape, unknown),
            // Clients encode an empty list as an empty value.
            (_, Some(text)) if text.is_empty() => Value::Array(Vec::new()),
            // If a scalar is given where a list is expected, keep it as a string. The JSON reader then rejects it like
            // any other type mismatch.
            (_, Some(text)) => Value::String(text.clone()),
            (_, None) => {
                let mut names = ["member"].into_iter().chain(field_schema.xml_item);
                let list =
                    names.find_map(|name| self.parts.get(&Part::Name(name.to_owned()))).unwrap_or(self);
                Value::Array(
                    list.parts.values().map(|node| node.value(&field_schema.shape, unknown)).collect(),
                )
            }
        }
    }

    /// Reads a map from `entry.N.key` and `entry.N.value` parameters. `Name` and `Value` are accepted in place of `key`
    /// and `value`.
    fn map(&self, shape: &Shape, unknown: &mut Option<String>) -> Value {
        let entries = self.part(&["entry"]).unwrap_or(self).parts.values().filter_map(|entry| {
            let key = entry.part(&["key", "Name"])?.text.clone()?;
            Some((key, entry.part(&["value", "Value"])?.value(shape, unknown)))
        });
        Value::Object(entries.collect())
    }

    fn part(&self, names: &[&str]) -> Option<&Self> {
        names.iter().find_map(|name| self.parts.get(&Part::from(*name)))
    }

    fn value(&self, shape: &Shape, unknown: &mut Option<String>) -> Value {
        if let (Shape::Message(message), None) = (shape, &self.text) {
            return self.object(Schema::get().at(*message), unknown);
        }
        if let Shape::BareList(list) = shape
            && let Some(items) = Schema::get().at(*list).fields.first()
        {
            return self.member(items, unknown);
        }
        let text = self.text.clone().unwrap_or_default();
        let typed = match shape {
            Shape::Int32 | Shape::Int64 => text.parse::<i64>().ok().map(Value::from),
            Shape::Double => text.parse::<f64>().ok().map(Value::from),
            Shape::Bool => text.parse::<bool>().ok().map(Value::from),
            _ => None,
        };
        typed.unwrap_or(Value::String(text))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn of(name: &str, form: &str) -> (Value, Option<String>) {
        document(Schema::get().message(name).expect("the message is in the schema"), form.as_bytes()).unwrap()
    }

    /// Returns the most parts that a parameter of the message can have. Recursive members are followed once.
    fn parts(message: Index, above: &[Index]) -> usize {
        let above = [above, &[message]].concat();
        let of_field = |field: &FieldSchema| {
            let own = if field.cardinality == Cardinality::One { 1 } else { 4 };
            let (Shape::Message(inner) | Shape::BareList(inner)) = field.shape else { return own };
            if above.contains(&inner) { own } else { own + parts(inner, &above) }
        };
        Schema::get().at(message).fields.iter().map(of_field).max().unwrap_or(0)
    }

    #[test]
    fn the_deepest_member_of_every_request_can_be_read() {
        for name in Schema::get().names().filter(|name| name.ends_with("Request")) {
            assert!(parts(Schema::get().message(name).unwrap(), &[]) <= MAX_NAME_PARTS, "{name}");
        }
    }

    #[test]
    fn parameter_names_give_the_path_in_the_document() {
        let form = "Action=DescribeSubnets&Version=2016-11-15&Filter.10.Name=b&Filter.2.Name=a&Filter.2.Value.1=x&\
                    Filter.2.Value.2=y%26z&SubnetId.member.1=s&MaxResults=5";
        let expected = json!({
            "Filter": [{"Name": "a", "Value": ["x", "y&z"]}, {"Name": "b"}],
            "SubnetId": ["s"],
            "MaxResults": 5,
        });
        assert_eq!(of("berth.ec2.v1.DescribeSubnetsRequest", form), (expected, None));
    }

    #[test]
    fn maps_are_lists_of_entries() {
        let form = "Attributes.entry.1.key=DisplayName&Attributes.entry.1.value=";
        assert_eq!(of("berth.sns.v1.CreateTopicRequest", form).0, json!({"Attributes": {"DisplayName": ""}}));
        let form = "MessageAttributes.entry.1.Name=a&MessageAttributes.entry.1.Value.DataType=String";
        let expected = json!({"MessageAttributes": {"a": {"DataType": "String"}}});
        assert_eq!(of("berth.sns.v1.PublishRequest", form).0, expected);
    }

    #[test]
    fn an_unknown_parameter_is_reported() {
        let deep = "a.".repeat(1 << 16);
        for (form, expected) in
            [("Colour=red", "Colour"), ("Filter.1.Values.1=x", "Values"), (deep.as_str(), deep.as_str())]
        {
            assert_eq!(of("berth.ec2.v1.DescribeVpcsRequest", form).1.as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_form_with_too_many_structures_is_rejected() {
        let names: Vec<String> = (0..6_000).map(|first| format!("{first}.a.a.a.a.a.a.a.a.a")).collect();
        let message = Schema::get().message("berth.ec2.v1.DescribeVpcsRequest").unwrap();
        let error = document(message, names.join("&").as_bytes()).unwrap_err();
        assert_eq!(error.to_string(), "The request has more than 50000 structures");
    }
}
