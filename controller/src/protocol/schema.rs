//! The protobuf schema in the form that the AWS codecs use. It is built from `berth_proto::schema` at its first use.
//!
//! A new message or operation needs no code here. Types that AWS JSON cannot express (unsigned numbers) do not occur in
//! the packages that AWS clients can reach, which a test checks. Berth-specific fields are omitted, because a client
//! that validates responses would not know them. The console needs them, so a second schema has every message with all
//! its fields, plus the messages of Berth's own packages.

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use berth_proto::schema::{self as proto, Kind, MESSAGES};

use super::json::empty;
use super::unimplemented_fields::{self, UnimplementedField};
use crate::services;

/// The messages of every package that an AWS client can reach.
#[derive(Debug)]
pub struct Schema {
    messages: Vec<Message>,
    by_name: BTreeMap<String, Index>,
}

/// The position of a message in the [`Schema`].
pub type Index = usize;

/// The description of one protobuf message type.
#[derive(Debug)]
pub(super) struct Message {
    /// The message's fields, sorted by field number.
    pub(super) fields: Vec<FieldSchema>,
    /// Whether the message has the `empty_fields` field (number [`empty::FIELD`]), which is not listed in `members`.
    pub(super) records_empty: bool,
    by_json_name: HashMap<Box<str>, usize>,
    by_number: Vec<Option<usize>>,
    unimplemented: Vec<UnimplementedField>,
}

/// One field of a message.
#[derive(Debug)]
pub(super) struct FieldSchema {
    pub(super) number: u32,
    pub(super) json_name: Box<str>,
    /// The protobuf field name without underscores. For EC2, this name resembles the SDKs' field name more closely than
    /// the wire name does.
    plain_name: Box<str>,
    /// The name of a list's elements in XML, if it is not the protocol's usual one.
    pub(super) xml_item: Option<&'static str>,
    pub(super) cardinality: Cardinality,
    pub(super) shape: Shape,
}

/// The cardinality of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cardinality {
    /// A single, optional value.
    One,
    /// A list that is omitted from JSON when it is empty.
    List,
    /// A list that is written even when it is empty. AWS does the same, and tools iterate over the list without
    /// checking that it exists.
    ShownList,
    /// A JSON object with arbitrary keys, whose values have the field's type.
    Map,
}

/// The type of a field's values.
#[derive(Debug)]
pub(super) enum Shape {
    Text,
    Bool,
    Int32,
    Int64,
    Double,
    /// An unsigned integer, written as a JSON number. It occurs only in Berth's own packages.
    Unsigned,
    /// Binary data, written as base64.
    Bytes,
    Enum(EnumNames),
    Time,
    Document,
    /// A wrapper message whose only field is a list. In JSON it appears as the list itself.
    BareList(Index),
    Message(Index),
}

/// The values of an enum and how AWS spells them.
#[derive(Debug)]
pub(super) struct EnumNames {
    named: Vec<(i32, Box<str>)>,
    /// Whether names match case-insensitively. ECS does that only for the protocol of a port.
    in_any_case: bool,
}

/// The first field number of Berth-specific fields, which AWS does not have.
pub(super) const FIRST_BERTH_FIELD: u32 = 1_000;
const EMPTY_FIELDS: &str = "empty_fields";

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| Schema::build(Extent::Aws, 0));
/// The schema that includes Berth-specific fields and packages. It is built only once the console needs it.
static FULL_SCHEMA: LazyLock<Schema> = LazyLock::new(|| Schema::build(Extent::Full, SCHEMA.messages.len()));

// === impl Schema ===

