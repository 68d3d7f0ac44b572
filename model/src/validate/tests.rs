//! Requests as ECS takes and refuses them. Requests are written as AWS JSON, because that is what people send.

mod fixtures;
pub(crate) mod json;
mod random;
pub(crate) mod world;
