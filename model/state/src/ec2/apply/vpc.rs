//! Applies commands for VPCs and their resources to the state.
//!
//! Requests run in parallel, so the conditions that validation checked are checked again here. If a check fails, the
//! command is rejected as `Stale`. The handler then validates the request against the newer state, which yields the
//! specific error.

use std::sync::Arc;

use berth_types::ec2::security_group::SecurityGroup;
use berth_types::ec2::vpc::{Command, Kind as _, PrefixList, Resource, Spec, Subnet, Vpc};

use crate::apply::{APPLIED, Context};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::ec2::view::vpc::{dependent, ipv6_user, subnet};
use crate::ec2::view::zone::Zones;
use crate::state::State;

pub(crate) fn apply(context: &mut Context<'_>, command: &Command) -> Reply {
    let mut next = context.state.clone();
    for resource in &command.put {
        let current = next.vpcs.resource(&resource.id).map_or(0, |known| known.generation);
        if resource.generation != current {
            return Err(Rejection::Stale { seen: resource.generation, current });
        }
        let stored = Resource { generation: current + 1, ..resource.clone() };
        next.vpcs.resources.insert(resource.id.clone(), Arc::new(stored));
    }
    let is_needed = |id: &String| dependent(&next, id, &command.delete).is_some();
    let is_raced = command.delete.iter().any(|id| next.vpcs.resource(id).is_none() || is_needed(id));
    if is_raced || !command.put.iter().all(|resource| is_consistent(&next, resource)) {
        return Err(Rejection::Stale { seen: 0, current: 1 });
    }
    for id in &command.delete {
        next.vpcs.resources.remove(id);
    }
    next.vpcs.letters.assign(&command.zones, &next.scope.region);
    context.state.vpcs = next.vpcs;
    context.changed(Change::Vpc);
    let changed = command.put.iter().map(|resource| &resource.id).chain(&command.delete);
    for id in changed.filter(|id| Spec::type_of(id) == Some(PrefixList::TYPE)) {
        let users: Vec<_> = context
            .state
            .security_groups
            .values()
            .filter(|group| group.uses_prefix_list(id))
            .cloned()
            .collect();
        for group in users {
            super::put(
                context,
                &SecurityGroup { generation: group.generation + 1, ..SecurityGroup::clone(&group) },
            )?;
        }
    }
    APPLIED
}

/// Records the zone letter (the `a` of `us-east-1a`) assigned to a host's zone. Controllers without VPC support do not
/// record letters, so this function does nothing before the first VPC command.
pub(crate) fn record_zone_letter(context: &mut Context<'_>, zone: &str) {
    let state = &*context.state;
    if state.vpcs.is_empty() || zone.is_empty() || state.vpcs.letters.of(zone).is_some() {
        return;
    }
    let letters = Zones::new(state, &state.asg().drivers).letters().clone();
    if letters != state.vpcs.letters {
        context.state.vpcs.letters = letters;
        context.changed(Change::Vpc);
    }
}

fn is_consistent(state: &State, resource: &Resource) -> bool {
    let exists = |id: &&str| {
        state.vpcs.resource(id).is_some()
            || berth_types::ec2::subnet::is_default(id)
            || subnet(state, id).is_some()
    };
    let is_inside = |vpc_id: &str, vpc: &Vpc| {
        let mut subnets = state.vpcs.all::<Subnet>().filter(|(_, it)| it.vpc_id == vpc_id);
        vpc.cidrs.is_empty()
            || subnets.all(|(_, it)| {
                it.cidr.is_none_or(|own| vpc.cidrs.iter().any(|(_, cidr)| cidr.contains_block(own)))
                    && it.ipv6_cidr().is_none_or(|own| vpc.contains_ipv6(own))
            })
    };
    let vpc_id = if let Spec::Subnet(subnet) = &resource.spec { &subnet.vpc_id } else { &resource.id };
    let strands_task = matches!(&resource.spec, Spec::Subnet(it) if it.ipv6.block.is_none())
        && state.vpcs.get::<Vpc>(vpc_id).is_some_and(|vpc| !vpc.ipv6_cidrs.is_empty())
        && ipv6_user(state, &resource.id).is_some();
    !strands_task
        && resource.spec.references().iter().all(exists)
        && !state.vpcs.resources().any(|other| other.conflicts_with(resource))
        && state.vpcs.get::<Vpc>(vpc_id).is_none_or(|vpc| is_inside(vpc_id, vpc))
}
