//! Renders security groups and their rules as API messages.

use std::borrow::Cow;

use berth_proto::ec2::v1 as pb;
use berth_state::ec2::view::vpc::default_vpc_id;
use berth_state::state::State;
use berth_types::ec2::security_group::{DEFAULT_GROUP, Direction, Peer, Protocol, Rule, SecurityGroup};

use super::{arn, tags, text};

/// EC2's value for all ports, ICMP types or ICMP codes.
const EVERY: i32 = -1;

pub(crate) fn all(view: &State) -> Vec<pb::SecurityGroup> {
    let group = |group: Cow<'_, SecurityGroup>| pb::SecurityGroup {
        group_id: text(&group.id),
        group_name: text(&group.name),
        description: text(&group.description),
        owner_id: text(&view.scope().account),
        vpc_id: Some(group.vpc_id.clone().unwrap_or_else(|| default_vpc_id(view))),
        ingress: permissions(&group.ingress, view),
        egress: permissions(&group.egress, view),
        tags: tags(&group.tags),
        arn: Some(arn("security-group", &group.id, view)),
    };
    groups(view).map(group).collect()
}

/// Returns the rules of all security groups.
pub(crate) fn rules(view: &State) -> Vec<pb::SecurityGroupRule> {
    let mut rules = Vec::new();
    for group in groups(view) {
        rules.extend(group.rules().map(|(direction, it)| rule(&group, direction, it, view)));
    }
    rules
}

pub(crate) fn rule(
    group: &SecurityGroup,
    direction: Direction,
    rule: &Rule,
    view: &State,
) -> pb::SecurityGroupRule {
    let (id, account) = (group.rule_id(direction, rule), text(&view.scope().account));
    let (from, to) = numbers(rule).unwrap_or((EVERY, EVERY));
    let mut message = pb::SecurityGroupRule {
        security_group_rule_arn: Some(arn("security-group-rule", &id, view)),
        rule_id: Some(id),
        group_id: text(&group.id),
        group_owner_id: account.clone(),
        is_egress: Some(direction == Direction::Egress),
        protocol: text(rule.protocol.as_str()),
        from_port: Some(from),
        to_port: Some(to),
        description: description(rule),
        tags: tags(&rule.tags),
        ..Default::default()
    };
    match &rule.peer {
        Peer::Addresses(block) => message.cidr_ipv4 = Some(block.to_string()),
        Peer::Ipv6(block) => message.cidr_ipv6 = Some(block.to_string()),
        Peer::PrefixList(id) => message.prefix_list_id = text(id),
        Peer::Group(id) => {
            message.referenced_group = Some(pb::ReferencedGroup { group_id: text(id), user_id: account })
        }
    }
    message
}

/// Returns all security groups, including the default group even if it has not been stored yet.
fn groups(view: &State) -> impl Iterator<Item = Cow<'_, SecurityGroup>> {
    let unstored = view.group_or_default(DEFAULT_GROUP).filter(|group| matches!(group, Cow::Owned(_)));
    view.security_groups().map(Cow::Borrowed).chain(unstored)
}

/// Returns a rule's port range, or its ICMP type and code.
fn numbers(rule: &Rule) -> Option<(i32, i32)> {
    match (rule.protocol, rule.icmp) {
        (Protocol::Icmp | Protocol::Icmpv6, Some(icmp)) => {
            Some((icmp.kind.into(), icmp.code.map_or(EVERY, i32::from)))
        }
        (Protocol::Icmp | Protocol::Icmpv6, None) => Some((EVERY, EVERY)),
        _ => rule.ports.map(|(from, to)| (from.into(), to.into())),
    }
}

fn description(rule: &Rule) -> Option<String> {
    text(&rule.description).filter(|text| !text.is_empty())
}

/// Groups rules with the same protocol and ports into one `IpPermission`.
fn permissions(rules: &[Rule], view: &State) -> Vec<pb::IpPermission> {
    let mut permissions: Vec<pb::IpPermission> = Vec::new();
    for rule in rules {
        let (protocol, (from_port, to_port)) = (text(rule.protocol.as_str()), numbers(rule).unzip());
        let is_same = |it: &pb::IpPermission| {
            (&it.protocol, it.from_port, it.to_port) == (&protocol, from_port, to_port)
        };
        let at = permissions.iter().position(is_same).unwrap_or_else(|| {
            permissions.push(pb::IpPermission { protocol, from_port, to_port, ..Default::default() });
            permissions.len() - 1
        });
        let (permission, description) = (&mut permissions[at], description(rule));
        match &rule.peer {
            Peer::Addresses(block) => {
                permission.ip_ranges.push(pb::IpRange { cidr_ip: Some(block.to_string()), description });
            }
            Peer::Ipv6(block) => {
                permission
                    .ipv6_ranges
                    .push(pb::Ipv6Range { cidr_ipv6: Some(block.to_string()), description });
            }
            Peer::PrefixList(id) => {
                permission.prefix_list_ids.push(pb::PrefixListId { prefix_list_id: text(id), description });
            }
            Peer::Group(id) => {
                let user_id = text(&view.scope().account);
                permission.groups.push(pb::GroupPair { group_id: text(id), user_id, description });
            }
        }
    }
    permissions
}
