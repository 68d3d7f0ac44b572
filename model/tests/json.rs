//! Converts AWS JSON to protobuf messages for tests, by walking the message descriptors.
#![allow(clippy::wildcard_enum_match_arm, reason = "descriptors have kinds that the ECS API does not use")]

use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, EnumDescriptor, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value,
};
use serde_json::Value as Json;

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(berth_proto::DESCRIPTOR_SET).expect("the built-in descriptor set is valid")
});

/// Returns the descriptor of the message type `name` in the ECS package.
pub(super) fn descriptor(name: &str) -> MessageDescriptor {
    POOL.get_message_by_name(&format!("berth.ecs.v1.{name}")).expect("the schema defines this message type")
}

/// Converts AWS JSON to a message of type `M`. Panics if the JSON does not match the schema.
pub(crate) fn message<M: Message + Default>(json: &Json) -> M {
    try_message(json).expect("the JSON matches the message schema")
}

/// Converts AWS JSON to a message of type `M`, or returns a description of the mismatch with the schema.
pub(super) fn try_message<M: Message + Default>(json: &Json) -> Result<M, String> {
    let name = std::any::type_name::<M>().replace("berth_proto", "berth").replace("::", ".");
    Ok(typed(&dynamic(
        &POOL.get_message_by_name(&name).expect("the schema defines this message type"),
        json,
    )?))
}

/// Converts a dynamic message to the generated type `M`.
pub(super) fn typed<M: Message + Default>(message: &DynamicMessage) -> M {
    M::decode(message.encode_to_vec().as_slice()).expect("both messages have the same schema")
}

/// Converts a JSON object to a dynamic message of type `kind`.
pub(super) fn dynamic(kind: &MessageDescriptor, json: &Json) -> Result<DynamicMessage, String> {
    let object = json.as_object().ok_or_else(|| format!("{}: not an object", kind.name()))?;
    let mut message = DynamicMessage::new(kind.clone());
    for (key, value) in object.iter().filter(|(_, value)| !value.is_null()) {
        let field = kind
            .get_field_by_json_name(key)
            .ok_or_else(|| format!("{}: unknown member {key}", kind.name()))?;
        message.set_field(&field, field_value(&field, value)?);
    }
    Ok(message)
}

fn field_value(field: &FieldDescriptor, json: &Json) -> Result<Value, String> {
    if field.is_map() {
        let entries = json.as_object().ok_or_else(|| format!("{}: not an object", field.json_name()))?;
        let text = |value: &Json| value.as_str().map(|text| Value::String(text.to_owned()));
        let pairs =
            entries.iter().filter_map(|(key, value)| Some((MapKey::String(key.clone()), text(value)?)));
        return Ok(Value::Map(pairs.collect()));
    }
    let bare_list =
        |kind: &MessageDescriptor| kind.fields().next().filter(|only| only.is_list() && json.is_array());
    match (field.is_list(), field.kind()) {
        (true, _) => list(field, json),
        (false, Kind::Message(kind)) => match bare_list(&kind) {
            Some(items) => {
                let mut wrapper = DynamicMessage::new(kind);
                wrapper.set_field(&items, list(&items, json)?);
                Ok(Value::Message(wrapper))
            }
            None => Ok(Value::Message(dynamic(&kind, json)?)),
        },
        (false, _) => scalar(field, json),
    }
}

fn list(field: &FieldDescriptor, json: &Json) -> Result<Value, String> {
    let items = json.as_array().ok_or_else(|| format!("{}: not a list", field.json_name()))?;
    let item = |item: &Json| match field.kind() {
        Kind::Message(kind) => dynamic(&kind, item).map(Value::Message),
        _ => scalar(field, item),
    };
    items.iter().map(item).collect::<Result<_, _>>().map(Value::List)
}

fn scalar(field: &FieldDescriptor, json: &Json) -> Result<Value, String> {
    let value = match field.kind() {
        Kind::String => json.as_str().map(|text| Value::String(text.to_owned())),
        Kind::Bool => json.as_bool().map(Value::Bool),
        Kind::Int32 => json.as_i64().and_then(|number| i32::try_from(number).ok()).map(Value::I32),
        Kind::Int64 => json.as_i64().map(Value::I64),
        Kind::Double => json.as_f64().map(Value::F64),
        Kind::Enum(kind) => json.as_str().and_then(|text| enum_number(&kind, text)).map(Value::EnumNumber),
        other => return Err(format!("{}: {other:?} is not written in these tests", field.json_name())),
    };
    value.ok_or_else(|| format!("{}: {json} is not one", field.json_name()))
}

fn enum_number(kind: &EnumDescriptor, text: &str) -> Option<i32> {
    let option = POOL.get_extension_by_name("berth.options.v1.aws_name")?;
    let is = |value: &prost_reflect::EnumValueDescriptor| {
        value.options().get_extension(&option).as_str() == Some(text)
    };
    kind.values().find(is).map(|value| value.number())
}
