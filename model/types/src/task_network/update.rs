//! Merges network deltas into an agent's copy of the task network. Runs on the agent.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::agent::v1 as pb;

/// Applies the `changed` digests of an update to `known`. A value of 0 removes the digest.
pub fn merge_digests<K: Ord + Clone>(known: &mut BTreeMap<K, u64>, changed: &BTreeMap<K, u64>) {
    for (part, digest) in changed {
        match digest {
            0 => known.remove(part),
            _ => known.insert(part.clone(), *digest),
        };
    }
}

/// Applies `delta` to `known`, the agent's copy of the task network.
pub fn merge(known: &mut pb::FleetNetwork, delta: pb::FleetNetworkDelta) {
    known.generation = delta.generation;
    if delta.replaces_peers {
        known.peers.clear();
    }
    if !delta.replaced_vpc_tasks.is_empty() {
        let replaced: BTreeSet<&str> = delta.replaced_vpc_tasks.iter().map(String::as_str).collect();
        known.vpc_tasks.retain(|task| task.task_id.get(..2).is_none_or(|start| !replaced.contains(start)));
    }
    let gone: BTreeSet<&str> = delta.gone_peers.iter().map(String::as_str).collect();
    let other: BTreeSet<&str> = delta.peers.iter().map(|peer| peer.block.as_str()).collect();
    known.peers.retain(|peer| !gone.contains(&*peer.block) && !other.contains(&*peer.block));
    known.peers.extend(delta.peers);
    let gone: BTreeSet<&str> = delta.gone_security_groups.iter().map(String::as_str).collect();
    let other: BTreeSet<&str> = delta.security_groups.iter().map(|group| group.group_id.as_str()).collect();
    known
        .security_groups
        .retain(|group| !gone.contains(&*group.group_id) && !other.contains(&*group.group_id));
    known.security_groups.extend(delta.security_groups);
    known.vpcs = delta.vpcs.or_else(|| known.vpcs.take());
    let changed = delta.vpc_tasks.iter().map(|task| &task.task_id);
    let replaced: BTreeSet<&String> = changed.chain(&delta.gone_vpc_tasks).collect();
    known.vpc_tasks.retain(|task| !replaced.contains(&task.task_id));
    known.vpc_tasks.extend(delta.vpc_tasks);
    for moves in delta.members {
        if let Some(group) = known.security_groups.iter_mut().find(|group| group.group_id == moves.group_id) {
            let left: BTreeSet<String> = moves.left.into_iter().collect();
            group.members.retain(|member| !left.contains(member));
            group.members.extend(moves.joined);
        }
    }
}
