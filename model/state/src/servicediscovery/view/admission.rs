//! Determines which tasks on a host may connect to a Service Connect port.
//!
//! A proxy's Service Connect listeners are reachable only from the tasks on its own host. So the security groups are
//! reduced to two parts: a [`Policy`] for each port, and the [`Clients`] of each host. Starting a task then changes the
//! listeners of only one proxy.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::traffic::v1 as wire;
use berth_types::ec2::network::Block;
use berth_types::ec2::security_group::{Peer, SecurityGroup};
use berth_types::ecs::task::Task;
use imbl::OrdMap;

use super::connect::{Endpoint, port};
use super::egress::{Destination, RestrictedTasks, egress_restricting_groups, restricts_egress};
use crate::ec2::view::network;
use crate::elbv2::view::table::AllowedSources;
use crate::state::State;

/// Builds the proxy listeners and access policies of the Service Connect ports, from one view of the state.
pub(crate) struct Ports<'a> {
    view: &'a State,
    /// A copy of the region's state without tasks, so that security group rules expand only to their literal CIDR
    /// blocks.
    without_tasks: State,
    /// The security groups that restrict egress.
    strict: Vec<&'a SecurityGroup>,
}

/// The rules from a Service Connect port's security groups that determine which tasks may connect.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Policy {
    /// Whether the port admits only the tasks that `groups` and `blocks` select.
    is_closed: bool,
    /// Tasks in these security groups are admitted.
    groups: BTreeSet<String>,
    /// Tasks are also admitted if their subnet is in this VPC and inside one of `blocks`.
    vpc_id: String,
    blocks: Vec<Block>,
    /// The security groups that restrict egress but allow connections to this port.
    egress: BTreeSet<String>,
}

/// The IP addresses of the tasks on one host, indexed for access checks.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Clients {
    by_group: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    /// Task addresses, by VPC id and the CIDR block of their subnet.
    by_subnet: BTreeMap<(String, Block), BTreeSet<Ipv4Addr>>,
    /// The addresses of tasks whose egress is restricted, with their security groups.
    restricted: BTreeMap<Ipv4Addr, Vec<String>>,
}

/// A category of client tasks that a Service Connect access policy can refer to. If a host has no task in any of a
/// policy's categories, the policy treats it like a host without tasks.
#[derive(Hash, PartialEq, Eq)]
pub(crate) enum Caller<'a> {
    InGroup(&'a str),
    InVpc(&'a str),
    WithRestrictedEgress,
}

// === impl Ports ===

impl<'a> Ports<'a> {
    pub(crate) fn new(view: &'a State) -> Self {
        let without_tasks = State { tasks: OrdMap::new(), ..view.clone() };
        Self {
            view,
            without_tasks,
            strict: view.security_groups().filter(|group| restricts_egress(group)).collect(),
        }
    }

    /// Returns a port's listener without task addresses, its target groups without targets, and its access policy for
    /// tasks.
    pub(crate) fn render(
        &self,
        endpoint: &Endpoint<'_>,
    ) -> Option<(wire::Listener, Vec<wire::TargetGroup>, Policy)> {
        let (view, service) = (self.view, endpoint.service);
        let (listener, groups) =
            endpoint.listener(&self.without_tasks, &RestrictedTasks::of(&State::default()))?;
        let (_, mapping) =
            port(view.task_definition(&service.task_definition)?, endpoint.config.port_name())?;
        let port = u16::try_from(mapping.container_port?).ok()?;
        let mut policy = Policy::default();
        if !self.strict.is_empty() {
            let wanted = Destination::of(view, endpoint, port);
            let allowing = self.strict.iter().filter(|group| wanted.is_allowed_by(&[**group]));
            policy.egress = allowing.map(|group| group.id.clone()).collect();
        }
        let given =
            service.spec.network_configuration.as_ref().and_then(|it| it.awsvpc_configuration.as_ref());
        if let Some(given) = given.filter(|_| listener.is_restricted) {
            let reach = AllowedSources::new(view, &network::groups(view, given));
            for peer in reach.peers(port, false) {
                match peer {
                    Peer::Group(id) => policy.groups.extend([id.clone()]),
                    Peer::Addresses(block) => policy.blocks.push(*block),
                    Peer::Ipv6(_) | Peer::PrefixList(_) => {}
                }
            }
            (policy.is_closed, policy.vpc_id) = (listener.sources.is_empty(), reach.vpc_id);
        }
        Some((listener, groups, policy))
    }
}

// === impl Policy ===

impl Policy {
    /// Whether any client on a host may connect to the port.
    pub(crate) fn has_callers(&self, clients: &Clients) -> bool {
        !self.is_closed || self.admitted(clients).next().is_some()
    }

    /// Returns the task addresses on one host that are allowed to use the Service Connect port or are blocked from it,
    /// or `None` if there are none. They are added to the port's listener, which is otherwise the same on all hosts.
    pub(crate) fn additions(&self, clients: &Clients) -> Option<wire::Listener> {
        let admitted: BTreeSet<&Ipv4Addr> = self.admitted(clients).collect();
        let text = |address: &Ipv4Addr| Block::containing(*address, 32).to_string();
        let (sources, barred): (Vec<_>, Vec<_>) =
            (admitted.into_iter().map(text).collect(), self.barred(clients).map(text).collect());
        let has_any = !sources.is_empty() || !barred.is_empty();
        has_any.then(|| wire::Listener { sources, barred, ..wire::Listener::default() })
    }

    /// Whether this access policy may give a different result for the client tasks in `one` than for those in `other`.
    pub(crate) fn distinguishes(&self, one: &Clients, other: &Clients) -> bool {
        one.restricted != other.restricted || !self.admitted(one).eq(self.admitted(other))
    }

    /// Returns the categories of client tasks that this Service Connect port admits or blocks.
    pub(crate) fn callers(&self) -> impl Iterator<Item = Caller<'_>> {
        let in_vpc = (!self.blocks.is_empty()).then_some(Caller::InVpc(&self.vpc_id));
        self.groups.iter().map(|id| Caller::InGroup(id)).chain(in_vpc).chain([Caller::WithRestrictedEgress])
    }

    /// Returns the addresses of the tasks whose own security groups keep them from the port.
    pub(crate) fn barred<'a>(&'a self, clients: &'a Clients) -> impl Iterator<Item = &'a Ipv4Addr> {
        let is_barred = |groups: &[String]| !groups.iter().any(|group| self.egress.contains(group));
        clients.restricted.iter().filter(move |(_, groups)| is_barred(groups)).map(|(address, _)| address)
    }

    /// Returns the addresses of the tasks that the port admits, once for each rule that admits them.
    pub(crate) fn admitted<'a>(&'a self, clients: &'a Clients) -> impl Iterator<Item = &'a Ipv4Addr> {
        let members = self.groups.iter().filter_map(|group| clients.by_group.get(group));
        let inside = clients.by_subnet.iter().filter(|((vpc_id, cidr), _)| {
            self.blocks.iter().any(|block| block.contains_block(*cidr)) && *vpc_id == self.vpc_id
        });
        members.chain(inside.map(|(_, addresses)| addresses)).flatten()
    }
}

