//! The commands of groups and machines.
//!
//! A command with a `generation` is rejected as stale if the group has changed since it was decided.

use serde::{Deserialize, Serialize};

use super::driver::{Driver, Failure};
use super::group::Group;
use super::machine::{Cause, Machine};
use super::refresh::{Outcome, Refresh};
use super::scaling;
use crate::core::id::{ClusterName, Generation, InstanceId};
use crate::core::time::Timestamp;

/// A change of these tables. `.into()` gives the log's command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a group if its `generation` is 0, and otherwise replaces the group of that generation. It ends a launch backoff.
    PutGroup(Box<Group>),
    /// Removes a group that has no machines, with its activities, refreshes, policies and scheduled actions.
    RemoveGroup(String),
    /// Changes the sizes of a group.
    SetDesired(SetDesired),
    /// Adds planned machines.
    Launch(Launch),
    /// Marks machines for removal, and starts an activity for each.
    Retire(Retire),
    /// Sets or removes scale-in protection.
    Protect {
        /// The group.
        group: String,
        /// The machines' ids.
        machines: Vec<String>,
        /// The new value.
        is_protected: bool,
    },
    /// Records a step of one machine. It changes nothing if the machine is not in a phase that allows it.
    Step {
        /// The group.
        group: String,
        /// The machine's id.
        machine: String,
        /// What happened.
        step: Step,
    },
    /// Starts an instance refresh, unless one is in progress.
    StartRefresh {
        /// The group.
        group: String,
        /// The refresh.
        refresh: Box<Refresh>,
    },
    /// Ends the active refresh. Machines that it has marked and that are not draining yet stay.
    EndRefresh {
        /// The group.
        group: String,
        /// The refresh's id.
        id: String,
        /// How it ends.
        outcome: Outcome,
        /// Why it failed.
        reason: Option<String>,
    },
    /// Records the planner's findings.
    Note {
        /// The group.
        group: String,
        /// See `Status::cluster`.
        cluster: Option<ClusterName>,
        /// See `Status::candidate`.
        candidate: Option<(String, Timestamp)>,
    },
    /// Changes a scaling policy or a scheduled action.
    Scaling(scaling::Command),
    /// Records what a driver offers. Only in the deployment's own region.
    PutDriver(Box<Driver>),
    /// Removes a driver that is no longer configured. Only in the deployment's own region.
    RemoveDriver(String),
}

/// New sizes of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetDesired {
    /// The group.
    pub group: String,
    /// The generation that it was decided from.
    pub generation: Generation,
    /// The new `MinSize` and `MaxSize`, if they change.
    pub bounds: Option<(u32, u32)>,
    /// The new `DesiredCapacity`. It is clamped to the bounds.
    pub desired: u32,
    /// Why, as a sentence. The next activities show it.
    pub cause: String,
}

/// New machines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    /// The group.
    pub group: String,
    /// The generation that it was decided from.
    pub generation: Generation,
    /// The machines.
    pub machines: Vec<Machine>,
    /// The new `DesiredCapacity`.
    pub desired: u32,
    /// Why, as a sentence.
    pub cause: String,
}

/// Machines to remove.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retire {
    /// The group.
    pub group: String,
    /// The generation that it was decided from.
    pub generation: Generation,
    /// The machines' ids.
    pub machines: Vec<String>,
    /// The new `DesiredCapacity`. If it stays, the machines are replaced.
    pub desired: u32,
    /// The kind of reason.
    pub cause: Cause,
    /// Why, as a sentence.
    pub reason: String,
}

/// A step in the life of a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// `create` is about to be called with this join token.
    Creating {
        /// The token's id.
        join_token: String,
    },
    /// The driver has created it.
    Created {
        /// The driver's id of it.
        driver_id: String,
        /// Its address.
        address: Option<String>,
    },
    /// `create` failed.
    CreateFailed(Failure),
    /// It stopped before it joined, or did not join in time. The text says which.
    LaunchFailed(String),
    /// The end of the console output of a machine that did not join.
    Console(String),
    /// Its agent has registered.
    Joined {
        /// Its container instance.
        instance: InstanceId,
        /// Its capacity provider.
        provider: Option<String>,
    },
    /// Its capacity provider has changed.
    Assign(Option<String>),
    /// Its container instance starts to drain.
    Drain {
        /// When the remaining tasks are stopped.
        deadline: Timestamp,
    },
    /// It is not removed after all, for this reason.
    Keep(String),
    /// `delete` is about to be called.
    Delete,
    /// `delete` failed.
    DeleteFailed(Failure),
    /// The driver reports it gone. Its container instance is deregistered.
    Gone,
}

// === impl Command ===

impl Command {
    /// Whether it is rejected in another region than the deployment's own.
    pub(crate) fn is_of_deployment(&self) -> bool {
        matches!(self, Self::PutDriver(_) | Self::RemoveDriver(_))
    }
}
