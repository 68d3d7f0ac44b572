//! Applies security group commands to the state.

use std::sync::Arc;

use berth_types::ec2::security_group::{Peer, Protocol, Rule, SecurityGroup};
use berth_types::ec2::vpc::PrefixList;

use crate::apply::{APPLIED, Context, gone};
use crate::change::Change;
use crate::command::{Rejection, Reply};
use crate::state::State;

pub(crate) mod launch_template;
pub(crate) mod vpc;

/// Stores a security group. The command is rejected as stale unless the group's generation is one higher than the
/// stored generation.
pub(crate) fn put(context: &mut Context<'_>, group: &SecurityGroup) -> Reply {
    let current = context.state.security_groups.get(&group.id).map_or(0, |known| known.generation);
    if group.generation != current + 1 {
        return Err(Rejection::Stale { seen: group.generation.saturating_sub(1), current });
    }
    if let Some(vpc) = group.vpc_id.as_deref().filter(|_| current == 0) {
        let state = &context.state;
        // A concurrent request deleted the VPC or took the name.
        if state.vpcs.resource(vpc).is_none() || state.group_named(Some(vpc), &group.name).is_some() {
            return Err(Rejection::Stale { seen: 0, current: 1 });
        }
    }
    let (listed_ingress, listed_egress) =
        (listed(&group.ingress, context.state), listed(&group.egress, context.state));
    let stored = SecurityGroup { listed_ingress, listed_egress, ..group.clone() };
    if let Some(old) = context.state.security_groups.insert(group.id.clone(), Arc::new(stored)) {
        context.state.index.remove_group(&old);
    }
    context.state.index.add_group(group);
    context.changed(Change::SecurityGroup(group.id.clone()));
    APPLIED
}

pub(crate) fn delete(context: &mut Context<'_>, id: &str) -> Reply {
    let group = context.state.security_groups.remove(id).ok_or_else(|| gone("security group", id))?;
    context.state.index.remove_group(&group);
    context.changed(Change::SecurityGroup(id.to_owned()));
    APPLIED
}

/// Returns a rule for each entry of the prefix lists that `rules` name.
fn listed(rules: &[Rule], state: &State) -> Vec<Rule> {
    let mut all = Vec::new();
    for rule in rules {
        let Peer::PrefixList(id) = &rule.peer else { continue };
        let Some(list) = state.vpcs.get::<PrefixList>(id) else { continue };
        let peer = |block: &String| match (list.is_ipv6, rule.protocol) {
            (true, Protocol::Icmp) | (false, Protocol::Icmpv6) => None,
            (true, _) => block.parse().ok().map(Peer::Ipv6),
            (false, _) => block.parse().ok().map(Peer::Addresses),
        };
        all.extend(
            list.entries
                .keys()
                .filter_map(peer)
                .map(|peer| Rule { icmp: rule.icmp, ..Rule::new(rule.protocol, rule.ports, peer) }),
        );
    }
    all
}
