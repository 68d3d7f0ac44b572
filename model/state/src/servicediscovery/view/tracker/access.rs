//! Computes which clients an agent's relay admits to a Service Connect endpoint. The relay stands in for a failed
//! proxy, and admits the same clients as the proxy.
//!
//! Rules refer to sets of task addresses by id. So a task that joins a security group changes one small entry, however
//! many endpoints admit that group. There is a set for each security group and each subnet. Tasks with restricted
//! egress are also in [`RESTRICTED`] and in their *class*, the set of tasks with the same security groups.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};

use berth_proto::agent::v1 as wire;
use berth_types::core::id::TaskId;
use berth_types::ec2::network::Block;
use berth_types::ec2::security_group::{Peer, Protocol, Rule, SecurityGroup};
use berth_types::ec2::vpc::Subnet;
use berth_types::ecs::task::Task;
use berth_types::servicediscovery::name_update::{SET_PREFIX, set_key};

use super::{Links, SetId, unlink};
use crate::ec2::view::network;
use crate::servicediscovery::view::connect::{self, Endpoint};
use crate::servicediscovery::view::egress::{Destination, egress_restricting_groups};
use crate::servicediscovery::view::table::{Entry, Kind, Table};
use crate::state::State;

/// The id of the address set of all tasks with restricted egress.
const RESTRICTED: &str = "restricted";

/// Incrementally maintains the sets of task addresses that are used in the access rules for relayed Service Connect
/// connections.
#[derive(Debug, Default)]
pub(super) struct Access {
    /// For each security group id or name, the tasks that list it and have an IP address.
    tasks_by_group: Links<String, TaskId>,
    members: BTreeMap<TaskId, (Ipv4Addr, Vec<SetId>)>,
    /// The security group ids of each non-empty class. A class is the set of egress-restricted tasks that have the same
    /// groups.
    classes: BTreeMap<SetId, Vec<String>>,
    /// A cache of what each CIDR block in a rule matches, keyed by VPC id and block. Computing an entry scans all
    /// subnets and hosts.
    blocks: BTreeMap<(String, Block), ResolvedBlock>,
    /// The number of table entries that refer to each address set.
    references: BTreeMap<SetId, usize>,
    /// The address sets whose reference count changed since the last `publish`. The value is whether the set was
    /// referenced at that `publish`.
    was_referenced: BTreeMap<SetId, bool>,
    /// The blocks of IP addresses that the next `publish` must rewrite in the DNS name table, each identified by its
    /// address set and /24 prefix.
    outdated: BTreeSet<(SetId, Block)>,
}

/// The clients that a CIDR block in a security group rule matches. See [`network::resolve_rule_cidr`].
#[derive(Debug, PartialEq)]
struct ResolvedBlock {
    is_literal: bool,
    sets: BTreeSet<String>,
}

// === impl Access ===

impl Access {
    /// Updates the index from security groups to tasks after a task changed from `before` to `now`.
    pub(super) fn index(&mut self, before: Option<&Task>, now: Option<&Task>) {
        fn named(task: Option<&Task>) -> impl Iterator<Item = (&String, TaskId)> {
            let task = task.filter(|task| !task.is_stopped() && task.observed.address.is_some());
            task.into_iter().flat_map(|task| {
                task.network.iter().flat_map(|it| &it.security_groups).map(|group| (group, task.id))
            })
        }
        named(before).for_each(|(group, id)| unlink(&mut self.tasks_by_group, group, &id));
        for (group, id) in named(now) {
            self.tasks_by_group.entry(group.clone()).or_default().insert(id);
        }
    }

    /// Returns the tasks that have an IP address and list `group` by its id or its name.
    pub(super) fn tasks_in_group(&self, group: &SecurityGroup) -> BTreeSet<TaskId> {
        [&group.id, &group.name]
            .into_iter()
            .filter_map(|one| self.tasks_by_group.get(one))
            .flatten()
            .copied()
            .collect()
    }

