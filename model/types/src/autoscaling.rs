//! EC2 Auto Scaling: groups, their machines, and the machine types and images that the machine drivers offer.
//!
//! Every step in a machine's lifecycle is written to the Raft log before a driver is called, so a new leader can resume
//! that step.

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use crate::core::name_map::NameMap;

pub mod activity;
mod command;
pub mod driver;
pub mod group;
pub mod limits;
pub mod machine;
pub mod refresh;
pub mod scaling;
pub mod tuning;

pub use activity::Activity;
pub use command::{Command, Launch, Retire, SetDesired, Step};
pub use driver::{Driver, Drivers, Shape};
pub use group::{Group, Status};
pub use machine::Machine;
pub use refresh::Refresh;

/// The feature level that introduced Auto Scaling groups, launch templates, capacity provider strategies and managed
/// daemons.
pub const LEVEL: u32 = 15;

/// The container instance attribute that holds the name of the host's Auto Scaling group.
pub const GROUP_ATTRIBUTE: &str = "berth.autoscaling-group";

/// The EC2 Auto Scaling state of one region. Maps are keyed by group name unless documented otherwise.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    pub groups: NameMap<Arc<Group>>,
    pub statuses: NameMap<Arc<Status>>,
    /// The machines, keyed by group name and machine id.
    pub machines: OrdMap<(String, String), Arc<Machine>>,
    /// The scaling activities of each group, oldest first.
    pub activities: NameMap<Vector<Activity>>,
    /// The instance refreshes of each group, oldest first. Only the last one can be in progress.
    pub refreshes: NameMap<Vector<Refresh>>,
    /// Scaling policies and scheduled actions.
    pub scaling: scaling::Tables,
    /// The machine drivers. They are stored only in the installation's home region.
    pub drivers: Drivers,
}

// === impl Tables ===

impl Tables {
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.drivers.is_empty()
    }

    pub fn group(&self, name: &str) -> Option<&Arc<Group>> {
        self.groups.get(name)
    }

    /// Returns all Auto Scaling groups, ordered by name.
    pub fn groups(&self) -> impl Iterator<Item = &Arc<Group>> {
        self.groups.values()
    }

    /// Returns the status that the planner has recorded for a group.
    pub fn status(&self, group: &str) -> Option<&Arc<Status>> {
        self.statuses.get(group)
    }

    /// Returns the machines of a group, ordered by id.
    pub fn machines_of<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Arc<Machine>> {
        let from = (group.to_owned(), String::new());
        self.machines.range(from..).take_while(move |(key, _)| key.0 == group).map(|(_, machine)| machine)
    }

    /// Returns the machines of all groups.
    pub fn machines(&self) -> impl Iterator<Item = &Arc<Machine>> {
        self.machines.values()
    }

    /// Finds a machine by id, in any group.
    pub fn machine(&self, id: &str) -> Option<&Arc<Machine>> {
        self.groups.keys().find_map(|group| self.machines.get(&(group.clone(), id.to_owned())))
    }

    /// Returns the scaling activities of a group, newest first.
    pub fn activities(&self, group: &str) -> impl Iterator<Item = &Activity> {
        self.activities.get(group).into_iter().flat_map(|all| all.iter().rev())
    }

    /// Returns the instance refreshes of a group, newest first.
    pub fn refreshes(&self, group: &str) -> impl Iterator<Item = &Refresh> {
        self.refreshes.get(group).into_iter().flat_map(|all| all.iter().rev())
    }

    /// Returns the group's instance refresh that is in progress, if any.
    pub fn active_refresh(&self, group: &str) -> Option<&Refresh> {
        self.refreshes(group).next().filter(|refresh| refresh.ended.is_none())
    }
}
