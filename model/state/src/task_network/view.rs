//! The task network as agents need it: the addresses of container instances, and the members of each security group.
//!
//! This data is updated incrementally with each state change. Its tables are persistent maps, so two versions can be
//! compared without scanning their unchanged parts, and an agent receives only the difference. A new host therefore
//! costs each other agent one peer entry, whatever the size of the fleet. An agent that reconnects resumes from digests
//! of the data that it already has (see `resume`).

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};

use berth_proto::agent::v1 as pb;
use berth_types::access::grace::Grace;
use berth_types::core::id::{InstanceId, Region, Revision};
use berth_types::ec2::network::{Addressing, BEHIND_NAT, InstanceNetwork};
use berth_types::ecs::container_instance::InstanceStatus;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use self::groups::Groups;
use self::vpcs::Vpcs;
use crate::change::Change;
use crate::state::{Installation, State};

mod groups;
pub mod nat;
mod resume;
#[cfg(test)]
mod tests;
mod vpcs;

/// An incrementally maintained view of the task network of all regions, from which agents' network updates are
/// computed.
#[derive(Clone, Debug, PartialEq)]
pub struct Fleet {
    /// The state revision up to which all changes are included.
    revision: Revision,
    grace: Grace,
    addressing: Addressing,
    places: OrdMap<InstanceId, Place>,
    /// The checksum of `places`, the network settings of all container instances.
    places_checksum: u64,
    regions: BTreeMap<Option<Region>, Groups>,
    vpcs: BTreeMap<Option<Region>, Vpcs>,
}

/// Where an instance is in the task network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    network: InstanceNetwork,
    behind_nat: bool,
}

/// A network update for an agent.
#[derive(Clone, Debug, PartialEq)]
pub enum NetworkUpdate {
    /// The agent's complete network configuration.
    Full(pb::FleetNetwork),
    /// The changes since the last update sent to the agent.
    Delta(pb::FleetNetworkDelta),
}

// === impl Fleet ===

impl Fleet {
    /// Creates an empty view, without container instances or security groups.
    pub fn new(addressing: Addressing) -> Self {
        Self {
            revision: 0,
            grace: Grace::default(),
            addressing,
            places: OrdMap::new(),
            places_checksum: 0,
            regions: BTreeMap::new(),
            vpcs: BTreeMap::new(),
        }
    }

    /// Returns the configuration from which this view was computed.
    pub fn addressing(&self) -> Addressing {
        self.addressing
    }

    /// Returns the state of the grace period from which this view was computed. It must be recomputed when that changes.
    pub fn grace(&self) -> Grace {
        self.grace
    }

    /// Computes the task network's addresses and security groups from scratch, for all regions of `state`.
    pub fn of(state: &Installation, addressing: Addressing) -> Self {
        let mut fleet = Self { revision: state.revision(), grace: state.grace(), ..Self::new(addressing) };
        for region in state.every_region() {
            for instance in region.instances() {
                fleet.update_instance(region, instance.id);
            }
            fleet.update_groups(region);
            fleet.update_vpcs(region);
        }
        fleet
    }

    /// Applies the `changes` that `revision` made to a region. `region` is the region's state at that revision or
    /// later. Returns whether the task network was affected.
    pub fn apply_changes(&mut self, region: &State, revision: Revision, changes: &[Change]) -> bool {
        let key = region.region().cloned();
        let mut is_touched = self.update_groups(region) | self.update_vpcs(region);
        for change in changes {
            is_touched |= match change {
                Change::Instance { id, .. } => {
                    let groups = self.regions.get_mut(&key);
                    let is_member = groups.is_some_and(|groups| groups.update_host(region, *id));
                    let is_moved = self.update_instance(region, *id);
                    if let Some(vpcs) = self.vpcs.get_mut(&key).filter(|_| is_moved) {
                        vpcs.update_tasks(region, region.tasks_on(*id));
                    }
                    is_moved || is_member
                }
                Change::Task { id, .. } => {
                    let is_in_vpc = self.vpcs.get_mut(&key).is_some_and(|vpcs| vpcs.update_task(region, *id));
                    self.regions.get_mut(&key).is_some_and(|groups| groups.update_task(region, *id))
                        || is_in_vpc
                }
                Change::Service(service) => {
                    self.vpcs.get_mut(&key).is_some_and(|vpcs| vpcs.update_service(region, service))
                }
                Change::SecurityGroup(_)
                | Change::Vpc
                | Change::Cluster(_)
                | Change::TaskDefinition(_)
                | Change::Manifest(_)
                | Change::AccessKey(_)
                | Change::Alarm(_)
                | Change::Repository(_)
                | Change::GuardDuty
                | Change::Group(_)
                | Change::Job(_)
                | Change::History => false,
            };
        }
        // Never lower the revision, because changes that were already applied may be replayed.
        self.revision = self.revision.max(revision);
        is_touched
    }

    /// Recomputes the view from scratch for all regions of `state`. Returns whether it changed.
    pub fn rebuild(&mut self, state: &Installation) -> bool {
        let fleet = Self::of(state, self.addressing);
        let is_other = !fleet.is_same(self);
        *self = fleet;
        is_other
    }

