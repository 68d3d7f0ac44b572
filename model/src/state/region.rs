//! Regions: each has tables of its own and sees nothing of the others'.
//!
//! The home region always exists. Any other region exists from the first command that puts something into it until the
//! last thing in it is gone.

use std::sync::Arc;

use super::{Installation, RegionView, State};
use crate::command::Command;
use crate::core::arn::{Scope, region_of};
use crate::core::id::{InstanceId, Region, TaskId};

// === impl Installation ===

impl Installation {
    /// The state of a region, `None` and its name being the deployment's own. One with nothing in it yet is empty.
    pub fn in_region(&self, region: Option<&Region>) -> RegionView {
        match region.filter(|region| !self.is_called(region)) {
            None => Arc::clone(&self.home),
            Some(region) => {
                self.regions.get(region).cloned().unwrap_or_else(|| Arc::new(self.empty_region(region)))
            }
        }
    }

    /// Where something is that is referred to: in the region that an ARN names, otherwise at home.
    pub fn where_is(&self, reference: &str, home: &RegionView) -> RegionView {
        match region_of(reference)
            .filter(|region| !region.is_empty() && !home.is_called(&Region::new(region)))
        {
            None => Arc::clone(home),
            Some(region) => self.in_region(Some(&Region::new(region))),
        }
    }

    /// The state of every region with something in it, the deployment's own first.
    pub fn every_region(&self) -> impl Iterator<Item = &State> {
        std::iter::once(&*self.home).chain(self.regions.values().map(AsRef::as_ref))
    }

    /// A task, in whichever region it is.
    pub fn task_anywhere(&self, id: TaskId) -> Option<&Arc<crate::ecs::task::Task>> {
        self.every_region().find_map(|state| state.task(id))
    }

    /// The state that has this instance.
    pub fn region_of_instance(&self, id: InstanceId) -> Option<&State> {
        self.every_region().find(|state| state.instances.contains_key(&id))
    }
}

// === impl State ===

impl State {
    /// Which region this is the state of; `None` for the deployment's own.
    pub fn region(&self) -> Option<&Region> {
        self.region.as_ref()
    }

    /// What this region's commands have to be in the log.
    pub fn addressed(&self, command: Command) -> Command {
        command.in_region(self.region.as_ref())
    }

    /// Whether this is the name of the deployment's own region.
    pub(crate) fn is_called(&self, region: &Region) -> bool {
        self.scope.region == region.as_str()
    }

    /// A region as it is before anything is in it.
    pub(crate) fn empty_region(&self, region: &Region) -> Self {
        Self {
            revision: self.revision,
            scope: Scope { region: region.to_string(), ..self.scope.clone() },
            region: Some(region.clone()),
            ..Self::default()
        }
    }

    /// Whether nothing is in it that anybody could ask for, and no number of a family that must not be given again.
    pub(crate) fn is_vacant(&self) -> bool {
        // Every member is named: a table that is added has to be thought of here, or what is in it would be lost.
        let Self {
            clusters,
            families,
            instances,
            capacity_providers,
            account_settings,
            parameters,
            secrets,
            security_groups,
            log_groups,
            log_policies,
            elb,
            gateways,
            certificates,
            discovery,
            autoscaling,
            cloudwatch,
            codedeploy,
            volumes,
            ecr,
            asg,
            stacks,
            launch_templates,
            vpcs,
            daemons,
            events,
            schedules,
            sns,
            // In a cluster or of a family, or about something that was.
            task_definitions: _,
            services: _,
            tasks: _,
            protections: _,
            ended_at: _,
            history: _,
            // Not resources.
            revision: _,
            restored_at: _,
            scope: _,
            region: _,
            index: _,
        } = self;
        clusters.is_empty()
            && families.is_empty()
            && instances.is_empty()
            && capacity_providers.is_empty()
            && account_settings.is_empty()
            && parameters.is_empty()
            && secrets.is_empty()
            && security_groups.is_empty()
            && log_groups.is_empty()
            && log_policies.is_empty()
            && elb.is_empty()
            && gateways.is_empty()
            && certificates.is_empty()
            && discovery.is_empty()
            && autoscaling.is_empty()
            && cloudwatch.is_empty()
            && codedeploy.is_empty()
            && volumes.is_empty()
            && ecr.is_empty()
            && asg.is_empty()
            && stacks.is_empty()
            && launch_templates.is_empty()
            && !vpcs.has_resources()
            && daemons.is_empty()
            && events.is_empty()
            && schedules.is_empty()
            && sns.is_empty()
    }
}
