//! The controller: the API, consensus, the reconcilers and the agents' sessions.
//!
//! [`run`] wires the components together, and passes each only the dependencies that it needs. The listener, the
//! connector, the clock and the source of random numbers are injected, so that a simulation can replace them.
#![forbid(unsafe_code)]

pub mod api;
mod background;
pub mod backup;
pub mod config;
mod console;
pub mod limits;
mod metrics;
pub mod protocol;
pub mod reconcile;
pub mod registry;
pub mod relay;
pub mod services;
pub mod session;
mod spans;
mod start;
pub mod store;
pub mod threads;
pub mod traffic;
pub mod web;
mod wiring;

pub use background::BeforeRound;
pub use services::berth::backup::rebuild;
pub use start::{Environment, Error, run};
pub use threads::Threads;

#[cfg(test)]
#[allow(dead_code, reason = "the tests of Raft use the rest")]
#[path = "../raft/src/tests/harness.rs"]
mod harness;
