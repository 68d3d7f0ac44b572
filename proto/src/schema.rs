//! The schema as constant tables. Decoding `DESCRIPTOR_SET` instead would take over half of an idle controller's memory.

use std::fmt;

// `MESSAGES`, and `METHODS` sorted by path.
generated!("schema");

/// An RPC.
#[derive(Debug)]
pub struct Method {
    /// The gRPC path, `/berth.ecs.v1.Tasks/RunTask`.
    pub path: &'static str,
    /// The full name of the package, `berth.ecs.v1`.
    pub package: &'static str,
    pub name: &'static str,
    pub input: &'static Message,
    pub output: &'static Message,
    pub is_client_streaming: bool,
    pub is_server_streaming: bool,
    pub options: Options,
}

/// A message type.
pub struct Message {
    pub full_name: &'static str,
    pub package: &'static str,
    pub name: &'static str,
    /// The fields, sorted by number. Those of a map entry are its key and its value.
    pub fields: &'static [Field],
    pub is_map_entry: bool,
    /// Whether the message only wraps a list, and so adds no nesting level in AWS's model.
    pub is_bare_list: bool,
}

/// A field of a message.
#[derive(Debug)]
pub struct Field {
    pub number: u32,
    pub name: &'static str,
    /// The name in AWS's model.
    pub json_name: &'static str,
    pub cardinality: Cardinality,
    pub kind: Kind,
    /// The position of the field's `oneof` in the message. An `optional` field has one to itself.
    pub oneof: Option<u8>,
    pub options: Options,
}

/// How many values a field has. The values of a map are its entry messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cardinality {
    One,
    List,
    Map,
}

/// The protobuf types that the schema uses.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Bool,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Fixed64,
    Double,
    String,
    Bytes,
    Enum(&'static Enum),
    Message(&'static Message),
}

/// An enum type.
#[derive(Debug)]
pub struct Enum {
    pub name: &'static str,
    pub values: &'static [EnumValue],
}

/// A value of an enum.
#[derive(Debug)]
pub struct EnumValue {
    pub number: i32,
    pub name: &'static str,
    pub options: Options,
}

/// The options of `berth.options.v1` that are set on an item, by their short names.
#[derive(Debug)]
pub struct Options(&'static [(&'static str, &'static str)]);

// === impl Method ===

impl Method {
    /// Returns the short name of the package, such as `ecs`.
    pub fn short_package(&self) -> &'static str {
        self.package.split('.').nth(1).unwrap_or_default()
    }
}

// === impl Message ===

impl Message {
    /// Returns the field with this number.
    pub fn field(&self, number: u32) -> Option<&'static Field> {
        self.fields.binary_search_by_key(&number, |field| field.number).ok().map(|index| &self.fields[index])
    }
}

/// Messages can contain themselves, so this prints only the name.
impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.full_name)
    }
}

// === impl Field ===

impl Field {
    /// Returns the type of the field's values, also for a map.
    pub fn value_kind(&self) -> Kind {
        if let Kind::Message(Message { is_map_entry: true, fields: [_, value], .. }) = self.kind {
            value.kind
        } else {
            self.kind
        }
    }

    /// Returns whether the schema marks the field as secret.
    pub fn is_secret(&self) -> bool {
        self.options.get("secret").is_some()
    }
}

// === impl Options ===

impl Options {
    /// Returns the value of an option, unless it is empty or false.
    pub fn get(&self, name: &str) -> Option<&'static str> {
        self.0.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
    }
}