// === impl Clients ===

impl Clients {
    pub(crate) fn of<'a>(view: &State, tasks: impl Iterator<Item = &'a Arc<Task>>) -> Self {
        let mut clients = Self::default();
        for task in tasks.filter(|task| !task.is_stopped()) {
            let Some(address) = task.observed.address else { continue };
            let named = task.network.iter().flat_map(|network| &network.security_groups);
            for group in named.filter_map(|name| view.security_group(name)) {
                clients.by_group.entry(group.id.clone()).or_default().insert(address);
            }
            if let Some(interface) = &task.scheduling.interface
                && let Some(cidr) = interface.cidr
            {
                clients.by_subnet.entry((interface.vpc_id.clone(), cidr)).or_default().insert(address);
            }
            if let Some(groups) = egress_restricting_groups(view, task) {
                clients.restricted.insert(address, groups.iter().map(|group| group.id.clone()).collect());
            }
        }
        clients
    }

    /// Returns the categories that the host's tasks fall into for access checks: their security groups, their VPCs, and
    /// whether any task has restricted egress.
    pub(crate) fn callers(&self) -> impl Iterator<Item = Caller<'_>> {
        let in_vpcs = self.by_subnet.keys().map(|(id, _)| Caller::InVpc(id));
        let restricted = (!self.restricted.is_empty()).then_some(Caller::WithRestrictedEgress);
        self.by_group.keys().map(|id| Caller::InGroup(id)).chain(in_vpcs).chain(restricted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_shares_a_caller_category_with_every_host_it_affects() {
        let (address, block) = (Ipv4Addr::new(10, 0, 0, 7), "10.0.0.0/24".parse::<Block>().unwrap());
        let (group, vpc_id) = ("sg-1".to_owned(), "vpc-1".to_owned());
        let in_subnet = [((vpc_id.clone(), block), [address].into())].into();
        let rows = [
            (
                Policy { groups: [group.clone()].into(), ..Policy::default() },
                Clients { by_group: [(group.clone(), [address].into())].into(), ..Clients::default() },
            ),
            (
                Policy { vpc_id, blocks: vec![block], ..Policy::default() },
                Clients { by_subnet: in_subnet, ..Clients::default() },
            ),
            (
                Policy::default(),
                Clients { restricted: [(address, vec![group])].into(), ..Clients::default() },
            ),
        ];
        for (policy, clients) in rows {
            assert!(policy.additions(&clients).is_some(), "{policy:?}");
            assert!(policy.callers().any(|kind| clients.callers().any(|own| own == kind)), "{policy:?}");
        }
    }
}
