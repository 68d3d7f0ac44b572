//! Tasks in VPCs: choosing a task's subnet and address, and resolving the CIDR blocks of security group rules to
//! addresses.
//!
//! Tasks that have not stopped have unique addresses within a region, even across VPCs.

use core::net::Ipv4Addr;
use std::collections::BTreeSet;

use berth_proto::AwsName as _;
use berth_proto::ecs::v1 as pb;
use berth_types::core::id::TaskId;
use berth_types::ec2::ipv6::CAPABILITY;
use berth_types::ec2::network::{Block, HOST_NETWORKS, Interface, Ipv6Source, Source, is_private};
use berth_types::ec2::security_group::Ipv6Block;
use berth_types::ec2::vpc::{Subnet, Vpc};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::task::Task;

use super::subnet::includes;
use super::vpc::{self, SubnetInfo};
use crate::state::State;

#[cfg(test)]
mod tests;

/// The number of addresses at the start of a subnet that no task gets. The subnet's last address is reserved too.
/// Source: VPC user guide, "Subnet CIDR blocks".
const RESERVED: u32 = 4;

/// Returns the subnet that a task is in. Returns `None` if the task has no `awsvpc` configuration, or if Berth issued
/// none of its subnet ids.
pub fn subnet_of(view: &State, task: &Task) -> Option<SubnetInfo> {
    match &task.scheduling.interface {
        Some(interface) => vpc::subnet(view, &interface.subnet_id),
        None => choose_subnet(view, task),
    }
}

/// Builds the network interface for a task that is being placed. Returns `None` if the task needs no VPC support, as in
/// an unmodified default subnet.
pub(crate) fn interface(view: &State, task: &Task) -> Option<Interface> {
    let subnet = subnet_needing_vpc_support(view, task)?;
    let source = match subnet.cidr.filter(|_| !subnet.is_default_vpc) {
        None => Source::Instance("The subnet is in the default VPC.".to_owned()),
        Some(cidr) => match cidr_conflict(view, &subnet.vpc_id, cidr) {
            Some(reason) => Source::Instance(reason),
            None => free_address(view, cidr, task.id).map_or_else(
                || Source::Instance(format!("The subnet's block {cidr} has no free address.")),
                Source::Subnet,
            ),
        },
    };
    let vpc_id = if subnet.is_default_vpc { String::new() } else { subnet.vpc_id };
    let ipv6 = subnet.ipv6_cidr.map(|cidr| ipv6_source(view, task, cidr));
    Some(Interface { vpc_id, subnet_id: subnet.id, cidr: subnet.cidr, source, ipv6 })
}

/// Returns whether a task needs an agent that supports VPCs.
pub(crate) fn needs_vpc_support(view: &State, task: &Task) -> bool {
    subnet_needing_vpc_support(view, task).is_some()
}

/// Returns the reason why a subnet's new tasks must get addresses from the task network instead of the subnet's block
/// `cidr`, or `None` if they can use `cidr`.
pub fn cidr_conflict(view: &State, vpc_id: &str, cidr: Block) -> Option<String> {
    let whole = vpc_block(view, vpc_id, cidr).unwrap_or(cidr);
    if !is_private(whole) {
        return Some(format!("The VPC's block {whole} is not a private range."));
    }
    if let Some(network) = host_network(view, whole) {
        return Some(format!("The VPC's block {whole} overlaps {network}, which hosts use."));
    }
    let other = &tasks_with_address_in(view, whole)
        .find(|task| !task.is_stopped())?
        .scheduling
        .interface
        .as_ref()?
        .vpc_id;
    (other != vpc_id).then(|| format!("The VPC's block {whole} is in use by tasks of {other}."))
}

/// Returns the VPC's CIDR block that contains `inner`.
pub fn vpc_block(view: &State, vpc_id: &str, inner: Block) -> Option<Block> {
    view.vpcs()
        .get::<Vpc>(vpc_id)?
        .cidrs
        .iter()
        .map(|(_, cidr)| *cidr)
        .find(|cidr| cidr.contains_block(inner))
}

/// Resolves the CIDR block of a security group rule to the addresses that it matches: the block itself, and the
/// addresses of tasks whose subnet is in this VPC and lies within the block. The block itself is left out if it covers
/// subnets of the VPC and also overlaps a network that hosts use. `vpc_id` is empty for the default VPC.
pub fn resolve_rule_cidr(view: &State, vpc_id: &str, block: Block) -> Vec<Block> {
    let mut subnets = view.vpcs().all::<Subnet>();
    if !subnets.any(|(_, subnet)| subnet.cidr.is_some_and(|cidr| block.contains_block(cidr))) {
        return vec![block];
    }
    let literal = (!is_ambiguous(view, vpc_id, block)).then_some(block);
    let member = |task: &Task| {
        let interface = task.scheduling.interface.as_ref().filter(|it| it.vpc_id == vpc_id)?;
        let address = task
            .observed
            .address
            .filter(|_| interface.cidr.is_some_and(|cidr| block.contains_block(cidr)))?;
        literal.is_none_or(|literal| !literal.contains(address)).then(|| Block::containing(address, 32))
    };
    let members = view.tasks().filter(|task| !task.is_stopped()).filter_map(|task| member(task));
    members.chain(literal).collect()
}

