//! Tests that validation accepts and rejects the same requests as ECS. Requests are written as AWS JSON, because that
//! is what users send.

#[allow(dead_code, reason = "the tests of several crates include this file")]
#[path = "../../tests/json.rs"]
pub(crate) mod json;
#[path = "../../tests/world.rs"]
pub(crate) mod world;
