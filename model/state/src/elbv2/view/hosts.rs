//! Finds the container instances on a proxy's host.
//!
//! A proxy is matched to an agent by host name. Other agents with the same IP address run on the same machine, so their
//! tasks use that proxy too.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};

use berth_types::core::id::{InstanceId, ServiceKey};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};

use crate::state::State;

/// An index of a region's registered container instances, by host name and by address.
#[derive(Debug, Default)]
pub struct Hosts {
    by_name: BTreeMap<String, BTreeSet<InstanceId>>,
    by_address: BTreeMap<Ipv4Addr, BTreeSet<InstanceId>>,
}

/// The properties of a container instance that a routing table depends on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Identity<'a> {
    pub(super) name: Option<&'a str>,
    pub(super) address: Option<Ipv4Addr>,
    network: Option<berth_types::ec2::network::InstanceNetwork>,
    zone: &'a str,
    is_connected: bool,
    is_registered: bool,
    is_withdrawn: bool,
    are_tasks_withdrawn: bool,
    exceptions: &'a BTreeSet<ServiceKey>,
}

// === impl Identity ===

impl<'a> Identity<'a> {
    pub(super) fn of(instance: &'a ContainerInstance) -> Self {
        Self {
            name: instance.spec.ec2_instance_id.as_deref(),
            address: instance.address.or_else(|| instance.network.map(|place| place.address)),
            network: instance.network,
            zone: instance.zone(),
            is_connected: instance.connected,
            is_withdrawn: instance.is_withdrawn(),
            are_tasks_withdrawn: instance.are_tasks_withdrawn(),
            exceptions: &instance.health.verdict.exceptions,
            is_registered: instance.status != InstanceStatus::Inactive,
        }
    }
}

// === impl Hosts ===

impl Hosts {
    /// Updates the index for an instance that was added, changed or removed.
    pub(super) fn replace(&mut self, id: InstanceId, old: Option<&Identity<'_>>, new: Option<&Identity<'_>>) {
        if let Some(old) = old {
            remove(&mut self.by_name, old.name.map(str::to_owned), id);
            remove(&mut self.by_address, old.address, id);
        }
        let Some(new) = new.filter(|new| new.is_registered) else { return };
        if let Some(name) = new.name {
            self.by_name.entry(name.to_owned()).or_default().insert(id);
        }
        if let Some(address) = new.address {
            self.by_address.entry(address).or_default().insert(id);
        }
    }

    /// Returns the zone of the named host, or an empty string if no agent has that host name.
    pub fn zone<'a>(&self, view: &'a State, name: &str) -> &'a str {
        self.named(view, name).map_or("", ContainerInstance::zone)
    }

    /// Returns the instance with this host name. A machine that has been replaced may have left one that is lost.
    pub fn named<'a>(&self, view: &'a State, name: &str) -> Option<&'a ContainerInstance> {
        let named = self.by_name.get(name)?.iter().filter_map(|id| view.instance(*id));
        named.max_by_key(|instance| instance.connected).map(AsRef::as_ref)
    }

    /// Returns all container instances on the named host, or `None` if no agent with an address has that host name.
    pub(super) fn instances(&self, view: &State, name: &str) -> Option<BTreeSet<InstanceId>> {
        let named = self.by_name.get(name)?.iter().filter_map(|id| view.instance(*id));
        let addresses = named.filter_map(|instance| Identity::of(instance).address);
        let all = addresses.filter_map(|address| self.by_address.get(&address)).flatten();
        Some(all.copied().collect::<BTreeSet<_>>()).filter(|all| !all.is_empty())
    }

    /// Returns the host names of the container instances with this address.
    pub(super) fn names<'a>(&'a self, view: &'a State, address: Ipv4Addr) -> impl Iterator<Item = &'a str> {
        let here = self.by_address.get(&address).into_iter().flatten().filter_map(|id| view.instance(*id));
        here.filter_map(|instance| instance.spec.ec2_instance_id.as_deref())
    }
}

fn remove<K: Ord>(index: &mut BTreeMap<K, BTreeSet<InstanceId>>, key: Option<K>, id: InstanceId) {
    let Some(key) = key else { return };
    if index.get_mut(&key).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
        index.remove(&key);
    }
}
