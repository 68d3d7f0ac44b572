//! EC2 Auto Scaling: groups, their machines, and what the machine drivers offer.
//!
//! Every step of a machine's life is in the log before a driver is called, so a new leader resumes it.

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

pub mod activity;
pub(crate) mod apply;
mod command;
pub mod driver;
pub mod group;
pub mod limits;
pub mod machine;
pub mod plan;
pub mod refresh;
pub mod scaling;
pub mod tuning;
pub mod validate;
pub mod view;

pub use activity::Activity;
pub use command::{Command, Launch, Retire, SetDesired, Step};
pub use driver::{Driver, Drivers, Shape};
pub use group::{Group, Status};
pub use machine::Machine;
pub use refresh::Refresh;

/// The feature level of groups, launch templates, capacity provider strategies and managed daemons.
pub const LEVEL: u32 = 15;

/// The attribute with the name of a host's group.
pub(crate) const GROUP_ATTRIBUTE: &str = "berth.autoscaling-group";

/// See the module. Maps are keyed by group name unless they say otherwise.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tables {
    pub(crate) groups: OrdMap<String, Arc<Group>>,
    pub(crate) statuses: OrdMap<String, Arc<Status>>,
    /// By group and id.
    pub(crate) machines: OrdMap<(String, String), Arc<Machine>>,
    /// Oldest first.
    pub(crate) activities: OrdMap<String, Vector<Activity>>,
    /// Oldest first. Only the last one can be active.
    pub(crate) refreshes: OrdMap<String, Vector<Refresh>>,
    /// Scaling policies and scheduled actions.
    pub scaling: scaling::Tables,
    /// Only the deployment's own region has them.
    pub drivers: Drivers,
}

// === impl Tables ===

impl Tables {
    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.drivers.is_empty()
    }

    /// A group by its name.
    pub fn group(&self, name: &str) -> Option<&Arc<Group>> {
        self.groups.get(name)
    }

    /// All groups, by name.
    pub fn groups(&self) -> impl Iterator<Item = &Arc<Group>> {
        self.groups.values()
    }

    /// What the planner has recorded about a group.
    pub fn status(&self, group: &str) -> Option<&Arc<Status>> {
        self.statuses.get(group)
    }

    /// The machines of a group, by id.
    pub fn machines_of<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Arc<Machine>> {
        let from = (group.to_owned(), String::new());
        self.machines.range(from..).take_while(move |(key, _)| key.0 == group).map(|(_, machine)| machine)
    }

    /// The machines of all groups.
    pub fn machines(&self) -> impl Iterator<Item = &Arc<Machine>> {
        self.machines.values()
    }

    /// A machine of any group.
    pub fn machine(&self, id: &str) -> Option<&Arc<Machine>> {
        self.groups.keys().find_map(|group| self.machines.get(&(group.clone(), id.to_owned())))
    }

    /// The activities of a group, newest first.
    pub fn activities(&self, group: &str) -> impl Iterator<Item = &Activity> {
        self.activities.get(group).into_iter().flat_map(|all| all.iter().rev())
    }

    /// The instance refreshes of a group, newest first.
    pub fn refreshes(&self, group: &str) -> impl Iterator<Item = &Refresh> {
        self.refreshes.get(group).into_iter().flat_map(|all| all.iter().rev())
    }

    /// The instance refresh that is in progress.
    pub fn active_refresh(&self, group: &str) -> Option<&Refresh> {
        self.refreshes(group).next().filter(|refresh| refresh.ended.is_none())
    }
}
