//! The MessagePack of the Raft log, of snapshots and of messages between controllers. A struct is a map with field names.
//!
//! The bytes are those of `rmp-serde`, which wrote all data up to format 4, and `tests/encoding.rs` holds the two against
//! each other. That library is not used, because it compiles a decoder for every kind of value into every stored type,
//! and an encoder of every type for each kind of output (docs/design/build-and-tests.md).

mod reader;
mod writer;

use serde::{Deserialize, Serialize};

pub use reader::Malformed;

use reader::Reader;
use writer::Writer;

/// Decodes one value from the start of `bytes`, and ignores trailing bytes.
pub fn from_slice<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Malformed> {
    let mut reader = Reader::new(bytes);
    let value = T::deserialize(&mut reader)?;
    reader.check_no_surplus().map(|()| value)
}

/// Decodes a value like [`from_slice`], and returns the name of the first field that its type does not know, if any.
pub fn unknown_field<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<Option<&'de str>, Malformed> {
    let mut reader = Reader::new(bytes);
    T::deserialize(&mut reader).map(|_| reader.unknown_field)
}

/// Encodes a value.
pub fn to_vec(value: &impl Serialize) -> Vec<u8> {
    // Most values fit, so the buffer need not grow step by step.
    let mut bytes = Vec::with_capacity(256);
    append(&mut bytes, value);
    bytes
}

/// Encodes a value at the end of `bytes`.
///
/// # Panics
/// If the value's type does not announce the length of a list or a map, as with `#[serde(flatten)]`.
pub fn append(bytes: &mut Vec<u8>, value: &impl Serialize) {
    let Ok(()) = value.serialize(&mut Writer::Bytes(bytes));
}

/// Returns the length of a value's encoding, without keeping the encoding in memory.
pub fn encoded_len(value: &impl Serialize) -> u64 {
    let mut length = 0;
    let Ok(()) = value.serialize(&mut Writer::Length(&mut length));
    length
}

#[cfg(test)]
mod tests;
