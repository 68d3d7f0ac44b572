//! Finds the tasks whose egress rules forbid connecting to a Service Connect endpoint. A proxy connects on behalf of
//! the client task, so the egress rules of the client's security groups are evaluated here.

use core::net::Ipv4Addr;

use berth_types::ec2::network::Block;
use berth_types::ec2::security_group::{Peer, Protocol, Rule, SecurityGroup};
use berth_types::ecs::task::Task;

use super::connect::Endpoint;
use crate::state::State;

/// The address and security groups of each task whose egress is restricted.
pub(super) struct RestrictedTasks<'a>(Vec<(Ipv4Addr, Vec<&'a SecurityGroup>)>);

/// The destination of a connection: a container port, the addresses of the tasks that serve it, and their security
/// groups.
pub(super) struct Destination<'a> {
    port: u16,
    addresses: Vec<Ipv4Addr>,
    /// The CIDR blocks of the destination tasks' subnets. A rule that covers these blocks also covers the tasks'
    /// addresses on the task network.
    subnets: Vec<Block>,
    groups: Vec<&'a str>,
}

/// Returns the security groups of a task if together they restrict its egress, otherwise `None`.
pub(super) fn egress_restricting_groups<'a>(view: &'a State, task: &Task) -> Option<Vec<&'a SecurityGroup>> {
    let named = &task.network.as_ref()?.security_groups;
    // A security group that does not exist restricts nothing.
    let groups = named.iter().map(|one| view.security_group(one).filter(|group| restricts_egress(group)));
    groups.collect::<Option<Vec<_>>>().filter(|groups| !groups.is_empty())
}

/// Returns whether a security group restricts egress, that is, has no rule that allows all outbound traffic.
pub(super) fn restricts_egress(group: &SecurityGroup) -> bool {
    !group.outbound().any(allows_all_traffic)
}

fn allows_all_traffic(rule: &Rule) -> bool {
    let is_anywhere = matches!(&rule.peer, Peer::Addresses(block) if block.prefix() == 0);
    rule.protocol == Protocol::Any && rule.ports.is_none() && is_anywhere
}

// === impl RestrictedTasks ===

impl<'a> RestrictedTasks<'a> {
    pub(super) fn of(view: &'a State) -> Self {
        // Most installations have no security group that restricts egress, so skip the scan of their tasks.
        if !view.security_groups().any(restricts_egress) {
            return Self(Vec::new());
        }
        let running = view.tasks().filter(|task| !task.is_stopped());
        let strict =
            running.filter_map(|task| Some((task.observed.address?, egress_restricting_groups(view, task)?)));
        Self(strict.collect())
    }

    /// Returns the addresses, as /32 CIDR blocks, of the tasks whose egress rules forbid connecting to `port` of
    /// `endpoint`.
    pub(super) fn blocked_addresses(
        &self,
        view: &'a State,
        endpoint: &Endpoint<'_>,
        port: u16,
    ) -> Vec<String> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let wanted = Destination::of(view, endpoint, port);
        let barred = self.0.iter().filter(|(_, groups)| !wanted.is_allowed_by(groups));
        barred.map(|(address, _)| Block::containing(*address, 32).to_string()).collect()
    }
}

// === impl Destination ===

impl<'a> Destination<'a> {
    pub(super) fn of(view: &'a State, endpoint: &Endpoint<'_>, port: u16) -> Self {
        let running = || view.tasks_of(&endpoint.service.key).filter(|task| task.is_running());
        let network = endpoint.service.spec.network_configuration.as_ref();
        let named = network.and_then(|network| network.awsvpc_configuration.as_ref());
        let named = named.into_iter().flat_map(|network| crate::ec2::view::network::groups(view, network));
        Self {
            port,
            addresses: running().filter_map(|task| view.address_of(task)).collect(),
            subnets: running().filter_map(|task| task.scheduling.interface.as_ref()?.cidr).collect(),
            groups: named.filter_map(|one| Some(view.security_group(&one)?.id.as_str())).collect(),
        }
    }

    /// Returns whether the egress rules of `groups` allow a task to connect to this destination.
    pub(super) fn is_allowed_by(&self, groups: &[&SecurityGroup]) -> bool {
        groups.iter().flat_map(|group| group.outbound()).any(|rule| self.is_allowed_by_rule(rule))
    }

    fn is_allowed_by_rule(&self, rule: &Rule) -> bool {
        let is_fitting = matches!(rule.protocol, Protocol::Any | Protocol::Tcp)
            && rule.ports.is_none_or(|(from, to)| (from..=to).contains(&self.port));
        is_fitting
            && match &rule.peer {
                // The proxy chooses the target task only later, so the egress rule must cover every possible target.
                Peer::Addresses(block) => {
                    self.addresses.iter().all(|address| block.contains(*address))
                        || (!self.subnets.is_empty()
                            && self.subnets.iter().all(|cidr| block.contains_block(*cidr)))
                }
                Peer::Group(id) => self.groups.contains(&id.as_str()),
                Peer::Ipv6(_) | Peer::PrefixList(_) => false,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn egress_rules_match_by_port_group_and_address() {
        let address = |last| Ipv4Addr::new(10, 0, 0, last);
        let wanted = Destination {
            port: 80,
            addresses: vec![address(1), address(200)],
            subnets: Vec::new(),
            groups: vec!["sg-1"],
        };
        let to = |peer| Rule { peer, protocol: Protocol::Tcp, ports: Some((80, 81)), ..Rule::allow_all() };
        let block = |last, prefix| Peer::Addresses(Block::containing(address(last), prefix));
        let rows = [
            (Rule::allow_all(), true),
            (to(Peer::Group("sg-1".into())), true),
            (to(Peer::Group("sg-2".into())), false),
            (to(block(0, 24)), true),
            (to(block(0, 25)), false),
            (Rule { ports: Some((443, 443)), ..to(block(0, 0)) }, false),
            (Rule { protocol: Protocol::Udp, ..to(block(0, 0)) }, false),
        ];
        for (rule, expected) in rows {
            assert_eq!(wanted.is_allowed_by_rule(&rule), expected, "{rule:?}");
        }
    }
}
