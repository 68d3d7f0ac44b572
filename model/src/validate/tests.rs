//! Tests that validation accepts and rejects the same requests as ECS. Requests are written as AWS JSON, because that
//! is what users send.

#[allow(dead_code, reason = "the scheduler's tests include this file too")]
pub(crate) mod json;
pub(crate) mod world;
