//! The library that the test binaries share: a fleet of real processes, the simulated hosts that it runs on, and ways
//! to inspect it.
//!
//! The harness observes Berth only from outside, through its CLI, its gRPC API, its log files and Docker.
#![forbid(unsafe_code)]

pub mod harness;