    /// Returns whether `self` and `other` describe the same network, ignoring their revisions.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.addressing, &self.places, &self.regions) == (other.addressing, &other.places, &other.regions)
            && self.vpcs == other.vpcs
    }

    fn update_instance(&mut self, region: &State, id: InstanceId) -> bool {
        // Include lost instances: a host may be cut off only from the controllers, and its tasks should stay reachable
        // for as long as possible.
        let there = region.instance(id).filter(|instance| instance.status != InstanceStatus::Inactive);
        let place = there.and_then(|instance| {
            Some(Place { network: instance.network?, behind_nat: instance.attributes.has(BEHIND_NAT) })
        });
        if self.places.get(&id) == place.as_ref() {
            return false;
        }
        let before = match place {
            Some(place) => self.places.insert(id, place),
            None => self.places.remove(&id),
        };
        let [before, now] = [before, place].map(|place| place.as_ref().map_or(0, resume::hash_of_place));
        self.places_checksum = self.places_checksum.wrapping_sub(before).wrapping_add(now);
        true
    }

    /// Updates a region's security groups, whose rules or names may have changed. Returns whether any group changed.
    /// Takes constant time if none did.
    fn update_groups(&mut self, region: &State) -> bool {
        let key = region.region().cloned();
        if region.security_groups.is_empty() {
            return self.regions.remove(&key).is_some();
        }
        if let Some(groups) = self.regions.get_mut(&key) {
            return groups.update_rules(region);
        }
        self.regions.insert(key, Groups::of(region));
        true
    }

    /// Updates the VPC data after changes to a region's subnets and load balancers. Returns whether anything changed.
    /// Takes constant time if nothing did.
    fn update_vpcs(&mut self, region: &State) -> bool {
        let key = region.region().cloned();
        if !region.vpcs().has_resources() {
            return self.vpcs.remove(&key).is_some();
        }
        if let Some(vpcs) = self.vpcs.get_mut(&key) {
            return vpcs.update_resources(region);
        }
        self.vpcs.insert(key, Vpcs::of(region));
        true
    }

    /// Returns the complete network configuration for the agent of `instance`, or `None` if the instance has no address
    /// block for tasks.
    pub fn snapshot(&self, region: Option<&Region>, instance: InstanceId) -> Option<pb::FleetNetwork> {
        let own = self.places.get(&instance)?;
        let groups = self.groups(region).map(|groups| groups.snapshot(instance));
        let mut network = pb::FleetNetwork {
            generation: self.revision,
            range: self.addressing.range.to_string(),
            overlay_only: self.addressing.overlay_only,
            encrypted: self.addressing.encrypted,
            behind_nat: own.behind_nat,
            block: own.network.block.to_string(),
            peers: self.peers_of(instance, own),
            security_groups: groups.unwrap_or_default(),
            ..pb::FleetNetwork::default()
        };
        if let Some(vpcs) = self.vpcs.get(&region.cloned()) {
            vpcs.add_snapshot(instance, &mut network);
        }
        Some(network)
    }

    /// Returns the network update for the agent of `instance`, which last received the configuration `reported`.
    /// Returns `None` if nothing changed for that agent.
    pub fn update_since(
        &self,
        reported: &Self,
        region: Option<&Region>,
        instance: InstanceId,
    ) -> Option<NetworkUpdate> {
        let own = self.places.get(&instance)?;
        if (reported.places.get(&instance), reported.addressing) != (Some(own), self.addressing) {
            return self.snapshot(region, instance).map(NetworkUpdate::Full);
        }
        let mut delta = pb::FleetNetworkDelta::default();
        if self.addressing.can_reach_other_hosts(&own.network) {
            self.add_peers(reported, &mut delta);
        }
        let none = Groups::default();
        let (before, now) = (reported.groups(region).unwrap_or(&none), self.groups(region).unwrap_or(&none));
        now.add_changes(before, instance, &mut delta);
        let (key, none) = (region.cloned(), Vpcs::default());
        let (before, now) = (reported.vpcs.get(&key).unwrap_or(&none), self.vpcs.get(&key).unwrap_or(&none));
        now.add_changes(before, instance, &mut delta);
        let is_same = delta == pb::FleetNetworkDelta::default();
        (!is_same)
            .then_some(NetworkUpdate::Delta(pb::FleetNetworkDelta { generation: self.revision, ..delta }))
    }

    fn groups(&self, region: Option<&Region>) -> Option<&Groups> {
        self.regions.get(&region.cloned())
    }

    fn peers_of(&self, instance: InstanceId, own: &Place) -> Vec<pb::NetworkPeer> {
        // On an encrypted network, an agent that does not support encryption cannot reach other hosts, so it gets no
        // peers.
        let others = self
            .places
            .iter()
            .filter(|(id, _)| **id != instance && self.addressing.can_reach_other_hosts(&own.network));
        others.filter_map(|(_, place)| self.peer(place)).collect()
    }

    /// Returns the peer entry that other agents receive for an instance, or `None` if they cannot reach it.
    fn peer(&self, place: &Place) -> Option<pb::NetworkPeer> {
        let instance_network = &place.network;
        let key = instance_network.public_key.filter(|_| self.addressing.encrypted);
        self.addressing.can_reach_other_hosts(instance_network).then(|| pb::NetworkPeer {
            block: instance_network.block.to_string(),
            address: instance_network.address.to_string(),
            public_key: key.map(|key| key.to_string()).unwrap_or_default(),
            behind_nat: place.behind_nat,
        })
    }

    fn add_peers(&self, reported: &Self, delta: &mut pb::FleetNetworkDelta) {
        for item in reported.places.diff(&self.places) {
            let (before, after) = match item {
                DiffItem::Add(_, place) => (None, self.peer(place)),
                DiffItem::Update { old, new } => (self.peer(old.1), self.peer(new.1)),
                DiffItem::Remove(_, place) => (self.peer(place), None),
            };
            if before != after {
                delta.gone_peers.extend(before.map(|peer| peer.block));
                delta.peers.extend(after);
            }
        }
    }
}

/// Formats addresses as strings, sorted and without duplicates.
fn address_strings(addresses: impl IntoIterator<Item = Ipv4Addr>) -> Vec<String> {
    let all: BTreeSet<Ipv4Addr> = addresses.into_iter().collect();
    all.iter().map(ToString::to_string).collect()
}
