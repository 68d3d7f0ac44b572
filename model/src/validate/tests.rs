//! Tests that validation accepts and rejects the same requests as ECS. Requests are written as AWS JSON, because that
//! is what users send.

mod fixtures;
pub(crate) mod json;
mod random;
pub(crate) mod world;
