//! Read-only queries on the state of EC2.

use std::borrow::Cow;

use crate::core::id::InstanceId;
use crate::ec2::network::{Addressing, Block};
use crate::ec2::security_group::SecurityGroup;
use crate::ecs::container_instance::{ContainerInstance, InstanceStatus};
use crate::state::{Installation, State};

pub mod launch_template;
pub mod network;
pub mod subnet;
pub mod vpc;
pub mod zone;

// === impl State ===

impl State {
    /// Every security group, by id.
    pub fn security_groups(&self) -> impl Iterator<Item = &SecurityGroup> {
        self.security_groups.values().map(AsRef::as_ref)
    }

    /// The security group with this id, or that of the default VPC with this name.
    pub fn security_group(&self, id_or_name: &str) -> Option<&SecurityGroup> {
        let by_id = self.security_groups.get(id_or_name).map(AsRef::as_ref);
        by_id.or_else(|| self.group_named(None, id_or_name))
    }

    /// The security group with this name in a VPC, `None` being the default VPC.
    pub fn group_named(&self, vpc_id: Option<&str>, name: &str) -> Option<&SecurityGroup> {
        let named = self.index.groups_by_name.get(name)?.iter().filter_map(|id| self.security_groups.get(id));
        named.map(AsRef::as_ref).find(|group| group.vpc_id.as_deref() == vpc_id)
    }

    /// As [`Self::security_group`], but also finds the default group of the default VPC while it has no record.
    pub fn group_or_default(&self, id_or_name: &str) -> Option<Cow<'_, SecurityGroup>> {
        self.security_group(id_or_name).map(Cow::Borrowed).or_else(|| {
            let default = SecurityGroup::unchanged_default();
            let is_meant = default.id == id_or_name || default.name == id_or_name;
            (is_meant && self.security_group(&default.name).is_none()).then_some(Cow::Owned(default))
        })
    }
}

// === impl Addressing ===

impl Addressing {
    /// The block that an instance gets: its own if it has one, else a free one. `None`: all are in use.
    ///
    /// One that an instance had which is not forgotten yet is the last resort: its host may not know that it is over.
    /// Where the search begins follows from the instance's id, so that instances that register at the same time seldom
    /// want the same block.
    pub fn choose(&self, state: &Installation, instance: InstanceId) -> Option<Block> {
        let known = state.region_of_instance(instance).and_then(|state| state.instance(instance));
        let own = known.and_then(|known| known.network).map(|place| place.block);
        if let Some(own) = own.filter(|own| self.range.holds(*own)) {
            return Some(own);
        }
        let others = |(id, block)| (id != instance).then_some(block);
        let remembered: Vec<Block> = state.blocks_remembered().filter_map(others).collect();
        let used: Vec<Block> = state.blocks_in_use().filter_map(others).collect();
        self.first_beside(instance, &remembered).or_else(|| self.first_beside(instance, &used))
    }
}

// === impl Installation ===

impl Installation {
    /// The blocks that may not be given to others, over all regions, and whose they are.
    pub fn blocks_in_use(&self) -> impl Iterator<Item = (InstanceId, Block)> {
        self.every_region().flat_map(|region| {
            let held = region.instances().filter(|instance| region.holds_block(instance));
            held.filter_map(|instance| Some((instance.id, instance.network?.block)))
        })
    }

    /// The blocks of all instances that are not forgotten, over all regions, and whose they are.
    fn blocks_remembered(&self) -> impl Iterator<Item = (InstanceId, Block)> {
        let instances = self.every_region().flat_map(State::instances);
        instances.filter_map(|instance| Some((instance.id, instance.network?.block)))
    }
}

impl State {
    /// Whether a task with an address of its block may be there.
    fn holds_block(&self, instance: &ContainerInstance) -> bool {
        instance.status != InstanceStatus::Inactive
            || self.tasks_on(instance.id).any(|task| !task.is_stopped())
    }
}
