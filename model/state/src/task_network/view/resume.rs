//! Digests of the parts of an agent's network configuration. They depend only on the content, so an agent that
//! reconnects to any controller receives only the parts that differ.
//!
//! The parts are the agent's own settings, its peers, each security group, the VPC layout, and the VPC tasks, grouped
//! by the first byte of their ids.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::agent::v1 as pb;
use berth_types::core::checksum::hash;
use berth_types::core::id::{InstanceId, Region};
use berth_types::ec2::network::Addressing;

use super::{Fleet, NetworkUpdate, Place, Vpcs};

const OWN: &str = "own";
const PEERS: &str = "peers";
const LAYOUT: &str = "layout";
/// The prefix of the key under which a security group's digest is stored. The group id follows it.
const GROUP: &str = "g/";
/// VPC tasks are grouped by the first two hexadecimal digits of their ids. The key of each group's digest is this
/// prefix followed by those digits.
const TASKS: &str = "t/";

pub(super) fn hash_of_place(place: &Place) -> u64 {
    let (instance_network, nat) = (&place.network, if place.behind_nat { " nat" } else { "" });
    let key = instance_network.public_key.map(|key| key.to_string()).unwrap_or_default();
    hash(format!("{} {} {key}{nat}", instance_network.block, instance_network.address).as_bytes())
}

// === impl Fleet ===

impl Fleet {
    /// Returns the update for a reconnecting agent, given the digests of the agent's copy of the network. Returns
    /// `None` if its container instance has no address block for tasks.
    pub fn resume(
        &self,
        known: &BTreeMap<String, u64>,
        region: Option<&Region>,
        instance: InstanceId,
    ) -> Option<NetworkUpdate> {
        let own = self.places.get(&instance)?;
        let digests = self.digests(region, instance);
        if known.get(OWN) != digests.get(OWN) {
            return self
                .snapshot(region, instance)
                .map(|whole| NetworkUpdate::Full(pb::FleetNetwork { digests, ..whole }));
        }
        let mut delta = pb::FleetNetworkDelta { generation: self.revision, ..Default::default() };
        let (mut groups, none) = (BTreeSet::new(), Vpcs::default());
        let vpcs = self.vpcs.get(&region.cloned()).unwrap_or(&none);
        let parts: BTreeSet<&String> = known.keys().chain(digests.keys()).collect();
        for part in parts.into_iter().filter(|part| known.get(*part) != digests.get(*part)) {
            delta.digests.insert(part.clone(), digests.get(part).copied().unwrap_or(0));
            if let Some(id) = part.strip_prefix(GROUP) {
                if digests.contains_key(part) {
                    groups.insert(id);
                } else {
                    delta.gone_security_groups.push(id.to_owned());
                }
            } else if let Some(byte) = part.strip_prefix(TASKS).and_then(first_byte) {
                delta.replaced_vpc_tasks.push(format!("{byte:02x}"));
                delta.vpc_tasks.extend(vpcs.tasks_from(byte, instance));
            } else if part == PEERS {
                (delta.replaces_peers, delta.peers) = (true, self.peers_of(instance, own));
            } else if part == LAYOUT {
                delta.vpcs = Some(vpcs.layout().clone());
            }
        }
        if let Some(all) = self.groups(region) {
            delta.security_groups = all.selected(instance, |id| groups.contains(id));
        }
        Some(NetworkUpdate::Delta(delta))
    }

    /// Adds to a task network update from [`Self::update_since`] the new digest of each part of the network that it changes.
    pub fn add_digests(
        &self,
        network_update: &mut NetworkUpdate,
        region: Option<&Region>,
        instance: InstanceId,
    ) {
        let delta = match network_update {
            NetworkUpdate::Full(whole) => {
                whole.digests = self.digests(region, instance);
                return;
            }
            NetworkUpdate::Delta(delta) => delta,
        };
        if !(delta.peers.is_empty() && delta.gone_peers.is_empty()) {
            delta.digests.insert(PEERS.to_owned(), self.places_checksum);
        }
        delta.digests.extend(delta.gone_security_groups.iter().map(|id| (format!("{GROUP}{id}"), 0)));
        let whole = delta.security_groups.iter().map(|group| group.group_id.as_str());
        let changed: BTreeSet<&str> =
            whole.chain(delta.members.iter().map(|it| it.group_id.as_str())).collect();
        if let Some(groups) = self.groups(region).filter(|_| !changed.is_empty()) {
            let digests = groups.digests(instance, |id| changed.contains(id));
            delta.digests.extend(digests.into_iter().map(|(id, digest)| (format!("{GROUP}{id}"), digest)));
        }
        let vpcs = self.vpcs.get(&region.cloned());
        if delta.vpcs.is_some() {
            delta.digests.insert(LAYOUT.to_owned(), vpcs.map_or(0, Vpcs::layout_digest));
        }
        let tasks = delta.vpc_tasks.iter().map(|task| &task.task_id).chain(&delta.gone_vpc_tasks);
        for byte in tasks.filter_map(|id| first_byte(id)).collect::<BTreeSet<u8>>() {
            let digest = vpcs.map_or(0, |vpcs| vpcs.tasks_digest(byte, instance));
            delta.digests.insert(format!("{TASKS}{byte:02x}"), digest);
        }
    }

    fn digests(&self, region: Option<&Region>, instance: InstanceId) -> BTreeMap<String, u64> {
        let Addressing { range, overlay_only, encrypted, block_prefix: _ } = self.addressing;
        let place = self.places.get(&instance).map_or(0, hash_of_place);
        let own = hash(format!("{range} {overlay_only} {encrypted} {place}").as_bytes());
        let mut digests = BTreeMap::from([(OWN.to_owned(), own), (PEERS.to_owned(), self.places_checksum)]);
        let groups = self.groups(region).into_iter().flat_map(|groups| groups.digests(instance, |_| true));
        digests.extend(groups.map(|(id, digest)| (format!("{GROUP}{id}"), digest)));
        if let Some(vpcs) = self.vpcs.get(&region.cloned()) {
            digests.insert(LAYOUT.to_owned(), vpcs.layout_digest());
            let tasks = (u8::MIN..=u8::MAX).map(|byte| (byte, vpcs.tasks_digest(byte, instance)));
            let tasks = tasks.filter(|(_, digest)| *digest != 0);
            digests.extend(tasks.map(|(byte, digest)| (format!("{TASKS}{byte:02x}"), digest)));
        }
        digests
    }
}

fn first_byte(digits: &str) -> Option<u8> {
    u8::from_str_radix(digits.get(..2)?, 16).ok()
}
