//! The commands that change Auto Scaling groups and their machines.
//!
//! A command with a `generation` is rejected as stale if the group has changed since the command was planned.

use serde::{Deserialize, Serialize};

use super::driver::{Driver, Failure};
use super::group::Group;
use super::machine::{Cause, Machine};
use super::refresh::{Outcome, Refresh};
use super::scaling;
use crate::core::id::{ClusterName, Generation, InstanceId};
use crate::core::time::Timestamp;

/// A change to the EC2 Auto Scaling state. `.into()` wraps it in the top-level command for the Raft log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a group if its `generation` is 0. Otherwise replaces the stored group, which must have that generation.
    /// Also clears any launch backoff.
    PutGroup(Box<Group>),
    /// Removes a group that has no machines, with its activities, refreshes, policies and scheduled actions.
    RemoveGroup(String),
    /// Sets a group's desired capacity, and optionally its minimum and maximum size.
    SetDesired(SetDesired),
    /// Adds machines to a group, in the `Planned` phase.
    Launch(Launch),
    /// Marks machines for removal, and starts an activity for each.
    Retire(Retire),
    /// Sets or removes scale-in protection.
    Protect {
        group: String,
        /// The machines' ids.
        machines: Vec<String>,
        is_protected: bool,
    },
    /// Records a lifecycle step of one machine. Changes nothing if the machine's phase does not allow the step.
    Step {
        group: String,
        /// The machine's id.
        machine: String,
        step: Step,
    },
    /// Starts an instance refresh, unless one is in progress.
    StartRefresh { group: String, refresh: Box<Refresh> },
    /// Ends the instance refresh in progress. A machine that the refresh marked for removal stays in service if it has
    /// not started draining.
    EndRefresh {
        group: String,
        /// The id of the instance refresh.
        id: String,
        outcome: Outcome,
        /// Why the refresh failed, if it did.
        reason: Option<String>,
    },
    /// Records the planner's findings in the group's `Status`.
    Note {
        group: String,
        /// The cluster that new machines join. See `Status::cluster`.
        cluster: Option<ClusterName>,
        /// The machine whose tasks would all fit on the other machines, and when that became true. See
        /// `Status::candidate`.
        candidate: Option<(String, Timestamp)>,
    },
    /// Changes a scaling policy or a scheduled action.
    Scaling(scaling::Command),
    /// Records the machine types and images that a driver offers. Valid only in the installation's home region.
    PutDriver(Box<Driver>),
    /// Removes a driver that was dropped from the configuration. Valid only in the installation's home region.
    RemoveDriver(String),
}

/// A change to a group's desired capacity, and optionally to its minimum and maximum size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetDesired {
    pub group: String,
    /// The Auto Scaling group's generation (change counter) when the decision was made.
    pub generation: Generation,
    /// The new `MinSize` and `MaxSize`, if they change.
    pub bounds: Option<(u32, u32)>,
    /// The new `DesiredCapacity`. It is clamped to the group's minimum and maximum size.
    pub desired: u32,
    /// The reason for the change, as a sentence. Subsequent scaling activities show it as their cause.
    pub cause: String,
}

/// A decision to launch new machines in a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    pub group: String,
    /// The group generation on which the decision was based.
    pub generation: Generation,
    pub machines: Vec<Machine>,
    /// The new `DesiredCapacity`.
    pub desired: u32,
    /// The reason for the launch, as a sentence.
    pub cause: String,
}

/// A decision to remove machines from a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retire {
    pub group: String,
    /// The Auto Scaling group's generation (change counter) when the decision was made.
    pub generation: Generation,
    /// The machines' ids.
    pub machines: Vec<String>,
    /// The new `DesiredCapacity`. If it is unchanged, the removed machines are replaced.
    pub desired: u32,
    /// The category of the reason for the removal.
    pub cause: Cause,
    /// The reason for the removal, as a sentence.
    pub reason: String,
}

/// A step in the lifecycle of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The driver's `create` is about to be called with this join token.
    Creating {
        /// The id of the join token.
        join_token: String,
    },
    /// The driver has created the machine.
    Created {
        /// The id that the driver assigned to the machine.
        driver_id: String,
        /// The machine's address, if the driver reported one.
        address: Option<String>,
    },
    /// The driver's `create` call failed.
    CreateFailed(Failure),
    /// The machine stopped before it joined, or did not join in time. The string gives the reason.
    LaunchFailed(String),
    /// The end of the console output of a machine that did not join.
    Console(String),
    /// The machine's agent has registered.
    Joined {
        /// The container instance that the agent registered.
        instance: InstanceId,
        /// The capacity provider that the container instance belongs to, if any.
        provider: Option<String>,
    },
    /// The machine's capacity provider has changed.
    Assign(Option<String>),
    /// The machine's container instance starts draining.
    Drain {
        /// The time at which any tasks still on the machine are stopped.
        deadline: Timestamp,
    },
    /// The machine's removal is cancelled, for the given reason.
    Keep(String),
    /// The driver's `delete` is about to be called.
    Delete,
    /// The driver's `delete` call failed.
    DeleteFailed(Failure),
    /// The driver reports that the machine was deleted, so its container instance is deregistered.
    Gone,
}

// === impl Command ===

impl Command {
    /// Returns whether the command is installation-wide, and so is rejected outside the home region.
    pub fn is_installation_wide(&self) -> bool {
        matches!(self, Self::PutDriver(_) | Self::RemoveDriver(_))
    }
}