impl Schema {
    /// Returns the schema that AWS clients see, without Berth-specific fields.
    pub fn get() -> &'static Self {
        &SCHEMA
    }

    /// Looks up a message by its full name, such as `berth.ecs.v1.Task`.
    pub fn message(&self, full_name: &str) -> Option<Index> {
        self.by_name.get(full_name).copied()
    }

    /// Looks up a message by its full name in the schema that includes Berth-specific fields, for clients such as the
    /// console.
    pub fn full_message(full_name: &str) -> Option<Index> {
        FULL_SCHEMA.message(full_name)
    }

    /// Returns the full names of all messages.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }

    pub(super) fn at(&self, index: Index) -> &Message {
        let whole = || &FULL_SCHEMA.messages[index - self.messages.len()];
        self.messages.get(index).unwrap_or_else(whole)
    }

    /// Builds the schema, with or without Berth-specific fields as `extent` selects. Its messages are numbered starting
    /// at `first`.
    fn build(extent: Extent, first: Index) -> Self {
        let is_known = |package: &str| {
            is_served(package) || (extent == Extent::Full && services::of_package(package).is_some())
        };
        let descriptors: Vec<_> =
            MESSAGES.iter().filter(|message| is_known(message.package) && !message.is_map_entry).collect();
        let names = (first..).zip(&descriptors);
        let by_name = names.map(|(index, message)| (message.full_name.to_owned(), index)).collect();
        let builder =
            Builder { by_name: &by_name, extent, unimplemented: unimplemented_fields::by_message() };
        let messages = descriptors.iter().map(|message| builder.message(message)).collect();
        Self { messages, by_name }
    }
}

fn is_served(package: &str) -> bool {
    services::of_package(package).is_some_and(|service| service.aws.is_some())
}

/// Returns whether a field holds digests (`fixed64`). Only servers exchange digests, so they have no JSON form.
fn is_digest(field: &proto::Field) -> bool {
    matches!(field.value_kind(), Kind::Fixed64)
}

// === impl Message ===

impl Message {
    pub(super) fn by_json_name(&self, name: &str) -> Option<&FieldSchema> {
        self.by_json_name.get(name).map(|index| &self.fields[*index])
    }

    /// Finds a field by its wire name or its protobuf name, ignoring case.
    pub(super) fn by_any_name(&self, name: &str) -> Option<&FieldSchema> {
        let on_wire = || self.by_json_name.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        let in_schema = || self.fields.iter().find(|member| member.plain_name.eq_ignore_ascii_case(name));
        self.by_json_name(name)
            .or_else(|| on_wire().map(|(_, index)| &self.fields[*index]))
            .or_else(in_schema)
    }

    /// Finds an AWS field that Berth does not implement, like [`Self::unimplemented`], but ignoring case.
    pub(super) fn unimplemented_any_case(&self, name: &str) -> Option<&UnimplementedField> {
        self.unimplemented.iter().find(|absent| absent.name.eq_ignore_ascii_case(name))
    }

    /// Finds an AWS field that Berth does not implement, by its name.
    pub(super) fn unimplemented(&self, name: &str) -> Option<&UnimplementedField> {
        self.unimplemented.iter().find(|absent| absent.name == name)
    }

    /// Finds a field by its protobuf number, and returns it with its index in `members`.
    pub(super) fn by_number(&self, number: u32) -> Option<(usize, &FieldSchema)> {
        let index = self.by_number.get(usize::try_from(number).ok()?).copied().flatten()?;
        Some((index, &self.fields[index]))
    }
}

// === impl EnumNames ===

impl EnumNames {
    pub(super) fn name(&self, number: i32) -> Option<&str> {
        self.named.iter().find(|(known, _)| *known == number).map(|(_, name)| &**name)
    }

    pub(super) fn number(&self, name: &str) -> Option<i32> {
        let is_it = |known: &str| known == name || (self.in_any_case && known.eq_ignore_ascii_case(name));
        self.named.iter().find(|(_, known)| is_it(known)).map(|(number, _)| *number)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.named.iter().map(|(_, name)| &**name)
    }
}

struct Builder<'a> {
    by_name: &'a BTreeMap<String, Index>,
    extent: Extent,
    unimplemented: BTreeMap<String, Vec<UnimplementedField>>,
}

/// Which fields and packages a schema includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extent {
    /// Only the fields and packages that AWS has.
    Aws,
    /// All fields and packages, including Berth-specific ones.
    Full,
}

// === impl Builder ===

