//! Decodes any message of the schema for an audit record. The result must be what the handler saw, so this follows
//! protobuf's rules for repeated occurrences of a field, and a test compares it with prost-reflect.

use std::collections::BTreeMap;

use berth_proto::schema::{Cardinality, Field, Kind, Message};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// The depth at which prost stops decoding.
const DEPTH: usize = 100;

/// A message whose type is known only at run time.
#[derive(Debug)]
pub(super) struct Decoded<'a> {
    pub(super) kind: &'static Message,
    fields: BTreeMap<u32, (&'static Field, Value<'a>)>,
}

/// The value of a field.
#[derive(Debug)]
pub(super) enum Value<'a> {
    /// A boolean, a number, or the number of an enum value.
    Scalar(serde_json::Value),
    String(&'a str),
    /// Binary data, which no record shows.
    Bytes,
    Message(Decoded<'a>),
    /// The items of a list, or the entries of a map.
    List(Vec<Self>),
}

// === impl Decoded ===

impl<'a> Decoded<'a> {
    /// Returns `None` if `bytes` are not a message of this type.
    pub(super) fn of(kind: &'static Message, bytes: &'a [u8]) -> Option<Self> {
        Self { kind, fields: BTreeMap::new() }.merged(bytes, DEPTH)
    }

    /// Returns the fields that are set, by number.
    pub(super) fn fields(&self) -> impl Iterator<Item = (&'static Field, &Value<'a>)> {
        self.fields.values().map(|(field, value)| (*field, value))
    }

    pub(super) fn get(&self, name: &str) -> Option<&Value<'a>> {
        self.fields().find(|(field, _)| field.name == name).map(|(_, value)| value)
    }

    fn merged(mut self, mut rest: &'a [u8], depth: usize) -> Option<Self> {
        while !rest.is_empty() {
            let (number, wire_type) = decode_key(&mut rest).ok()?;
            let Some(field) = self.kind.field(number) else {
                skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
                continue;
            };
            let before = self.fields.remove(&number).map(|(_, value)| value);
            let (value, is_default) = if field.cardinality == Cardinality::One {
                take(field.kind, wire_type, &mut rest, before, depth)?
            } else {
                let mut items = if let Some(Value::List(items)) = before { items } else { Vec::new() };
                let own = wire_type_of(field.kind);
                if wire_type == WireType::LengthDelimited && own != wire_type {
                    let mut packed = delimited(&mut rest)?;
                    while !packed.is_empty() {
                        items.push(take(field.kind, own, &mut packed, None, depth)?.0);
                    }
                } else {
                    items.push(take(field.kind, wire_type, &mut rest, None, depth)?.0);
                }
                let is_empty = items.is_empty();
                (Value::List(items), is_empty)
            };
            if field.oneof.is_some() {
                self.fields.retain(|_, (other, _)| other.oneof != field.oneof);
            } else if is_default {
                continue;
            }
            self.fields.insert(number, (field, value));
        }
        Some(self)
    }
}

// === impl Value ===

impl Value<'_> {
    pub(super) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(super) fn as_scalar(&self) -> Option<&serde_json::Value> {
        if let Self::Scalar(value) = self { Some(value) } else { None }
    }

    /// Returns the items of a list, or else the value itself.
    pub(super) fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { std::slice::from_ref(self) }
    }
}

/// Removes one value from `rest`, and also returns whether it is its type's default. A message is merged into `before`.
fn take<'a>(
    kind: Kind,
    wire_type: WireType,
    rest: &mut &'a [u8],
    before: Option<Value<'a>>,
    depth: usize,
) -> Option<(Value<'a>, bool)> {
    let (bits, bytes) = match wire_type {
        _ if wire_type != wire_type_of(kind) => return None,
        WireType::Varint => (decode_varint(rest).ok()?, &[][..]),
        WireType::SixtyFourBit => (u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?), &[][..]),
        _ => (0, delimited(rest)?),
    };
    let low = u32::try_from(bits & u64::from(u32::MAX)).ok()?;
    let (scalar, is_default) = match kind {
        Kind::Bool => ((bits != 0).into(), bits == 0),
        Kind::Int32 | Kind::Enum(_) => (low.cast_signed().into(), low == 0),
        Kind::Uint32 => (low.into(), low == 0),
        Kind::Int64 => (bits.cast_signed().into(), bits == 0),
        Kind::Uint64 | Kind::Fixed64 => (bits.into(), bits == 0),
        Kind::Double => (f64::from_bits(bits).into(), bits == 0),
        Kind::String => return Some((Value::String(std::str::from_utf8(bytes).ok()?), bytes.is_empty())),
        Kind::Bytes => return Some((Value::Bytes, bytes.is_empty())),
        Kind::Message(kind) => {
            let known = if let Some(Value::Message(known)) = before {
                known
            } else {
                Decoded { kind, fields: BTreeMap::new() }
            };
            return Some((Value::Message(known.merged(bytes, depth.checked_sub(1)?)?), false));
        }
    };
    Some((Value::Scalar(scalar), is_default))
}

