//! Which tasks of one host may call a Service Connect port.
//!
//! Only the tasks of its own host reach a proxy's Service Connect listeners. So the security groups are reduced to a [`Policy`] for each
//! port and to the [`Clients`] of each host, and a task that starts changes the listeners of one proxy.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::traffic::v1 as wire;
use imbl::OrdMap;

use super::connect::{Endpoint, port};
use super::egress::{Outward, Wanted, is_strict, restricting};
use crate::ec2::network::Block;
use crate::ec2::security_group::{Peer, SecurityGroup};
use crate::ec2::view::network;
use crate::ecs::task::Task;
use crate::elbv2::view::table::Reach;
use crate::state::State;

/// Renders the ports of one view.
pub(crate) struct Ports<'a> {
    view: &'a State,
    /// The view without tasks, in which rules stand only for their literal CIDR blocks.
    bare: State,
    /// The security groups that restrict egress.
    strict: Vec<&'a SecurityGroup>,
}

/// The rules of one port that refer to tasks.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Policy {
    /// Whether it admits no one but the tasks that `groups` and `blocks` select.
    is_closed: bool,
    /// Tasks in these security groups are admitted.
    groups: BTreeSet<String>,
    /// So are tasks in the subnets of this VPC that one of the blocks contains.
    vpc_id: String,
    blocks: Vec<Block>,
    /// The security groups that restrict egress, and allow it to this port.
    egress: BTreeSet<String>,
}

/// The tasks of one host that have an address.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Clients {
    by_group: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    /// By VPC and the CIDR block of the subnet.
    by_subnet: BTreeMap<(String, Block), BTreeSet<Ipv4Addr>>,
    /// Those whose egress is restricted, with their security groups.
    restricted: BTreeMap<Ipv4Addr, Vec<String>>,
}

/// A kind of task. A policy treats a host like one without tasks, unless they have a kind in common.
#[derive(Hash, PartialEq, Eq)]
pub(crate) enum Caller<'a> {
    InGroup(&'a str),
    InVpc(&'a str),
    WithRestrictedEgress,
}

// === impl Ports ===

impl<'a> Ports<'a> {
    pub(crate) fn new(view: &'a State) -> Self {
        let bare = State { tasks: OrdMap::new(), ..view.clone() };
        Self { view, bare, strict: view.security_groups().filter(|group| is_strict(group)).collect() }
    }

    /// The listener of a port without the addresses of tasks, its groups without targets, and the rules for tasks.
    pub(crate) fn render(
        &self,
        endpoint: &Endpoint<'_>,
    ) -> Option<(wire::Listener, Vec<wire::TargetGroup>, Policy)> {
        let (view, service) = (self.view, endpoint.service);
        let (listener, groups) = endpoint.listener(&self.bare, &Outward::of(&State::default()))?;
        let (_, mapping) = port(view.task_definition(&service.task_definition)?, endpoint.given.port_name())?;
        let port = u16::try_from(mapping.container_port?).ok()?;
        let mut policy = Policy::default();
        if !self.strict.is_empty() {
            let wanted = Wanted::of(view, endpoint, port);
            let allowing = self.strict.iter().filter(|group| wanted.is_allowed_by(&[**group]));
            policy.egress = allowing.map(|group| group.id.clone()).collect();
        }
        let given =
            service.spec.network_configuration.as_ref().and_then(|it| it.awsvpc_configuration.as_ref());
        if let Some(given) = given.filter(|_| listener.is_restricted) {
            let reach = Reach::new(view, &network::groups(view, given));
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
    /// Whether anybody on a host may call the port.
    pub(crate) fn has_callers(&self, clients: &Clients) -> bool {
        !self.is_closed || self.admitted(clients).next().is_some()
    }

    /// What a host's listener has in addition to the common one. `None` if nothing.
    pub(crate) fn additions(&self, clients: &Clients) -> Option<wire::Listener> {
        let admitted: BTreeSet<&Ipv4Addr> = self.admitted(clients).collect();
        let may = |groups: &[String]| groups.iter().any(|group| self.egress.contains(group));
        let barred = clients.restricted.iter().filter(|(_, groups)| !may(groups));
        let text = |address: &Ipv4Addr| Block::around(*address, 32).to_string();
        let (sources, barred): (Vec<_>, Vec<_>) =
            (admitted.into_iter().map(text).collect(), barred.map(|(address, _)| text(address)).collect());
        let has_any = !sources.is_empty() || !barred.is_empty();
        has_any.then(|| wire::Listener { sources, barred, ..wire::Listener::default() })
    }

    /// Whether the results may differ between two states of a host.
    pub(crate) fn distinguishes(&self, one: &Clients, other: &Clients) -> bool {
        one.restricted != other.restricted || !self.admitted(one).eq(self.admitted(other))
    }

    /// The kinds of tasks that it admits or bars.
    pub(crate) fn callers(&self) -> impl Iterator<Item = Caller<'_>> {
        let in_vpc = (!self.blocks.is_empty()).then_some(Caller::InVpc(&self.vpc_id));
        self.groups.iter().map(|id| Caller::InGroup(id)).chain(in_vpc).chain([Caller::WithRestrictedEgress])
    }

    fn admitted<'a>(&'a self, clients: &'a Clients) -> impl Iterator<Item = &'a Ipv4Addr> {
        let members = self.groups.iter().filter_map(|group| clients.by_group.get(group));
        let inside = clients.by_subnet.iter().filter(|((vpc_id, cidr), _)| {
            self.blocks.iter().any(|block| block.holds(*cidr)) && *vpc_id == self.vpc_id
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
            if let Some(groups) = restricting(view, task) {
                clients.restricted.insert(address, groups.iter().map(|group| group.id.clone()).collect());
            }
        }
        clients
    }

    /// The kinds of its tasks.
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
    fn a_policy_and_a_host_that_it_treats_specially_have_a_kind_of_caller_in_common() {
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
