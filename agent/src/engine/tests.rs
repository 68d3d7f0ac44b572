//! Tests of the task engine with the simulated container runtime, on paused time.

mod adoption;
mod failure;
mod host;
mod lifecycle;
mod resources;
mod standby;
