//! The security groups of a region, and the addresses of the tasks in them.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use berth_proto::agent::v1 as pb;
use berth_proto::rpc::Portable as _;
use berth_types::core::checksum;
use berth_types::core::diff::changes;
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::core::name_map::NameMap;
use berth_types::ec2::security_group::{Peer, Protocol, Rule, SecurityGroup, render};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::elbv2::LoadBalancer;
use berth_types::servicediscovery::connect_network;
use berth_types::task_network::{EXEMPT_GROUP, OWN_HOST_GROUP};
use imbl::OrdMap;

use super::address_strings;
use crate::elbv2::view::admission::source_groups;
use crate::servicediscovery::view::connect;
use crate::state::State;

/// The security groups of one region and the addresses of their members, maintained incrementally.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Groups {
    /// The stored security groups as of the last update, retained to detect changes. `balancers` retains the load
    /// balancers for the same reason.
    stored: NameMap<Arc<SecurityGroup>>,
    balancers: NameMap<Arc<LoadBalancer>>,
    /// The stored security groups, plus the synthetic groups that allow traffic from proxies.
    groups: NameMap<Arc<SecurityGroup>>,
    /// Each task's contribution to `members` and `used`, recorded so that it can be undone when the task changes.
    tasks: OrdMap<TaskId, Membership>,
    /// The addresses in each security group, with the number of tasks that have each address. A stopping task may still
    /// have an address when the next task gets it.
    members: Counts<String, Ipv4Addr>,
    /// The checksum of each group's addresses.
    checksums: OrdMap<String, u64>,
    /// For each container instance, the security groups of its tasks, with the number of tasks in each.
    used: Counts<InstanceId, String>,
    /// The security groups of load balancers. Every host counts as a member, because load balancer traffic comes from
    /// the proxies on the hosts.
    balancer_groups: Arc<BTreeSet<String>>,
    /// The source addresses of each host's proxy traffic.
    hosts: OrdMap<InstanceId, Vec<Ipv4Addr>>,
}

/// The id of the synthetic security group that contains all hosts, from which proxies connect to tasks.
const PROXIES: &str = "sg-proxies";

pub(super) type Counts<K, V> = OrdMap<K, OrdMap<V, u32>>;

/// The security group membership of one task.
#[derive(Clone, Debug, PartialEq)]
struct Membership {
    instance: InstanceId,
    /// The ids of the task's existing security groups, plus the synthetic groups that open its ports to proxies.
    groups: BTreeSet<String>,
    address: Option<Ipv4Addr>,
    /// Whether its own host may still connect to it, whatever its rules say.
    is_exempt: bool,
}

/// A security group that must be sent to an agent.
#[derive(Debug, PartialEq)]
struct RelevantGroup<'a> {
    group: &'a SecurityGroup,
    /// The key in `Groups::members`, if the agent needs the group's members, as when a rule refers to the group.
    members: Option<String>,
}

// === impl Membership ===

impl Membership {
    fn of(region: &State, id: TaskId) -> Option<Self> {
        let task = region.task(id).filter(|task| !task.is_stopped())?;
        let named = task.network.as_ref()?.security_groups.iter();
        let groups: BTreeSet<String> =
            named.filter_map(|name| region.security_group(name)).map(|group| group.id.clone()).collect();
        if groups.is_empty() {
            return None;
        }
        let ports = connect::proxy_groups(region, task);
        let groups = groups.into_iter().chain(ports).collect();
        Some(Self {
            instance: task.instance,
            groups,
            address: task.observed.address,
            is_exempt: region.is_covered_by(region.grace(), task),
        })
    }
}

// === impl Groups ===

impl Groups {
    /// Computes the security groups of a region and their members from scratch.
    pub(super) fn of(region: &State) -> Self {
        let stored = region.security_groups.clone();
        let mut groups = Self { groups: stored.clone(), stored, ..Self::default() };
        for id in [OWN_HOST_GROUP, EXEMPT_GROUP] {
            groups.groups.insert(id.to_owned(), Arc::new(synthetic_group(id)));
        }
        groups.update_balancers(region);
        for task in region.tasks() {
            groups.update_task(region, task.id);
        }
        for instance in region.instances() {
            groups.update_host(region, instance.id);
        }
        groups
    }

