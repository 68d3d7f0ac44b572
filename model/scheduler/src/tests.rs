//! Tests of features that span the model and the scheduler: requests are validated, planned and applied.

mod capacity;
mod capacity_provider;
mod condition;
mod daemon;
mod fixtures;
#[path = "../../tests/json.rs"]
pub(crate) mod json;
mod random;
mod schedule;
mod task;
mod volume;
#[path = "../../tests/world.rs"]
pub(crate) mod world;