    /// Updates the address sets to which `tasks` belong. Returns whether an egress class (restricted tasks with the
    /// same security groups) appeared or disappeared.
    pub(super) fn update_tasks(&mut self, view: &State, tasks: BTreeSet<TaskId>, table: &mut Table) -> bool {
        let (mut has_classes, mut left) = (false, BTreeSet::new());
        for id in tasks {
            let task = view.task(id).filter(|task| !task.is_stopped());
            let now = task.and_then(|task| {
                let address = task.observed.address?;
                let (sets, is_new_class) = self.sets_of(view, task, table);
                has_classes |= is_new_class;
                Some((address, sets)).filter(|(_, sets)| !sets.is_empty())
            });
            if self.members.get(&id) == now.as_ref() {
                continue;
            }
            if let Some((address, sets)) = self.members.remove(&id) {
                sets.iter().for_each(|set| self.count(table, set, address, false));
                left.extend(sets);
            }
            if let Some((address, sets)) = now {
                sets.iter().for_each(|set| self.count(table, set, address, true));
                self.members.insert(id, (address, sets));
            }
        }
        for set in left.iter().filter(|set| !table.sets.contains_key(*set)) {
            has_classes |= self.classes.remove(set).is_some();
        }
        has_classes
    }

    /// Returns the address sets to which a task belongs, and whether it is the first egress-restricted task with its
    /// combination of security groups.
    fn sets_of(&mut self, view: &State, task: &Task, table: &Table) -> (Vec<SetId>, bool) {
        // Reuse the existing `Arc`, so that all members of a set share one copy of its id.
        let shared = |id: &str| table.sets.get_key_value(id).map_or_else(|| id.into(), |(id, _)| id.clone());
        let named = task.network.iter().flat_map(|network| &network.security_groups);
        let mut sets: Vec<SetId> =
            named.filter_map(|one| view.security_group(one)).map(|group| shared(&group.id)).collect();
        let interface = task.scheduling.interface.as_ref();
        sets.extend(interface.and_then(|it| Some(shared(&subnet_set(&it.vpc_id, it.cidr?)))));
        let Some(groups) = egress_restricting_groups(view, task) else { return (sets, false) };
        let ids: Vec<String> = groups.iter().map(|group| group.id.clone()).collect();
        let class = shared(&format!("{RESTRICTED}:{}", ids.join("+")));
        sets.extend([shared(RESTRICTED), class.clone()]);
        (sets, self.classes.insert(class, ids).is_none())
    }

    fn count(&mut self, table: &mut Table, set: &SetId, address: Ipv4Addr, is_added: bool) {
        let addresses = table.sets.entry(set.clone()).or_default();
        let count = addresses.get(&address).copied().unwrap_or(0);
        match if is_added { count + 1 } else { count.saturating_sub(1) } {
            0 => addresses.remove(&address),
            count => addresses.insert(address, count),
        };
        if addresses.is_empty() {
            table.sets.remove(set);
        }
        if self.references.contains_key(set) {
            self.outdated.insert((set.clone(), Block::containing(address, SET_PREFIX)));
        }
    }

    /// Returns whether the cache of resolved CIDR blocks is stale: in `view`, some block matches different clients than
    /// it did when it was cached.
    pub(super) fn has_outdated_blocks(&self, view: &State) -> bool {
        self.blocks.iter().any(|((vpc_id, block), known)| *known != ResolvedBlock::of(view, vpc_id, *block))
    }

    /// Clears the cache of resolved CIDR blocks. Called before all relays are recomputed.
    pub(super) fn clear_block_cache(&mut self) {
        self.blocks.clear();
    }

    /// Increments or decrements the reference counts of `sets` when a table entry that refers to them is added or
    /// removed.
    pub(super) fn update_references(&mut self, sets: &[SetId], is_added: bool) {
        for set in sets {
            let count = self.references.get(set).copied().unwrap_or(0);
            self.was_referenced.entry(set.clone()).or_insert(count > 0);
            match if is_added { count + 1 } else { count.saturating_sub(1) } {
                0 => self.references.remove(set),
                count => self.references.insert(set.clone(), count),
            };
        }
    }

    /// Writes the changed sets of IP addresses to the DNS name table. A set is written only if the access rules of a
    /// Service Connect relay refer to it.
    pub(super) fn publish(&mut self, table: &mut Table) {
        for (set, was_referred) in std::mem::take(&mut self.was_referenced) {
            if was_referred != self.references.contains_key(&set) {
                let addresses = table.sets.get(&set).into_iter().flat_map(|addresses| addresses.keys());
                self.outdated
                    .extend(addresses.map(|address| (set.clone(), Block::containing(*address, SET_PREFIX))));
            }
        }
        for (set, block) in std::mem::take(&mut self.outdated) {
            let addresses = table.sets.get(&set).filter(|_| self.references.contains_key(&set));
            let from = addresses.into_iter().flat_map(|addresses| addresses.range(block.first()..));
            let within = from.take_while(|(address, _)| block.contains(**address));
            let hosts: Vec<u8> = within.map(|(address, _)| address.octets()[3]).collect();
            let key = set_key(&set, block.first());
            let entry = (!hosts.is_empty()).then(|| {
                let sets = vec![wire::AddressSet { key: key.clone(), hosts }];
                Entry::new(&wire::Names { sets, ..Default::default() })
            });
            table.put(Kind::Set, &key, entry);
        }
    }

