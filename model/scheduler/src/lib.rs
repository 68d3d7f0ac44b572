//! Berth's scheduler: decides which tasks start, on which hosts, and which tasks stop.
//!
//! * [`placement`] chooses the host for a task.
//! * [`claims`] says who owns the free room of each host.
//! * [`service`] keeps a service at its desired count, and deploys it.
//! * [`room`] moves and stops tasks for those that fit nowhere, and [`what_if`] asks it about hosts that are not lost yet.
//! * [`queue`] places the jobs that wait for room, and [`run_task`] those that do not wait.
//!
//! Like the model, this crate does no I/O, reads no clock and draws no random number. A planner is a function from the
//! state to commands, which the model's `apply` checks again.
#![forbid(unsafe_code)]
#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

mod claims;
mod deployment;
pub mod drain;
mod eligibility;
pub mod explain;
pub mod gpu;
pub mod interruption;
mod mobility;
pub mod placement;
pub mod prefetch;
pub mod queue;
mod ranking;
pub mod rebalance;
pub mod room;
pub mod run_task;
pub mod scale_in;
pub mod service;
pub mod what_if;

#[cfg(test)]
mod tests;