/// Returns whether a CIDR block is part of a VPC and also overlaps a network that hosts use.
pub(crate) fn is_ambiguous(view: &State, vpc_id: &str, block: Block) -> bool {
    vpc_block(view, vpc_id, block).is_some() && host_network(view, block).is_some()
}

/// Returns the security groups of tasks with this configuration. In a VPC other than the default one, naming no group
/// selects that VPC's default group.
pub fn groups(view: &State, given: &pb::AwsVpcConfiguration) -> Vec<String> {
    let vpc_id = vpc::vpc_of_subnets(view, given.subnets.iter().map(String::as_str));
    if given.security_groups.is_empty() && vpc_id != vpc::default_vpc_id(view) {
        return vec![vpc::default_group(view, &vpc_id)];
    }
    given.security_groups.clone()
}

/// A host without IPv6 still runs the task, because most applications in dual-stack subnets need only IPv4.
fn ipv6_source(view: &State, task: &Task, cidr: Ipv6Block) -> Ipv6Source {
    let (name, scope) = (pb::SettingName::DualStackIpv6.aws_name(), view.scope());
    let root = format!("arn:{}:iam::{}:root", scope.partition, scope.account);
    let setting = view.account_setting(Some(&root), name).or_else(|| view.account_setting(None, name));
    if setting == Some("disabled") {
        Ipv6Source::Unavailable(format!("The account setting {name} is disabled."))
    } else if view.instance(task.instance).is_some_and(|host| host.has_attribute(CAPABILITY)) {
        Ipv6Source::Subnet(cidr)
    } else {
        Ipv6Source::Unavailable(format!(
            "The host lacks {CAPABILITY}: IPv6 is disabled, or its agent is too old."
        ))
    }
}

fn subnet_needing_vpc_support(view: &State, task: &Task) -> Option<SubnetInfo> {
    if !view.vpcs().has_resources() {
        return None;
    }
    choose_subnet(view, task).filter(|subnet| subnet.cidr.is_some() || !subnet.has_egress)
}

/// Chooses one of a task's subnets, preferring those in the zone of the task's host. Ties are broken by task id, which
/// spreads tasks over the subnets.
fn choose_subnet(view: &State, task: &Task) -> Option<SubnetInfo> {
    let given = task.network.as_ref()?.subnets.iter().filter_map(|id| vpc::subnet(view, id));
    let host = view.instance(task.instance);
    let rank = |subnet: &SubnetInfo| {
        let is_allowed = host.is_some_and(|host| includes(view, &subnet.id, host));
        (is_allowed, host.is_some_and(|host| host.zone() == subnet.zone))
    };
    let mut ranked: Vec<_> = given.map(|subnet| (rank(&subnet), subnet)).collect();
    let best = ranked.iter().map(|(rank, _)| *rank).max()?;
    ranked.retain(|(rank, _)| *rank == best);
    let at = usize::try_from(task.id.number() % u128::try_from(ranked.len()).ok()?).ok()?;
    Some(ranked.swap_remove(at).1)
}

/// Returns a network of the hosts that overlaps `block`, if there is one.
fn host_network(view: &State, block: Block) -> Option<Block> {
    let hosts = view.instances().filter(|host| host.status != InstanceStatus::Inactive);
    let mut lists = BTreeSet::new();
    for host in hosts {
        // Also check the host's own addresses and task block, because older versions of the agent do not list their
        // host's networks.
        let own = host.network.iter().flat_map(|place| [Block::containing(place.address, 32), place.block]);
        let mut own = own.chain(host.address.map(|address| Block::containing(address, 32)));
        if let Some(network) = own.find(|network| network.overlaps(block)) {
            return Some(network);
        }
        lists.extend(host.attributes.value(HOST_NETWORKS));
    }
    let mut listed = lists.into_iter().flat_map(str::split_whitespace).filter_map(|text| text.parse().ok());
    listed.find(|network: &Block| network.overlaps(block))
}

/// Returns the tasks that have or had an address in `block`, ordered by address.
fn tasks_with_address_in(view: &State, block: Block) -> impl Iterator<Item = &Task> {
    let from = view.index.tasks_by_address.range((block.first(), TaskId::new(0))..);
    let within = from.take_while(move |(address, _)| block.contains(*address));
    within.filter_map(move |(_, id)| view.task(*id).map(AsRef::as_ref))
}

/// Finds a free address in a subnet. The search starts at an offset derived from the task id, so a released address is
/// rarely reused soon.
fn free_address(view: &State, cidr: Block, task: TaskId) -> Option<Ipv4Addr> {
    let count = u32::try_from(cidr.len()).ok()?.checked_sub(RESERVED + 1).filter(|count| *count > 0)?;
    let start = u32::try_from(task.number() % u128::from(count)).ok()?;
    let address = |step| Ipv4Addr::from_bits(cidr.first().to_bits() + RESERVED + (start + step) % count);
    (0..count)
        .map(address)
        .find(|address| tasks_with_address_in(view, Block::containing(*address, 32)).all(Task::is_stopped))
}