    /// Applies changes to security groups and to the groups that load balancers are in. Returns whether anything
    /// changed.
    pub(super) fn update_rules(&mut self, region: &State) -> bool {
        let mut is_changed = !self.balancers.ptr_eq(&region.elb.balancers) && self.update_balancers(region);
        let stored = std::mem::replace(&mut self.stored, region.security_groups.clone());
        // The group ids and names that resolve to a different group after this change, or to none.
        let mut references = BTreeSet::new();
        for (id, before, now) in changes(&stored, &region.security_groups) {
            is_changed = true;
            match now {
                Some(group) => self.groups.insert(id.clone(), Arc::clone(group)),
                None => self.groups.remove(id),
            };
            if before.map(|it| (&it.name, &it.vpc_id)) != now.map(|it| (&it.name, &it.vpc_id)) {
                references.extend(before.into_iter().chain(now).flat_map(|group| [&group.id, &group.name]));
            }
        }
        if !references.is_empty() {
            for task in region.tasks() {
                if task.network.iter().flat_map(|it| &it.security_groups).any(|one| references.contains(one))
                {
                    self.update_task(region, task.id);
                }
            }
        }
        is_changed
    }

    fn update_balancers(&mut self, region: &State) -> bool {
        self.balancers = region.elb.balancers.clone();
        let named = region.elb().balancers().flat_map(|balancer| source_groups(region, balancer));
        let now = Arc::new(named.chain([PROXIES.to_owned()]).collect::<BTreeSet<String>>());
        let before = std::mem::replace(&mut self.balancer_groups, Arc::clone(&now));
        let hosts = self.hosts.clone();
        for group in before.symmetric_difference(&now) {
            for address in hosts.values().flatten() {
                self.count_member(group, *address, now.contains(group));
            }
        }
        before != now
    }

    fn count_member(&mut self, group: &str, address: Ipv4Addr, comes: bool) {
        let has = |members: &Counts<String, Ipv4Addr>| {
            members.get(group).is_some_and(|all| all.contains_key(&address))
        };
        let was_member = has(&self.members);
        count(&mut self.members, group.to_owned(), address, comes);
        if has(&self.members) != was_member {
            checksum::update(&mut self.checksums, group.to_owned(), checksum::hash(&address.octets()), comes);
        }
    }

    /// Updates the source addresses of a container instance that changed. Returns whether any group's members were
    /// affected.
    pub(super) fn update_host(&mut self, region: &State, id: InstanceId) -> bool {
        let there = region.instance(id).filter(|instance| instance.status != InstanceStatus::Inactive);
        // A host's traffic has one of two source addresses: the host's own address when routed directly, or the first
        // address of its task address block over the overlay network.
        let network = there.and_then(|instance| instance.network);
        let own = network.into_iter().flat_map(|place| [place.address, place.block.first()]);
        let now: Vec<Ipv4Addr> = own.collect();
        let before = self.hosts.get(&id).cloned().unwrap_or_default();
        if before == now {
            return false;
        }
        for group in Arc::clone(&self.balancer_groups).iter().chain([&local_key(OWN_HOST_GROUP, id)]) {
            for (addresses, comes) in [(&before, false), (&now, true)] {
                for address in addresses {
                    self.count_member(group, *address, comes);
                }
            }
        }
        if now.is_empty() {
            self.hosts.remove(&id)
        } else {
            self.hosts.insert(id, now)
        };
        !self.balancer_groups.is_empty()
    }

    /// Updates the group membership of a task that changed. Returns whether the membership changed.
    pub(super) fn update_task(&mut self, region: &State, id: TaskId) -> bool {
        let part = Membership::of(region, id);
        if self.tasks.get(&id) == part.as_ref() {
            return false;
        }
        if let Some(before) = self.tasks.remove(&id) {
            self.count(&before, false);
        }
        if let Some(part) = part {
            for id in part.groups.iter().filter(|id| connect_network::is_port_group(id)) {
                if !self.groups.contains_key(id) {
                    self.groups.insert(id.clone(), Arc::new(port_group(id)));
                    self.groups.insert(PROXIES.to_owned(), Arc::new(synthetic_group(PROXIES)));
                }
            }
            self.count(&part, true);
            self.tasks.insert(id, part);
        }
        true
    }

