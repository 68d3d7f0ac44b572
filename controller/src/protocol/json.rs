//! The AWS JSON 1.1 encoding: objects have the fields of the schema, timestamps are epoch seconds, and absent fields
//! are omitted.
//!
//! Messages are transcoded directly between JSON and the protobuf bytes that the gRPC routes accept and return.

pub(super) mod empty;
mod read;
#[cfg(test)]
pub(super) mod tests;
pub mod write;

pub use read::{ReadError, read, read_value};
pub use write::{TimeFormat, write};
