//! Transcodes protobuf bytes to JSON, in one pass and in the order of field numbers.
//!
//! The bytes come from Berth's own encoder, which writes the values of a list consecutively.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Buf;
use prost::DecodeError;
use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use super::super::schema::{Cardinality, FieldSchema, Index, Schema, Shape};
use super::empty;

/// The format of timestamps in the JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeFormat {
    /// Times are written as JSON numbers: seconds since 1970, with milliseconds.
    EpochSeconds,
    /// Times are written as RFC 3339 strings, which the XML protocols need.
    Rfc3339,
}

/// Transcodes the protobuf `bytes` of `message` to JSON, and appends the JSON to `out`.
pub fn write(message: Index, bytes: &[u8], times: TimeFormat, out: &mut Vec<u8>) -> Result<(), DecodeError> {
    Writer { schema: Schema::get(), times }.message(message, bytes, out)
}

struct Writer {
    schema: &'static Schema,
    times: TimeFormat,
}

/// The state of the JSON object that is being written.
#[derive(Default)]
struct Object<'a> {
    /// Whether any field has been written.
    begun: bool,
    /// The list or map field that is being written, and whether it has a value yet.
    open: Option<(&'a FieldSchema, bool)>,
    /// A bit set of the fields that have been written, indexed by their position in the message.
    written: u64,
}

// === impl Object ===

impl<'a> Object<'a> {
    fn key(&mut self, field_schema: &FieldSchema, out: &mut Vec<u8>) {
        if self.begun {
            out.push(b',');
        }
        self.begun = true;
        text(&field_schema.json_name, out);
        out.push(b':');
    }

    /// Writes the prefix of the next value of a list or map: a comma, or the key and the opening bracket.
    fn next(&mut self, member: &'a FieldSchema, out: &mut Vec<u8>) {
        match &mut self.open {
            Some((open, begun)) if open.number == member.number => {
                if *begun {
                    out.push(b',');
                }
                *begun = true;
            }
            _ => {
                self.close(out);
                self.key(member, out);
                out.push(if member.cardinality == Cardinality::Map { b'{' } else { b'[' });
                self.open = Some((member, true));
            }
        }
    }

    fn close(&mut self, out: &mut Vec<u8>) {
        if let Some((member, _)) = self.open.take() {
            out.push(if member.cardinality == Cardinality::Map { b'}' } else { b']' });
        }
    }
}

// === impl Writer ===

impl Writer {
    fn message(&self, index: Index, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let message = self.schema.at(index);
        let (mut object, mut rest) = (Object::default(), bytes);
        let (start, mut pointers) = (out.len(), None);
        out.push(b'{');
        while rest.has_remaining() {
            let (number, wire) = decode_key(&mut rest)?;
            if message.records_empty && number == empty::FIELD {
                pointers = Some(take(&mut rest)?);
                continue;
            }
            let Some((place, member)) = message.by_number(number) else {
                skip_field(wire, number, &mut rest, DecodeContext::default())?;
                continue;
            };
            object.written |= 1 << place;
            self.field(member, wire, &mut rest, &mut object, out)?;
        }
        object.close(out);
        for (place, member) in message.fields.iter().enumerate() {
            if member.cardinality == Cardinality::ShownList && object.written & 1 << place == 0 {
                object.key(member, out);
                out.extend_from_slice(b"[]");
            }
        }
        out.push(b'}');
        if let Some(pointers) = pointers
            && let Ok(mut document) = serde_json::from_slice(&out[start..])
        {
            empty::restore(self.schema, index, &mut document, &String::from_utf8_lossy(pointers));
            out.truncate(start);
            self::number(document, out);
        }
        Ok(())
    }