    fn count(&mut self, membership: &Membership, comes: bool) {
        if let Some(address) = membership.address.filter(|_| membership.is_exempt) {
            self.count_member(&local_key(EXEMPT_GROUP, membership.instance), address, comes);
        }
        for group in &membership.groups {
            count(&mut self.used, membership.instance, group.clone(), comes);
            if let Some(address) = membership.address {
                self.count_member(group, address, comes);
            }
        }
    }

    /// Returns all security groups that the agent of `instance` needs.
    pub(super) fn snapshot(&self, instance: InstanceId) -> Vec<pb::SecurityGroupRules> {
        self.selected(instance, |_| true)
    }

    /// Returns the security groups that the agent of `instance` needs and whose ids match `is_wanted`.
    pub(super) fn selected(
        &self,
        instance: InstanceId,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<pb::SecurityGroupRules> {
        let shown = self.relevant_to(instance).into_iter().filter(|(id, _)| is_wanted(id));
        shown.map(|(_, shown)| self.rules(&shown)).collect()
    }

    /// Returns the id and digest of each security group that the agent of `instance` needs and whose id matches
    /// `is_wanted`.
    pub(super) fn digests(&self, instance: InstanceId, is_wanted: impl Fn(&str) -> bool) -> Vec<(&str, u64)> {
        let digest = |RelevantGroup { group, members }| {
            let rules = checksum::hash(&self.rules(&RelevantGroup { group, members: None }).written());
            rules.wrapping_add(members.and_then(|key| self.checksums.get(&key).copied()).unwrap_or(0))
        };
        let shown = self.relevant_to(instance).into_iter().filter(|(id, _)| is_wanted(id));
        shown.map(|(id, shown)| (id, digest(shown))).collect()
    }

    /// Returns the security groups of the instance's tasks, and the groups that their rules refer to.
    fn relevant_to(&self, instance: InstanceId) -> BTreeMap<&str, RelevantGroup<'_>> {
        let used: Vec<&SecurityGroup> = self
            .used
            .get(&instance)
            .into_iter()
            .flat_map(OrdMap::keys)
            .filter_map(|id| self.group(id))
            .collect();
        let named: BTreeSet<&str> = used.iter().flat_map(|group| group.referenced_groups()).collect();
        let beside = named.iter().filter_map(|id| self.group(id));
        let shown = |group: &'_ SecurityGroup| named.contains(group.id.as_str()).then(|| group.id.clone());
        let all = used.iter().copied().chain(beside).map(|group| (group, shown(group)));
        let local = [OWN_HOST_GROUP, EXEMPT_GROUP].into_iter().filter(|_| !used.is_empty());
        let local = local.filter_map(|id| Some((self.group(id)?, Some(local_key(id, instance)))));
        all.chain(local)
            .map(|(group, members)| (group.id.as_str(), RelevantGroup { group, members }))
            .collect()
    }

    fn group(&self, id: &str) -> Option<&SecurityGroup> {
        self.groups.get(id).map(AsRef::as_ref)
    }

    fn rules(&self, relevant_group: &RelevantGroup<'_>) -> pb::SecurityGroupRules {
        let RelevantGroup { group, members } = relevant_group;
        let members = members.as_ref().and_then(|key| self.members.get(key));
        let (inbound, outbound) = (Vec::from_iter(group.inbound()), Vec::from_iter(group.outbound()));
        let rules = |all: &[&Rule], is_ipv6: bool| {
            all.iter()
                .copied()
                .filter(|rule| !rule.is_inert() && rule.is_ipv6() == is_ipv6)
                .map(render)
                .collect()
        };
        pb::SecurityGroupRules {
            group_id: group.id.clone(),
            // Tasks can refer to a security group by name only in the default VPC.
            name: if group.vpc_id.is_none() { &group.name } else { &group.id }.clone(),
            ingress: rules(&inbound, false),
            egress: rules(&outbound, false),
            ipv6_ingress: rules(&inbound, true),
            ipv6_egress: rules(&outbound, true),
            members: address_strings(members.into_iter().flat_map(OrdMap::keys).copied()),
        }
    }

