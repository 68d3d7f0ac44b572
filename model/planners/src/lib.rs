//! The planners that place no tasks, and the types that they share with the scheduler.
//!
//! A planner turns a view of the state into the commands that move it towards the desired
//! state.
//!
//! A planner is a pure function. It is called for one resource, such as one service. It is not told what changed, and
//! needs no memory across restarts. It does not retry: it returns the time at which it should be called again.
#![forbid(unsafe_code)]
#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

use std::time::Duration;

use berth_state::command::Command;
use berth_types::core::limits::STOPPED_TASKS;
use berth_types::core::time::Timestamp;

pub mod application_autoscaling;
pub mod archive;
pub mod autoscaling;
pub mod cloudwatch;
pub mod condition;
pub mod ecr;
pub mod ecs;
pub mod elbv2;
pub mod events;
pub mod guardduty;
pub mod ingress;
pub mod reboot;
pub mod retention;
pub mod s3;
pub mod schedules;

/// The result of one call of a planner.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The commands to propose, in order. At most [`berth_types::ecs::limits::COMMANDS_PER_PLAN`].
    pub commands: Vec<Command>,
    /// When to plan again even if nothing changes.
    pub next_wake: Option<Timestamp>,
    /// Explanations of the planner's decisions, for operators.
    pub notes: Vec<String>,
}

/// The settings of the planners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// How long a task without a health check has to be RUNNING before it counts as healthy. ECS waits 40 s.
    pub healthy_after: Duration,
    /// How long an instance may go without a heartbeat before it is declared lost.
    pub instance_lost_after: Duration,
    /// How long STOPPED tasks and other finished resources can still be described.
    pub retention: Duration,
    /// The maximum number of STOPPED tasks to retain. If there are more, the oldest are deleted before `retention` has
    /// passed.
    pub stopped_tasks: usize,
    /// The restart delay after the second crash in a row. It doubles with each further crash.
    pub crash_backoff_base: Duration,
    /// The longest restart delay after repeated crashes.
    pub crash_backoff_cap: Duration,
    /// How long a service and its cluster's instances must be unchanged before its tasks are rebalanced.
    pub rebalance_after: Duration,
    /// The maximum number of tasks per cluster that rebalancing moves at the same time.
    pub rebalance_moves: u32,
    /// The installation's feature level, which a region's state does not show.
    pub level: u32,
}

// === impl Plan ===

impl Plan {
    /// Whether the plan has no commands.
    pub fn has_no_commands(&self) -> bool {
        self.commands.is_empty()
    }

    /// Schedules the next call of the planner at `at`, unless an earlier call is already scheduled.
    pub fn wake_at(&mut self, at: Timestamp) {
        self.next_wake = Some(self.next_wake.map_or(at, |earlier| earlier.min(at)));
    }

    /// Merges another plan's commands, notes and wake time into this plan.
    pub fn merge(&mut self, other: Self) {
        self.commands.extend(other.commands);
        self.notes.extend(other.notes);
        if let Some(at) = other.next_wake {
            self.wake_at(at);
        }
    }
}

// === impl Policy ===

impl Policy {
    /// Returns how long a project's new version must run before a healthy task is stopped for it. The default of 12 s
    /// covers a version that exits within ten seconds, and the report of that.
    pub fn proof_time(&self) -> Duration {
        self.healthy_after * 12 / 5
    }
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            healthy_after: Duration::from_secs(5),
            instance_lost_after: Duration::from_secs(10),
            retention: Duration::from_secs(7 * 24 * 3600),
            stopped_tasks: STOPPED_TASKS,
            crash_backoff_base: Duration::from_secs(1),
            crash_backoff_cap: Duration::from_secs(300),
            rebalance_after: Duration::from_secs(15),
            rebalance_moves: 10,
            level: 0,
        }
    }
}

#[cfg(test)]
mod tests;
