//! Decodes the MessagePack of the log, of snapshots and of messages between controllers, with a limit on its depth.

use serde::Deserialize;

pub use rmp_serde::decode::Error as Malformed;

/// Nested arrays and maps. Stored types need far fewer, and the library's default of 1,024 does not protect the stack.
/// The library does not count enum variants, so a recursive type must recurse through a struct or a list.
const DEPTH: usize = 48;

/// Reads one value from the front and ignores what follows it.
pub fn from_slice<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Malformed> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(DEPTH);
    T::deserialize(&mut deserializer)
}

#[cfg(test)]
mod tests;
