//! Decodes the MessagePack in the Raft log, in snapshots and in messages between controllers, with a limit on its
//! nesting depth.

use serde::Deserialize;

pub use rmp_serde::decode::Error as Malformed;

/// The maximum nesting depth of arrays and maps. Stored types need far less, and the library's default of 1,024 does
/// not protect the stack. The library does not count enum variants, so a recursive type must recurse through a struct
/// or a list.
const MAX_DEPTH: usize = 48;

/// Decodes one value from the start of `bytes`, and ignores trailing bytes.
pub fn from_slice<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Malformed> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(MAX_DEPTH);
    T::deserialize(&mut deserializer)
}

#[cfg(test)]
mod tests;
