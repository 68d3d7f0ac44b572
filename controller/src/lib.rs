//! The controller: the API, consensus, the reconcilers and the agents' sessions.
//!
//! [`run`] wires the components together, and passes each only the dependencies that it needs. The listener, the
//! connector, the clock and the source of random numbers are injected, so that a simulation can replace them.
#![forbid(unsafe_code)]

pub mod api;
pub mod backup;
mod client;
mod client_connection;
mod compute;
pub mod config;
mod console;
mod disk_budget;
mod document;
pub mod error;
mod exec_stream;
pub mod feed;
mod job;
pub mod keyring;
pub mod leader;
pub mod limits;
pub mod mail;
mod metrics;
pub mod pacing;
pub mod peer_evidence;
mod prometheus;
pub mod proposer;
pub mod protocol;
pub mod raft;
pub mod reconcile;
pub mod region;
pub mod registry;
pub mod samples;
pub mod services;
pub mod session;
mod set_aside;
mod start;
pub mod store;
mod threads;
pub mod traffic;
mod warning;
pub mod web;
mod wiring;

pub use job::BeforeRound;
pub use services::backup::rebuild;
pub use start::{Environment, Error, run};
pub use threads::Threads;