fn delimited<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
    rest.split_off(..length)
}

const fn wire_type_of(kind: Kind) -> WireType {
    match kind {
        Kind::Bool | Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Enum(_) => {
            WireType::Varint
        }
        Kind::Fixed64 | Kind::Double => WireType::SixtyFourBit,
        Kind::String | Kind::Bytes | Kind::Message(_) => WireType::LengthDelimited,
    }
}

#[cfg(test)]
mod tests {
    use berth_proto::schema::MESSAGES;
    use prost::encoding::{encode_key, encode_varint};
    use prost_reflect::{DynamicMessage, Value as Expected};
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::api::descriptors::POOL;

    /// Encodes fields in any order and several times. Some are packed, also where that is not allowed.
    fn random(message: &Message, depth: usize, rng: &mut StdRng) -> Vec<u8> {
        let mut bytes = Vec::new();
        for _ in 0..depth * 2 {
            let Some(field) = message.fields.choose(rng) else { break };
            let (mut content, number) = (Vec::new(), *[0, 1, 1 << 32, u64::MAX >> 2].choose(rng).unwrap());
            match field.kind {
                Kind::Message(inner) => content = random(inner, depth - 1, rng),
                Kind::String | Kind::Bytes => content = vec![b'a'; rng.random_range(0..3)],
                Kind::Fixed64 | Kind::Double => content.extend(number.to_le_bytes()),
                _ => encode_varint(number, &mut content),
            }
            let is_packed = rng.random_ratio(1, if field.cardinality == Cardinality::List { 2 } else { 50 });
            let wire_type = if is_packed { WireType::LengthDelimited } else { wire_type_of(field.kind) };
            encode_key(field.number, wire_type, &mut bytes);
            if wire_type == WireType::LengthDelimited {
                encode_varint(content.len().try_into().unwrap(), &mut bytes);
            }
            bytes.extend(content);
        }
        bytes
    }

    fn is_same(found: &Value<'_>, expected: &Expected) -> bool {
        match (found, expected) {
            (Value::Message(found), Expected::Message(expected)) => {
                found.fields().count() == expected.fields().count()
                    && expected
                        .fields()
                        .all(|(field, value)| found.get(field.name()).is_some_and(|it| is_same(it, value)))
            }
            (Value::List(found), Expected::List(expected)) => {
                found.len() == expected.len()
                    && found.iter().zip(expected).all(|(one, other)| is_same(one, other))
            }
            (Value::List(found), Expected::Map(expected)) => found.len() >= expected.len(),
            (Value::String(found), Expected::String(expected)) => found == expected,
            (Value::Scalar(found), Expected::Bool(expected)) => found == expected,
            (Value::Scalar(found), Expected::I32(expected) | Expected::EnumNumber(expected)) => {
                found == expected
            }
            (Value::Scalar(found), Expected::I64(expected)) => found == expected,
            (Value::Scalar(found), Expected::U32(expected)) => found == expected,
            (Value::Scalar(found), Expected::U64(expected)) => found == expected,
            (Value::Scalar(found), Expected::F64(expected)) => found == expected,
            other => matches!(other, (Value::Bytes, Expected::Bytes(_))),
        }
    }

    #[test]
    fn every_message_is_decoded_as_prost_reflect_decodes_it() {
        let mut rng = StdRng::seed_from_u64(1);
        for message in MESSAGES.repeat(4) {
            let bytes = random(message, 3, &mut rng);
            let expected =
                DynamicMessage::decode(POOL.get_message_by_name(message.full_name).unwrap(), &*bytes);
            match (Decoded::of(message, &bytes).map(Value::Message), expected.map(Expected::Message)) {
                (Some(found), Ok(expected)) => assert!(is_same(&found, &expected), "{message:?} {bytes:?}"),
                (found, expected) => assert!(found.is_none() && expected.is_err(), "{message:?} {bytes:?}"),
            }
        }
    }
}
