//! Transcodes JSON to protobuf bytes. As in AWS, unknown fields are skipped and a null field counts as absent. Fields
//! that AWS has and the schema lacks are checked against `members.txt`.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::Value;

use super::super::schema::{Cardinality, EnumNames, FieldSchema, Index, Schema, Shape};
use super::empty;

/// The reason why a request document cannot be decoded as its message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The document is not a JSON object, or a field has the wrong type.
    #[error("{0}")]
    Malformed(String),
    /// A field has a value outside its enum, or is not supported.
    #[error("{0}")]
    Constraint(String),
}

/// Transcodes a JSON document to the protobuf bytes of `message`. An empty document gives an empty message.
pub fn read(message: Index, document: &[u8]) -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::with_capacity(document.len());
    if document.is_empty() {
        return Ok(bytes);
    }
    let value =
        crate::api::document::json(document).map_err(|error| ReadError::Malformed(error.to_string()))?;
    Reader { schema: Schema::get(), path: String::new() }.message(message, &value, &mut bytes)?;
    Ok(bytes)
}

/// Transcodes an already parsed JSON value to the protobuf bytes of `message`.
pub fn read_value(message: Index, value: &Value) -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::new();
    Reader { schema: Schema::get(), path: String::new() }.message(message, value, &mut bytes)?;
    Ok(bytes)
}

struct Reader {
    schema: &'static Schema,
    /// The path of the current field, in the format of AWS error messages: `containerDefinitions.1.member.name`.
    path: String,
}

// === impl Reader ===

impl Reader {
    fn message(&mut self, index: Index, value: &Value, out: &mut Vec<u8>) -> Result<(), ReadError> {
        let Value::Object(members) = value else { return self.type_mismatch(value, "a structure") };
        let message = self.schema.at(index);
        for (name, value) in members.iter().filter(|(_, value)| !value.is_null()) {
            if let Some(member) = message.by_json_name(name) {
                self.at(name, |reader| reader.field(member, value, out))?;
            } else if message.unimplemented(name).is_some_and(|absent| !absent.accepts(value)) {
                return Err(ReadError::Constraint(format!("The parameter {name} is not supported.")));
            }
        }
        if message.records_empty {
            let pointers = empty::find(self.schema, index, value);
            if !pointers.is_empty() {
                put_bytes(empty::FIELD, pointers.as_bytes(), out);
            }
        }
        Ok(())
    }

    /// Runs `read` with `step` appended to the current field path.
    fn at<T>(
        &mut self,
        step: &str,
        read: impl FnOnce(&mut Self) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let length = self.path.len();
        if length > 0 {
            self.path.push('.');
        }
        self.path.push_str(step);
        let done = read(self);
        self.path.truncate(length);
        done
    }

    fn field(&mut self, member: &FieldSchema, value: &Value, out: &mut Vec<u8>) -> Result<(), ReadError> {
        match member.cardinality {
            Cardinality::One => self.single(member.number, &member.shape, value, out),
            Cardinality::List | Cardinality::ShownList => self.list(member, value, out),
            Cardinality::Map => self.map(member, value, out),
        }
    }

    fn list(
        &mut self,
        field_schema: &FieldSchema,
        value: &Value,
        out: &mut Vec<u8>,
    ) -> Result<(), ReadError> {
        let Value::Array(items) = value else { return self.type_mismatch(value, "a list") };
        for (position, item) in items.iter().enumerate().filter(|(_, item)| !item.is_null()) {
            let step = format!("{}.member", position + 1);
            self.at(&step, |reader| reader.single(field_schema.number, &field_schema.shape, item, out))?;
        }
        Ok(())
    }

    fn map(&mut self, field_schema: &FieldSchema, value: &Value, out: &mut Vec<u8>) -> Result<(), ReadError> {
        let Value::Object(entries) = value else { return self.type_mismatch(value, "a map") };
        for (key, value) in entries.iter().filter(|(_, value)| !value.is_null()) {
            let mut entry = Vec::new();
            put_bytes(1, key.as_bytes(), &mut entry);
            self.at(key, |reader| reader.single(2, &field_schema.shape, value, &mut entry))?;
            put_bytes(field_schema.number, &entry, out);
        }
        Ok(())
    }

