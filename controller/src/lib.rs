//! The controller: the API, consensus, the reconcilers and the agents' sessions.
//!
//! [`run`] puts the parts together. Each part is handed what it needs and nothing else; the listener, the connector, the
//! clock and the source of random numbers come from outside, so that a simulation can put its own in.
#![forbid(unsafe_code)]

pub mod acme;
mod alarm_action;
pub mod api;
pub mod archive;
pub mod aws;
pub mod backup;
mod budget;
mod conduit;
pub mod config;
mod console;
pub mod document;
pub mod feed;
pub mod leader;
pub mod limits;
mod line;
pub mod metric_store;
mod metrics;
mod prometheus;
pub mod proposer;
pub mod raft;
pub mod reconcile;
pub mod region;
pub mod samples;
pub mod session;
mod start;
pub mod traffic;
mod web;
mod webhook;
mod wiring;

pub use start::{Environment, Error, run};