    /// Adds to `delta` the security group changes for the agent of `instance`, which last received the version
    /// `reported`.
    pub(super) fn add_changes(
        &self,
        reported: &Self,
        instance: InstanceId,
        delta: &mut pb::FleetNetworkDelta,
    ) {
        if self.groups.ptr_eq(&reported.groups) && self.used.get(&instance) == reported.used.get(&instance) {
            if !self.members.ptr_eq(&reported.members) {
                let named = self.relevant_to(instance).into_values();
                delta.members.extend(named.filter_map(|shown| self.member_changes(reported, &shown)));
            }
            return;
        }
        let (before, now) = (reported.relevant_to(instance), self.relevant_to(instance));
        for (id, shown) in &now {
            if before.get(id) != Some(shown) {
                delta.security_groups.push(self.rules(shown));
            } else {
                delta.members.extend(self.member_changes(reported, shown));
            }
        }
        let gone = before.keys().filter(|id| !now.contains_key(*id));
        delta.gone_security_groups.extend(gone.map(|id| (*id).to_owned()));
    }

    /// Returns the addresses that joined or left the security group since the earlier version `reported`, or `None` if
    /// there are none.
    fn member_changes(&self, reported: &Self, shown: &RelevantGroup<'_>) -> Option<pb::SecurityGroupMembers> {
        let group = shown.members.as_ref()?;
        let nobody = OrdMap::new();
        let (before, now) =
            (reported.members.get(group).unwrap_or(&nobody), self.members.get(group).unwrap_or(&nobody));
        let (mut left, mut joined) = (Vec::new(), Vec::new());
        for (address, before, now) in changes(before, now) {
            match (before, now) {
                (None, _) => joined.push(*address),
                (_, None) => left.push(*address),
                // Only the number of tasks with this address changed, so the address is still in the security group.
                (Some(_), Some(_)) => {}
            }
        }
        let is_same = left.is_empty() && joined.is_empty();
        (!is_same).then(|| pb::SecurityGroupMembers {
            group_id: shown.group.id.clone(),
            left: address_strings(left),
            joined: address_strings(joined),
        })
    }
}

/// Creates the synthetic security group that lets the proxies of all hosts connect to the port encoded in `id`.
fn port_group(id: &str) -> SecurityGroup {
    let port = id.trim_start_matches(|sign: char| !sign.is_ascii_digit()).parse().ok();
    let protocol = if id.starts_with(connect::UDP_PORT_GROUP) { Protocol::Udp } else { Protocol::Tcp };
    let rule = Rule::new(protocol, port.map(|port| (port, port)), Peer::Group(PROXIES.to_owned()));
    SecurityGroup { ingress: vec![rule], ..synthetic_group(id) }
}

/// Returns the key in `Groups::members` of a group whose members differ for each container instance.
fn local_key(group: &str, instance: InstanceId) -> String {
    format!("{group}/{instance}")
}

fn synthetic_group(id: &str) -> SecurityGroup {
    SecurityGroup { id: id.to_owned(), name: id.to_owned(), ..SecurityGroup::default() }
}

/// Increments the count of `value` under `key` if `comes` is true, otherwise decrements it. Entries whose count reaches
/// 0 are removed.
pub(super) fn count<K: Ord + Clone, V: Ord + Clone>(
    counts: &mut Counts<K, V>,
    key: K,
    value: V,
    comes: bool,
) {
    let of_key = counts.entry(key.clone()).or_default();
    let count = of_key.get(&value).copied().unwrap_or(0);
    match if comes { count + 1 } else { count.saturating_sub(1) } {
        0 => of_key.remove(&value),
        count => of_key.insert(value, count),
    };
    if of_key.is_empty() {
        counts.remove(&key);
    }
}