impl Builder<'_> {
    fn message(&self, message: &proto::Message) -> Message {
        // The top-level lists of a response are always written, even when empty.
        let is_answer = message.name.ends_with("Response");
        let is_known =
            |field: &&proto::Field| self.extent == Extent::Full || field.number < FIRST_BERTH_FIELD;
        let known = message.fields.iter().filter(is_known).filter(|field| field.name != EMPTY_FIELDS);
        let known = known.filter(|field| self.extent == Extent::Aws || !is_digest(field));
        let mut fields: Vec<_> = known.map(|field| self.field(field, is_answer)).collect();
        fields.sort_by_key(|member| member.number);
        let places = || fields.iter().enumerate();
        let request_names = places().filter_map(|(index, member)| {
            Some((Box::<str>::from(message.field(member.number)?.options.get("request_name")?), index))
        });
        let json_names = places().map(|(index, member)| (member.json_name.clone(), index));
        let by_json_name = json_names.chain(request_names).collect();
        let last = fields.last().map_or(0, |member| member.number);
        let by_number = (0..=last).map(|number| fields.iter().position(|member| member.number == number));
        let unimplemented = self.unimplemented.get(message.full_name).cloned().unwrap_or_default();
        let records_empty = message.field(empty::FIELD).is_some_and(|field| field.name == EMPTY_FIELDS);
        Message { by_number: by_number.collect(), records_empty, by_json_name, fields, unimplemented }
    }

    fn field(&self, field: &proto::Field, is_answer: bool) -> FieldSchema {
        let shown = is_answer || field.options.get("shown_empty").is_some();
        let cardinality = match field.cardinality {
            proto::Cardinality::One => Cardinality::One,
            proto::Cardinality::List if shown => Cardinality::ShownList,
            proto::Cardinality::List => Cardinality::List,
            proto::Cardinality::Map => Cardinality::Map,
        };
        let shape = self.shape(field.value_kind());
        FieldSchema {
            number: field.number,
            json_name: field.json_name.into(),
            xml_item: field.options.get("xml_item"),
            plain_name: field.name.replace('_', "").into(),
            cardinality,
            shape: shape.expect("the served packages use only types that AWS JSON supports"),
        }
    }

    fn shape(&self, kind: Kind) -> Option<Shape> {
        Some(match kind {
            Kind::String => Shape::Text,
            Kind::Bool => Shape::Bool,
            Kind::Int32 => Shape::Int32,
            Kind::Int64 => Shape::Int64,
            Kind::Double => Shape::Double,
            Kind::Uint32 | Kind::Uint64 if self.extent == Extent::Full => Shape::Unsigned,
            Kind::Bytes => Shape::Bytes,
            Kind::Enum(kind) => Shape::Enum(self.enum_names(kind)),
            Kind::Message(message) => match message.full_name {
                "google.protobuf.Timestamp" => Shape::Time,
                "google.protobuf.Value" => Shape::Document,
                name => {
                    let index = *self.by_name.get(name)?;
                    if message.is_bare_list { Shape::BareList(index) } else { Shape::Message(index) }
                }
            },
            _ => return None,
        })
    }

    /// Collects the AWS names of an enum's values, except the unspecified (zero) value, which AWS does not have.
    fn enum_names(&self, kind: &proto::Enum) -> EnumNames {
        let values = kind.values.iter().filter(|value| value.number != 0);
        let named = values.map(|value| {
            let spelling = value.options.get("aws_name").unwrap_or_default();
            // Enums of Berth's own packages have no AWS name, so they use the protobuf name.
            let is_own = spelling.is_empty() && self.extent == Extent::Full;
            (value.number, if is_own { value.name } else { spelling }.into())
        });
        EnumNames { named: named.collect(), in_any_case: kind.name == "TransportProtocol" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_of_every_enum_has_a_spelling() {
        for message in &Schema::get().messages {
            for member in &message.fields {
                if let Shape::Enum(spellings) = &member.shape {
                    assert!(spellings.names().all(|name| !name.is_empty()), "{}", member.json_name);
                }
            }
        }
    }

    #[test]
    fn the_full_schema_for_the_console_builds() {
        assert!(Schema::full_message("berth.agent.v1.TaskSamples").is_some());
    }

    #[test]
    fn no_message_has_more_fields_than_the_writers_bit_set() {
        for message in &Schema::get().messages {
            assert!(message.fields.len() <= 64);
        }
    }
}