    fn single(
        &mut self,
        number: u32,
        shape: &Shape,
        value: &Value,
        out: &mut Vec<u8>,
    ) -> Result<(), ReadError> {
        match shape {
            Shape::Text => match value {
                Value::String(text) => put_bytes(number, text.as_bytes(), out),
                other => return self.type_mismatch(other, "String"),
            },
            Shape::Bool => match value {
                Value::Bool(truth) => put_varint(number, u64::from(*truth), out),
                other => return self.type_mismatch(other, "Boolean"),
            },
            Shape::Int32 => {
                let whole = as_integer(value).and_then(|whole| i32::try_from(whole).ok());
                let Some(whole) = whole else { return self.type_mismatch(value, "Integer") };
                put_varint(number, i64::from(whole).cast_unsigned(), out);
            }
            Shape::Int64 => {
                let Some(whole) = as_integer(value) else { return self.type_mismatch(value, "Long") };
                put_varint(number, whole.cast_unsigned(), out);
            }
            Shape::Unsigned => {
                let whole = as_integer(value).and_then(|whole| u64::try_from(whole).ok());
                let Some(whole) = whole else { return self.type_mismatch(value, "Unsigned") };
                put_varint(number, whole, out);
            }
            Shape::Bytes => {
                let bytes = value.as_str().and_then(|text| STANDARD.decode(text).ok());
                let Some(bytes) = bytes else { return self.type_mismatch(value, "Blob") };
                put_bytes(number, &bytes, out);
            }
            Shape::Double => {
                let Some(double) = value.as_f64() else { return self.type_mismatch(value, "Double") };
                encode_key(number, WireType::SixtyFourBit, out);
                out.extend_from_slice(&double.to_le_bytes());
            }
            Shape::Enum(spellings) => {
                let Value::String(name) = value else { return self.type_mismatch(value, "String") };
                let known = spellings.number(name).ok_or_else(|| self.invalid_enum_value(spellings, name))?;
                put_varint(number, i64::from(known).cast_unsigned(), out);
            }
            Shape::Time => {
                let Some(time) = time(value) else { return self.type_mismatch(value, "Timestamp") };
                put_bytes(number, &time.encode_to_vec(), out);
            }
            Shape::Document => put_bytes(number, &document(value).encode_to_vec(), out),
            Shape::BareList(index) => {
                let mut list = Vec::new();
                let items = self.schema.at(*index).fields.first();
                self.list(items.expect("a bare list has one member"), value, &mut list)?;
                put_bytes(number, &list, out);
            }
            Shape::Message(index) => {
                let mut inner = Vec::new();
                self.message(*index, value, &mut inner)?;
                put_bytes(number, &inner, out);
            }
        }
        Ok(())
    }

    fn type_mismatch<T>(&self, found: &Value, wanted: &str) -> Result<T, ReadError> {
        let found = match found {
            Value::Null => "NULL_VALUE",
            Value::Bool(true) => "TRUE_VALUE",
            Value::Bool(false) => "FALSE_VALUE",
            Value::Number(_) => "NUMBER_VALUE",
            Value::String(_) => "STRING_VALUE",
            Value::Array(_) => "START_ARRAY",
            Value::Object(_) => "START_OBJECT",
        };
        let mut text = format!("{found} cannot be converted to {wanted}");
        if !self.path.is_empty() {
            // Writing into a String cannot fail.
            let _ = write!(text, " at '{}'", self.path);
        }
        Err(ReadError::Malformed(text))
    }

    /// Returns the error for a value outside its enum, with the same message as ECS.
    fn invalid_enum_value(&self, enum_names: &EnumNames, name: &str) -> ReadError {
        let known: Vec<&str> = enum_names.names().collect();
        ReadError::Constraint(format!(
            "1 validation error detected: Value '{name}' at '{}' failed to satisfy constraint: Member must satisfy \
             enum value set: [{}]",
            self.path,
            known.join(", ")
        ))
    }
}

fn put_varint(number: u32, value: u64, out: &mut Vec<u8>) {
    encode_key(number, WireType::Varint, out);
    encode_varint(value, out);
}

fn put_bytes(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Returns the value as an integer. A whole number written as `2.0` is accepted too.
#[expect(clippy::cast_possible_truncation, reason = "checked to be whole and within 2^53")]
fn as_integer(value: &Value) -> Option<i64> {
    const EXACT: f64 = 9_007_199_254_740_992.0;
    value.as_i64().or_else(|| {
        let number = value.as_f64()?;
        (number.fract() == 0.0 && number.abs() <= EXACT).then_some(number as i64)
    })
}

/// Parses a timestamp from epoch seconds, or from the RFC 3339 string that some tools send.
fn time(value: &Value) -> Option<prost_types::Timestamp> {
    match value {
        Value::Number(number) => seconds(number.as_f64()?),
        Value::String(text) => text.parse().ok(),
        _ => None,
    }
}

#[expect(clippy::cast_possible_truncation, reason = "checked to be within the range of a Timestamp")]
fn seconds(seconds: f64) -> Option<prost_types::Timestamp> {
    // The range of `google.protobuf.Timestamp`: the years 1 to 9999.
    if !(-62_135_596_800.0..=253_402_300_799.0).contains(&seconds) {
        return None;
    }
    let unix_ms = (seconds * 1_000.0).round() as i64;
    let nanos = i32::try_from(unix_ms.rem_euclid(1_000) * 1_000_000).unwrap_or_default();
    Some(prost_types::Timestamp { seconds: unix_ms.div_euclid(1_000), nanos })
}

fn document(value: &Value) -> prost_types::Value {
    use prost_types::value::Kind;
    let kind = match value {
        Value::Null => Kind::NullValue(0),
        Value::Bool(truth) => Kind::BoolValue(*truth),
        Value::Number(number) => Kind::NumberValue(number.as_f64().unwrap_or_default()),
        Value::String(text) => Kind::StringValue(text.clone()),
        Value::Array(items) => {
            Kind::ListValue(prost_types::ListValue { values: items.iter().map(document).collect() })
        }
        Value::Object(members) => Kind::StructValue(prost_types::Struct {
            fields: members.iter().map(|(name, value)| (name.clone(), document(value))).collect(),
        }),
    };
    prost_types::Value { kind: Some(kind) }
}
