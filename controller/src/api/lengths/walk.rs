//! Walks an encoded request and finds the first limit that it exceeds.

use berth_proto::schema::{Cardinality, Field, Kind, Message};
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use super::table::{Limits, Operation};
use crate::api::document::{Size, TooLarge};
use crate::limits::REQUEST_DEPTH;

/// The reason why a request is rejected. The message never quotes a value, which could be a secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum Violation {
    #[error(
        "1 validation error detected: Value at '{path}' failed to satisfy constraint: Member must have length less than or equal to {max}"
    )]
    Length { path: String, max: usize },
    #[error("{0}.")]
    TooLarge(#[from] TooLarge),
    #[error("The request is nested more than {REQUEST_DEPTH} messages deep.")]
    TooDeep,
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    #[error("failed to decode Protobuf message: buffer underflow")]
    Truncated,
}

/// One occurrence of a field: its number and its bytes.
type Record<'a> = (u32, &'a [u8]);

#[derive(Default)]
struct Walk {
    size: Size,
    depth: usize,
}

pub(super) fn request(operation: &Operation, message: &[u8]) -> Result<(), Violation> {
    Walk::default().message(operation.input, &[(0, message)], operation.limits())
}

// === impl Walk ===

impl Walk {
    /// Checks one message. It may be encoded in several `parts`, which protobuf merges.
    fn message(&mut self, message: &Message, parts: &[Record<'_>], limits: &Limits) -> Result<(), Violation> {
        self.size.add_structure()?;
        self.depth += 1;
        if self.depth > REQUEST_DEPTH {
            return Err(Violation::TooDeep);
        }
        let mut records = Vec::new();
        for &(_, mut rest) in parts {
            while !rest.is_empty() {
                self.size.add_value()?;
                records.push(record(&mut rest)?);
            }
        }
        records.sort_by_key(|(number, _)| *number);
        for records in records.chunk_by(|one, other| one.0 == other.0) {
            match message.field(records[0].0) {
                Some(field) if message.is_bare_list => self.field(field, records, limits)?,
                Some(field) => self
                    .field(field, records, limits.of(field.json_name))
                    .map_err(|error| error.at(field.json_name))?,
                None => {}
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn field(&mut self, field: &Field, records: &[Record<'_>], limits: &Limits) -> Result<(), Violation> {
        if field.cardinality == Cardinality::One {
            return self.value(field.kind, records, limits);
        }
        check(limits, || records.iter().map(|(_, bytes)| items(field.kind, bytes)).sum())?;
        for (index, item) in records.chunks(1).enumerate() {
            if field.cardinality == Cardinality::Map {
                self.value(field.kind, item, limits)?;
            } else {
                self.value(field.kind, item, limits.of("member"))
                    .map_err(|error| error.at(&format!("{}.member", index + 1)))?;
            }
        }
        Ok(())
    }

    fn value(&mut self, kind: Kind, records: &[Record<'_>], limits: &Limits) -> Result<(), Violation> {
        match kind {
            Kind::Message(message) => self.message(message, records, limits),
            Kind::String | Kind::Bytes => records
                .iter()
                .try_for_each(|(_, text)| check(limits, || String::from_utf8_lossy(text).chars().count())),
            _ => Ok(()),
        }
    }
}

fn check(limits: &Limits, length: impl FnOnce() -> usize) -> Result<(), Violation> {
    limits
        .max
        .filter(|max| length() > *max)
        .map_or(Ok(()), |max| Err(Violation::Length { path: String::new(), max }))
}

/// Returns the number of list items in one record. A packed record has several.
fn items(kind: Kind, bytes: &[u8]) -> usize {
    match kind {
        Kind::String | Kind::Bytes | Kind::Message(_) => 1,
        // The last byte of a varint is the one without the high bit.
        Kind::Bool | Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Enum(_) => {
            bytes.iter().filter(|byte| **byte < 0x80).count()
        }
        Kind::Fixed64 | Kind::Double => bytes.len() / 8,
    }
}

fn record<'a>(rest: &mut &'a [u8]) -> Result<Record<'a>, Violation> {
    let (number, wire_type) = decode_key(rest)?;
    let length = if wire_type == WireType::LengthDelimited {
        usize::try_from(decode_varint(rest)?).unwrap_or(usize::MAX)
    } else {
        let mut after = *rest;
        skip_field(wire_type, number, &mut after, DecodeContext::default())?;
        rest.len() - after.len()
    };
    Ok((number, rest.split_off(..length).ok_or(Violation::Truncated)?))
}

// === impl Violation ===

impl Violation {
    /// Prepends `step` to the violation's field path.
    fn at(mut self, step: &str) -> Self {
        if let Self::Length { path, .. } = &mut self {
            *path = if path.is_empty() { step.to_owned() } else { format!("{step}.{path}") };
        }
        self
    }
}
