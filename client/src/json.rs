//! Converts between protobuf messages and the AWS-style JSON that users and deployment tools read and write, by
//! reflection.
//!
//! Field names are camelCase, enums use their AWS spelling, timestamps are RFC 3339, and a message marked `bare_list`
//! is a plain array. Absent fields stay absent in both directions. A new message needs no code here.

use std::sync::LazyLock;

use berth_proto::operation::Named;
use prost_reflect::{
    DescriptorPool, DynamicMessage, EnumValueDescriptor, ExtensionDescriptor, MessageDescriptor,
};
use serde_json::Value;

#[doc(hidden)]
pub mod nearest;
mod parse;
mod render;
#[cfg(test)]
mod tests;

pub use parse::ParseErrors;
pub use parse::from_value;
pub use render::{render, to_value};

/// A protobuf message whose descriptor can be found in the schema by name.
pub trait HasDescriptor: Named {
    /// Returns the descriptor of the message.
    fn schema_descriptor() -> MessageDescriptor {
        descriptor(Self::NAME)
    }
}

impl<M: Named> HasDescriptor for M {}

/// Returns the descriptor of a message. The whole schema is decoded only on demand, because it would double the memory
/// of a controller, which converts only services and task definitions.
#[doc(hidden)]
pub fn descriptor(name: &str) -> MessageDescriptor {
    fn decode(set: &[u8]) -> DescriptorPool {
        DescriptorPool::decode(set).expect("the schema was compiled with this binary")
    }
    static SERVICES: LazyLock<DescriptorPool> = LazyLock::new(|| decode(berth_proto::SERVICE_DESCRIPTOR_SET));
    static WHOLE: LazyLock<DescriptorPool> = LazyLock::new(|| decode(berth_proto::DESCRIPTOR_SET));
    let of_services = name.starts_with("berth.ecs.").then(|| SERVICES.get_message_by_name(name)).flatten();
    of_services.or_else(|| WHOLE.get_message_by_name(name)).expect("`Named::NAME` is a message of the schema")
}

fn option(pool: &DescriptorPool, name: &str) -> ExtensionDescriptor {
    pool.get_extension_by_name(name).expect("the schema declares its options")
}

/// Returns the AWS spelling of an enum value, or its protobuf name if it has no `aws_name` option.
fn aws_spelling(value: &EnumValueDescriptor) -> String {
    match value.options().get_extension(&option(value.parent_pool(), "berth.options.v1.aws_name")).as_str() {
        Some(name) if !name.is_empty() => name.to_owned(),
        _ => value.name().to_owned(),
    }
}

/// Returns whether the message is written in JSON as a plain array, which holds the items of its only field.
pub fn is_bare_list(message: &MessageDescriptor) -> bool {
    message.options().get_extension(&option(message.parent_pool(), "berth.options.v1.bare_list")).as_bool()
        == Some(true)
}

fn to_dynamic<M: HasDescriptor>(message: &M) -> DynamicMessage {
    DynamicMessage::decode(M::schema_descriptor(), message.encode_to_vec().as_slice())
        .expect("the bytes were just encoded from this message type")
}

/// The read-only fields that the API adds to a registered task definition. `RegisterTaskDefinition` does not accept
/// them.
const READ_ONLY_FIELDS: &[&str] = &[
    "taskDefinitionArn",
    "revision",
    "status",
    "requiresAttributes",
    "compatibilities",
    "registeredAt",
    "registeredBy",
    "deregisteredAt",
    "deleteRequestedAt",
];

/// Converts the output of `describe` to a document that can be registered. Also returns the names of the read-only
/// fields that it removed.
pub fn registrable(document: Value) -> (Value, Vec<&'static str>) {
    let mut members = match document {
        Value::Object(members) => members,
        other => return (other, Vec::new()),
    };
    if members.get("taskDefinition").is_some_and(Value::is_object)
        && let Some(Value::Object(inner)) = members.remove("taskDefinition")
    {
        let tags = members.remove("tags");
        members = inner;
        if let Some(tags) = tags {
            members.entry("tags").or_insert(tags);
        }
    }
    let made = |name: &&&str| members.contains_key(**name);
    let dropped: Vec<&'static str> = READ_ONLY_FIELDS.iter().filter(made).copied().collect();
    for name in &dropped {
        members.remove(*name);
    }
    (Value::Object(members), dropped)
}
