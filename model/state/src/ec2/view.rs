//! Read-only queries on the state of EC2.

use std::borrow::Cow;

use berth_types::core::id::InstanceId;
use berth_types::ec2::network::{Addressing, AddressingFlags, Block, InitialAddressing};
use berth_types::ec2::security_group::SecurityGroup;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};

use crate::state::{Installation, State};

pub mod launch_template;
pub mod network;
pub mod subnet;
pub mod vpc;
pub mod zone;

// === impl State ===

impl State {
    /// Returns all security groups, ordered by id.
    pub fn security_groups(&self) -> impl Iterator<Item = &SecurityGroup> {
        self.security_groups.values().map(AsRef::as_ref)
    }

    /// Returns the security group with this id, or else the group with this name in the default VPC.
    pub fn security_group(&self, id_or_name: &str) -> Option<&SecurityGroup> {
        let by_id = self.security_groups.get(id_or_name).map(AsRef::as_ref);
        by_id.or_else(|| self.group_named(None, id_or_name))
    }

    /// Returns the security group with this name in a VPC. A `vpc_id` of `None` means the default VPC.
    pub fn group_named(&self, vpc_id: Option<&str>, name: &str) -> Option<&SecurityGroup> {
        let named = self.index.groups_by_name.get(name)?.iter().filter_map(|id| self.security_groups.get(id));
        named.map(AsRef::as_ref).find(|group| group.vpc_id.as_deref() == vpc_id)
    }

    /// Looks up a group like [`Self::security_group`], but also finds the default VPC's default group while it is not
    /// stored yet.
    pub fn group_or_default(&self, id_or_name: &str) -> Option<Cow<'_, SecurityGroup>> {
        self.security_group(id_or_name).map(Cow::Borrowed).or_else(|| {
            let default = SecurityGroup::initial_default();
            let is_meant = default.id == id_or_name || default.name == id_or_name;
            (is_meant && self.security_group(&default.name).is_none()).then_some(Cow::Owned(default))
        })
    }
}

// === impl Installation ===

impl Installation {
    /// Returns the address blocks that are in use in any region, each with the instance that holds it.
    pub fn blocks_in_use(&self) -> impl Iterator<Item = (InstanceId, Block)> {
        self.every_region().flat_map(|region| {
            let held = region.instances().filter(|instance| region.holds_block(instance));
            held.filter_map(|instance| Some((instance.id, instance.network?.block)))
        })
    }

    /// Returns an instance other than `own`, in any region, that holds addresses of `block`.
    pub(crate) fn other_holder(&self, block: Block, own: InstanceId) -> Option<InstanceId> {
        self.every_region().find_map(|region| {
            let others = region.index.instances_overlapping(block).filter(|id| *id != own);
            others.filter(|id| region.instance(*id).is_some_and(|other| region.holds_block(other))).min()
        })
    }

    /// Chooses the address block for an instance: its current block if it has one, otherwise a free block. Returns
    /// `None` if all blocks are in use.
    ///
    /// A deregistered instance may still be in the state. Its block is chosen only as a last resort, because its host
    /// may not know of the deregistration. The search starts at an offset derived from the instance id, so instances
    /// that register concurrently rarely choose the same block.
    pub fn choose_block(&self, addressing: &Addressing, instance: InstanceId) -> Option<Block> {
        let known = self.region_of_instance(instance).and_then(|region| region.instance(instance));
        let own = known.and_then(|known| known.network).map(|place| place.block);
        if let Some(own) = own.filter(|own| addressing.range.contains_block(*own)) {
            return Some(own);
        }
        let is_unrecorded = |block: &Block| {
            self.every_region()
                .flat_map(|region| region.index.instances_overlapping(*block))
                .all(|id| id == instance)
        };
        let is_released = |block: &Block| self.other_holder(*block, instance).is_none();
        let candidates = || addressing.candidate_blocks(instance);
        candidates().find(is_unrecorded).or_else(|| {
            // A second search of a full range is slow, and can only find a block that was released.
            let has_released = |region: &State| region.instances().any(|it| !region.holds_block(it));
            if self.every_region().any(has_released) { candidates().find(is_released) } else { None }
        })
    }

    /// Returns the configuration of the task network of `state`. If the flags do not fit the recorded range or block
    /// size, both keep their recorded values.
    pub fn addressing(&self, flags: &AddressingFlags) -> Addressing {
        let base = match self.initial_addressing {
            Some(InitialAddressing { range, block_prefix, overlay_only }) => {
                Addressing { range, block_prefix, overlay_only, encrypted: false }
            }
            None => Addressing::ORIGINAL,
        };
        let addressing = flags.over(base);
        match addressing.validation_error() {
            Some(_) => Addressing { range: base.range, block_prefix: base.block_prefix, ..addressing },
            None => addressing,
        }
    }
}

impl State {
    /// Returns whether an instance's address block is in use: the instance is still registered, or has a task that has
    /// not stopped.
    fn holds_block(&self, instance: &ContainerInstance) -> bool {
        instance.status != InstanceStatus::Inactive
            || self.tasks_on(instance.id).any(|task| !task.is_stopped())
    }
}

#[cfg(test)]
mod tests;