    fn field<'a>(
        &self,
        member: &'a FieldSchema,
        wire: WireType,
        rest: &mut &[u8],
        object: &mut Object<'a>,
        out: &mut Vec<u8>,
    ) -> Result<(), DecodeError> {
        if member.cardinality == Cardinality::One {
            object.close(out);
            return self.single(&member.shape, rest, out, |out| object.key(member, out));
        }
        if member.cardinality == Cardinality::Map {
            let entry = take(rest)?;
            object.next(member, out);
            return self.entry(&member.shape, entry, out);
        }
        if wire == WireType::LengthDelimited && is_number(&member.shape) {
            let mut packed = take(rest)?;
            while packed.has_remaining() {
                self.single(&member.shape, &mut packed, out, |out| object.next(member, out))?;
            }
            return Ok(());
        }
        self.single(&member.shape, rest, out, |out| object.next(member, out))
    }

    /// Writes one value, after calling `begin` to write its prefix. An enum value that is not in this build's schema is
    /// omitted.
    fn single(
        &self,
        shape: &Shape,
        rest: &mut &[u8],
        out: &mut Vec<u8>,
        begin: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), DecodeError> {
        if let Shape::Enum(spellings) = shape {
            if let Some(name) = spellings.name(int32(decode_varint(rest)?)) {
                begin(out);
                text(name, out);
            }
            return Ok(());
        }
        begin(out);
        match shape {
            Shape::Text => text(&String::from_utf8_lossy(take(rest)?), out),
            Shape::Bool => out.extend_from_slice(if decode_varint(rest)? == 0 { b"false" } else { b"true" }),
            Shape::Int32 => number(int32(decode_varint(rest)?), out),
            Shape::Int64 => number(decode_varint(rest)?.cast_signed(), out),
            Shape::Unsigned => number(decode_varint(rest)?, out),
            Shape::Bytes => text(&STANDARD.encode(take(rest)?), out),
            Shape::Double => number(double(rest)?, out),
            Shape::Time => self.time(&prost_types::Timestamp::decode(take(rest)?)?, out),
            Shape::Document => number(document(prost_types::Value::decode(take(rest)?)?), out),
            Shape::BareList(index) => self.bare_list(*index, take(rest)?, out)?,
            Shape::Message(index) => self.message(*index, take(rest)?, out)?,
            Shape::Enum(_) => unreachable!("written above"),
        }
        Ok(())
    }

    fn time(&self, time: &prost_types::Timestamp, out: &mut Vec<u8>) {
        match self.times {
            TimeFormat::EpochSeconds => epoch_seconds(time, out),
            TimeFormat::Rfc3339 => text(&time.to_string(), out),
        }
    }

    fn bare_list(&self, index: Index, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let items = self.schema.at(index).fields.first().expect("a bare list has one member");
        let (mut begun, mut rest) = (false, bytes);
        out.push(b'[');
        while rest.has_remaining() {
            decode_key(&mut rest)?;
            self.single(&items.shape, &mut rest, out, |out| {
                if std::mem::replace(&mut begun, true) {
                    out.push(b',');
                }
            })?;
        }
        out.push(b']');
        Ok(())
    }

    /// Writes a map entry, which protobuf encodes as a message with the key in field 1 and the value in field 2.
    fn entry(&self, shape: &Shape, mut entry: &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let (mut key, mut value) = (&b""[..], None);
        while entry.has_remaining() {
            match decode_key(&mut entry)? {
                (1, _) => key = take(&mut entry)?,
                (_, wire) => {
                    value = Some(entry);
                    skip_field(wire, 2, &mut entry, DecodeContext::default())?;
                }
            }
        }
        text(&String::from_utf8_lossy(key), out);
        out.push(b':');
        // Protobuf omits a map value that equals its default, so substitute zero bytes. They decode to the default of
        // every type, and a double needs eight of them.
        let mut value = value.unwrap_or(&[0; 8]);
        self.single(shape, &mut value, out, |_| {})
    }
}

fn is_number(shape: &Shape) -> bool {
    matches!(
        shape,
        Shape::Enum(_) | Shape::Int32 | Shape::Int64 | Shape::Unsigned | Shape::Bool | Shape::Double
    )
}

/// Converts a varint to an `i32`. Protobuf sign-extends negative values to 64 bits.
#[expect(clippy::cast_possible_truncation, reason = "the upper half only repeats the sign")]
fn int32(varint: u64) -> i32 {
    varint as i32
}

fn double(rest: &mut &[u8]) -> Result<f64, DecodeError> {
    if rest.remaining() < 8 {
        return truncated();
    }
    Ok(rest.get_f64_le())
}

/// Consumes a length-delimited value from `rest` and returns its bytes.
fn take<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let length = usize::try_from(decode_varint(rest)?).unwrap_or(usize::MAX);
    let Some((taken, left)) = rest.split_at_checked(length) else { return truncated() };
    *rest = left;
    Ok(taken)
}

/// Returns prost's own error for truncated input.
fn truncated<T>() -> Result<T, DecodeError> {
    decode_varint(&mut &b""[..])?;
    unreachable!("nothing is no number")
}

fn text(text: &str, out: &mut Vec<u8>) {
    number(text, out);
}

/// Appends any serialisable value to `out` as JSON.
fn number(value: impl serde::Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, &value).expect("writing to a Vec cannot fail, and all map keys are strings");
}

/// Writes a timestamp as epoch seconds, with milliseconds unless they are zero.
fn epoch_seconds(time: &prost_types::Timestamp, out: &mut Vec<u8>) {
    let unix_ms = i128::from(time.seconds) * 1_000 + i128::from(time.nanos / 1_000_000);
    let sign = if unix_ms < 0 { "-" } else { "" };
    let (seconds, ms) = (unix_ms.unsigned_abs() / 1_000, unix_ms.unsigned_abs() % 1_000);
    let digits = if ms == 0 { format!("{sign}{seconds}") } else { format!("{sign}{seconds}.{ms:03}") };
    out.extend_from_slice(digits.as_bytes());
}

fn document(value: prost_types::Value) -> serde_json::Value {
    use prost_types::value::Kind;
    match value.kind {
        None | Some(Kind::NullValue(_)) => serde_json::Value::Null,
        Some(Kind::BoolValue(truth)) => truth.into(),
        Some(Kind::NumberValue(double)) => integer_or_double(double),
        Some(Kind::StringValue(text)) => text.into(),
        Some(Kind::ListValue(list)) => list.values.into_iter().map(document).collect(),
        Some(Kind::StructValue(object)) => {
            object.fields.into_iter().map(|(name, value)| (name, document(value))).collect()
        }
    }
}

/// Converts a double to a JSON integer if it is whole. Protobuf stores a document's numbers as doubles, and `2` should
/// not come back as `2.0`.
#[expect(clippy::cast_possible_truncation, reason = "checked to be whole and within 2^53")]
fn integer_or_double(double: f64) -> serde_json::Value {
    if double.fract() == 0.0 && double.abs() <= 9_007_199_254_740_992.0 {
        return (double as i64).into();
    }
    double.into()
}
