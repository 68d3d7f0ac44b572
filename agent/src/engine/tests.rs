//! Tests of the task engine with the simulated container runtime, on paused time.

mod adoption;
mod failure;
mod host;
mod lifecycle;
mod local_restart;
mod resources;
mod standby;