    /// Returns the port and the allowed clients with which an agent relays a Service Connect endpoint while it has no
    /// working proxy. Clients connect to `alias_port`.
    pub(super) fn relay(
        &mut self,
        view: &State,
        endpoint: &Endpoint<'_>,
        alias_port: u16,
    ) -> Option<wire::NameRelay> {
        endpoint.name.endpoint?;
        let definition = view.task_definition(&endpoint.service.task_definition)?;
        let (_, mapping) = connect::port(definition, endpoint.config.port_name())?;
        let port = u16::try_from(mapping.container_port?).ok()?;
        let mut relay = wire::NameRelay { port: alias_port.into(), ..Default::default() };
        if let Some((sources, sets)) = self.sources(view, endpoint, port) {
            relay.is_restricted = true;
            (relay.sources, relay.source_sets) = (sources.into_iter().collect(), sets.into_iter().collect());
        }
        if !self.classes.is_empty() {
            let wanted = Destination::of(view, endpoint, port);
            let (exempt, barred): (Vec<_>, Vec<_>) = self.classes.iter().partition(|(_, ids)| {
                ids.iter()
                    .filter_map(|id| view.security_group(id))
                    .any(|group| wanted.is_allowed_by(&[group]))
            });
            let ids = |classes: Vec<(&SetId, _)>| classes.into_iter().map(|(id, _)| id.to_string()).collect();
            // There are two equivalent encodings: list the blocked address sets, or block all egress-restricted tasks
            // and list the exempt sets. Send the shorter list; one of the two is usually short.
            if barred.len() <= exempt.len() {
                relay.barred_sets = ids(barred);
            } else {
                (relay.barred_sets, relay.exempt_sets) = (vec![RESTRICTED.to_owned()], ids(exempt));
            }
        }
        Some(relay)
    }

    /// Returns the CIDR blocks and address sets that may connect to `port` of the endpoint, or `None` if any client
    /// may.
    fn sources(
        &mut self,
        view: &State,
        endpoint: &Endpoint<'_>,
        port: u16,
    ) -> Option<(BTreeSet<String>, BTreeSet<String>)> {
        let given = endpoint.service.spec.network_configuration.as_ref()?.awsvpc_configuration.as_ref()?;
        // A security group that does not exist restricts nothing.
        let groups = network::groups(view, given).into_iter().map(|one| view.security_group(&one));
        let groups = groups.collect::<Option<Vec<_>>>().filter(|groups| !groups.is_empty())?;
        let vpc_id = groups.iter().find_map(|group| group.vpc_id.as_deref()).unwrap_or_default();
        let applies = |rule: &&Rule| {
            matches!(rule.protocol, Protocol::Any | Protocol::Tcp)
                && rule.ports.is_none_or(|(from, to)| (from..=to).contains(&port))
        };
        let (mut blocks, mut sets) = (BTreeSet::new(), BTreeSet::new());
        for rule in groups.iter().flat_map(|group| group.inbound()).filter(applies) {
            match &rule.peer {
                Peer::Addresses(block) if block.prefix() == 0 => return None,
                Peer::Addresses(block) => {
                    let known = self.blocks.entry((vpc_id.to_owned(), *block));
                    let meaning = known.or_insert_with(|| ResolvedBlock::of(view, vpc_id, *block));
                    blocks.extend(meaning.is_literal.then(|| block.to_string()));
                    sets.extend(meaning.sets.iter().cloned());
                }
                Peer::Group(id) => {
                    sets.insert(id.clone());
                }
                Peer::Ipv6(_) | Peer::PrefixList(_) => {}
            }
        }
        Some((blocks, sets))
    }
}

// === impl ResolvedBlock ===

impl ResolvedBlock {
    fn of(view: &State, vpc_id: &str, block: Block) -> Self {
        let cidrs = view.vpcs().all::<Subnet>().filter_map(|(_, subnet)| subnet.cidr);
        let sets: BTreeSet<String> =
            cidrs.filter(|cidr| block.contains_block(*cidr)).map(|cidr| subnet_set(vpc_id, cidr)).collect();
        Self { is_literal: sets.is_empty() || !network::is_ambiguous(view, vpc_id, block), sets }
    }
}

fn subnet_set(vpc_id: &str, cidr: Block) -> String {
    format!("{vpc_id}:{cidr}")
}
