//! Berth's scheduler: decides which tasks start, on which hosts, and which tasks stop.
//!
//! * [`placement`] chooses the host for a task.
//! * [`claims`] says who owns the free room of each host.
//! * [`service`] keeps a service at its desired count, and deploys it.
//! * [`room`] chooses the tasks that leave for those that fit nowhere, and [`what_if`] asks it about hosts that are not lost yet.
//! * [`queue`] places the jobs that wait for room, and [`run_task`] those that do not wait.
//!
//! # Who stops a task
//!
//! Only a service's own planner stops its tasks, apart from `StopTask` and a user's commands on hosts and volumes. Anything
//! else records in the state that a task should leave, and the planner decides at the moment of the stop. `tests/tidy` checks this.
//!
//! | [`service::Cause`] | Who asks | What it records | What holds the stop back | Until |
//! |---|---|---|---|---|
//! | Move | Spreading, evening out, making room | A replacement that names the task | A replacement that is not healthy, protection, the group | |
//! | Priority | Making room | The task's heir | An heir that is not prepared or not entitled, protection, the group. For an extra task, the minimum | |
//! | Evacuation | The verdict on a host | The withdrawal | The minimum, a replacement that is not prepared, its backoff, protection, the group | |
//! | Drain | An operator, consolidation | The host's status | The same, except protection | The drain's deadline |
//! | Reboot | A reboot, a shutdown | The phase | The same as for a drain | The phase `Stopping` |
//! | Spot | An operator, the Spot hours | The host's attribute | The same as for a drain, except the group | The end of the notice |
//! | Quarantine | A finding | Its record | Fewer than half of the tasks would be healthy | Never: it is declined |
//!
//! `mobility::obstacle`, in the state's views, says which tasks may be asked to move. `handover` says which may be asked to give way.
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
mod flapping;
pub mod gpu;
mod handover;
pub mod interruption;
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
