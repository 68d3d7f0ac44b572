//! Regions. Each region has separate tables and cannot see those of other regions.
//!
//! The home region always exists. Any other region exists from the first command that stores a resource in it until its
//! last resource is deleted.

use std::sync::Arc;

use berth_types::core::arn::{Scope, region_of};
use berth_types::core::id::{InstanceId, Region, TaskId};

use super::{Installation, RegionView, State};
use crate::command::Command;

// === impl Installation ===

impl Installation {
    /// Returns the state of a region. `None` selects the home region, as does its name. A region without resources
    /// yields an empty state.
    pub fn in_region(&self, region: Option<&Region>) -> RegionView {
        match region.filter(|region| !self.is_region_named(region)) {
            None => Arc::clone(&self.home),
            Some(region) => {
                self.regions.get(region).cloned().unwrap_or_else(|| Arc::new(self.empty_region(region)))
            }
        }
    }

    /// Returns the region that holds a referenced resource: the region in `reference` if it is an ARN with a region,
    /// and otherwise `home`.
    pub fn region_of_reference(&self, reference: &str, home: &RegionView) -> RegionView {
        match region_of(reference)
            .filter(|region| !region.is_empty() && !home.is_region_named(&Region::new(region)))
        {
            None => Arc::clone(home),
            Some(region) => self.in_region(Some(&Region::new(region))),
        }
    }

    /// Returns the home region, followed by every other region that has resources.
    pub fn every_region(&self) -> impl Iterator<Item = &State> {
        std::iter::once(&**self.home).chain(self.regions.values().map(AsRef::as_ref))
    }

    /// Looks up a task in all regions.
    pub fn task_anywhere(&self, id: TaskId) -> Option<&Arc<berth_types::ecs::task::Task>> {
        self.every_region().find_map(|state| state.task(id))
    }

    /// Returns the state of the region that contains this container instance.
    pub fn region_of_instance(&self, id: InstanceId) -> Option<&State> {
        self.every_region().find(|state| state.instances.contains_key(&id))
    }
}

// === impl State ===

impl State {
    /// Returns the region that this state belongs to, or `None` for the home region.
    pub fn region(&self) -> Option<&Region> {
        self.region.as_ref()
    }

    /// Addresses `command` to this region, which is required before the command is proposed to the log.
    pub fn addressed(&self, command: Command) -> Command {
        command.in_region(self.region.as_ref())
    }

    /// Returns whether `region` is the name of this state's region.
    pub(crate) fn is_region_named(&self, region: &Region) -> bool {
        self.scope.region == region.as_str()
    }

    /// Creates the initial, empty state of `region`.
    pub(crate) fn empty_region(&self, region: &Region) -> Self {
        Self {
            revision: self.revision,
            scope: Scope { region: region.to_string(), ..self.scope.clone() },
            region: Some(region.clone()),
            grace: self.grace,
            ..Self::default()
        }
    }
}
