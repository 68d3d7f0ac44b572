//! The VPCs of a region as agents need them: subnets, the ports that proxies serve, and tasks.
//!
//! An agent hears of all tasks of the VPCs that its own tasks are in. Of other VPCs it hears only of the tasks that its proxy
//! or a client that resolved a name may connect to, because each of those needs a route.

use core::net::Ipv4Addr;
use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::agent::v1 as pb;
use berth_proto::agent::v1::vpc_listener::Scope;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use super::groups::{Counts, count};
use crate::core::id::{InstanceId, TaskId};
use crate::ec2::network::{Block, Interface};
use crate::ec2::view::network::vpc_block;
use crate::ec2::view::vpc;
use crate::ec2::vpc::Subnet;
use crate::elbv2::LoadBalancer;
use crate::servicediscovery::view::connect;
use crate::state::State;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Vpcs {
    layout: Arc<pb::VpcLayout>,
    /// Addresses that were registered by hand as targets of load balancers.
    targets: Arc<BTreeSet<Ipv4Addr>>,
    tasks: OrdMap<TaskId, Part>,
    /// The VPCs that tasks of each instance are in.
    used: Counts<InstanceId, String>,
}

#[derive(Clone, Debug, PartialEq)]
struct Part {
    instance: InstanceId,
    interface: Arc<Interface>,
    address: Option<Ipv4Addr>,
    /// Its instance's block, if its address is not in it.
    via: Option<Block>,
    /// Every host has to know it.
    is_served: bool,
}

// === impl Vpcs ===

impl Vpcs {
    /// None in a region whose default VPC is unchanged and alone.
    pub(super) fn of(region: &State) -> Option<Self> {
        if !region.vpcs().has_resources() {
            return None;
        }
        let targets = region.elb().groups().flat_map(|group| &group.targets);
        let mut vpcs = Self {
            layout: Arc::new(pb::VpcLayout { subnets: subnets(region), listeners: listeners(region) }),
            targets: Arc::new(targets.filter_map(|target| target.id.parse().ok()).collect()),
            ..Self::default()
        };
        for task in region.tasks().filter(|task| task.scheduling.interface.is_some()) {
            vpcs.follow(region, task.id);
        }
        Some(vpcs)
    }

    /// Follows a change of services. Returns whether it matters.
    pub(super) fn follow_services(&mut self, region: &State) -> bool {
        let listeners = listeners(region);
        let is_changed = listeners != self.layout.listeners;
        if is_changed {
            Arc::make_mut(&mut self.layout).listeners = listeners;
        }
        is_changed
    }

    /// Follows a task that changed. Returns whether it matters.
    pub(super) fn follow(&mut self, region: &State, id: TaskId) -> bool {
        let part = self.part(region, id);
        if self.tasks.get(&id) == part.as_ref() {
            return false;
        }
        if let Some(before) = self.tasks.remove(&id) {
            count(&mut self.used, before.instance, before.interface.vpc_id.clone(), false);
        }
        if let Some(part) = part {
            count(&mut self.used, part.instance, part.interface.vpc_id.clone(), true);
            self.tasks.insert(id, part);
        }
        true
    }

    /// Adds all that an instance has to know.
    pub(super) fn add_whole(&self, instance: InstanceId, network: &mut pb::FleetNetwork) {
        network.vpcs = Some((*self.layout).clone());
        network.vpc_tasks = self.tasks.keys().filter_map(|id| self.shown(*id, instance)).collect();
    }

    /// Adds what an instance has to hear that was told what `told` says.
    pub(super) fn add_news(&self, told: &Self, instance: InstanceId, delta: &mut pb::FleetNetworkDelta) {
        if !Arc::ptr_eq(&self.layout, &told.layout) && self.layout != told.layout {
            delta.vpcs = Some((*self.layout).clone());
        }
        let concerned: BTreeSet<TaskId> = if self.used_by(instance).eq(told.used_by(instance)) {
            let id = |item| match item {
                DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. } => id,
            };
            told.tasks.diff(&self.tasks).map(id).copied().collect()
        } else {
            told.tasks.keys().chain(self.tasks.keys()).copied().collect()
        };
        for id in concerned {
            match (told.shown(id, instance), self.shown(id, instance)) {
                (before, Some(now)) if before.as_ref() != Some(&now) => delta.vpc_tasks.push(now),
                (Some(before), None) => delta.gone_vpc_tasks.push(before.task_id),
                (_, Some(_)) | (None, None) => {}
            }
        }
    }

    fn used_by(&self, instance: InstanceId) -> impl Iterator<Item = &String> {
        self.used.get(&instance).into_iter().flat_map(OrdMap::keys)
    }

    fn shown(&self, id: TaskId, instance: InstanceId) -> Option<pb::VpcTask> {
        let part = self.tasks.get(&id)?;
        let is_needed =
            part.is_served || self.used_by(instance).any(|vpc_id| *vpc_id == part.interface.vpc_id);
        Some(pb::VpcTask {
            address: part.address.filter(|_| is_needed)?.to_string(),
            task_id: id.to_string(),
            subnet_id: part.interface.subnet_id.clone(),
            via_block: part.via.map(|block| block.to_string()).unwrap_or_default(),
        })
    }

    fn part(&self, region: &State, id: TaskId) -> Option<Part> {
        let task = region.task(id).filter(|task| !task.is_stopped())?;
        let interface = Arc::clone(task.scheduling.interface.as_ref()?);
        // An agent takes another address if the chosen one would hide something that its host needs.
        let address = task.observed.address.or_else(|| interface.address());
        let place = region.instance(task.instance).and_then(|instance| instance.network);
        let via =
            place.map(|place| place.block).filter(|_| address.is_some() && address == interface.address());
        let service = task.service().and_then(|key| region.service(&key));
        let is_found = service.is_some_and(|service| {
            service.is_balanced()
                || service.is_connected()
                || !service.spec.service_registries.is_empty()
                || !service.task_sets.is_empty()
        });
        let is_target = address.is_some_and(|address| self.targets.contains(&address));
        // Any task of the default VPC may have a rule that names a created subnet of it.
        let is_served = interface.vpc_id.is_empty() || (via.is_some() && (is_found || is_target));
        Some(Part { instance: task.instance, interface, address, via, is_served })
    }
}

/// Agents know the default VPC by an empty id.
fn wire_id(region: &State, vpc_id: &str) -> String {
    if vpc_id == vpc::default_vpc_id(region) { String::new() } else { vpc_id.to_owned() }
}

fn subnets(region: &State) -> Vec<pb::VpcSubnet> {
    let zones = region.elb().balancers().flat_map(|balancer| &balancer.spec.availability_zones);
    let balanced: BTreeSet<&str> = zones.map(|zone| zone.subnet_id()).collect();
    let subnet = |(id, stored): (&str, &Subnet)| {
        let cidr = stored.cidr?;
        Some(pb::VpcSubnet {
            subnet_id: id.to_owned(),
            vpc_id: wire_id(region, &stored.vpc_id),
            cidr: cidr.to_string(),
            vpc_cidr: vpc_block(region, &stored.vpc_id, cidr).unwrap_or(cidr).to_string(),
            has_way_out: vpc::subnet(region, id)?.has_way_out,
            has_balancer: balanced.contains(id),
        })
    };
    region.vpcs().all::<Subnet>().filter_map(subnet).collect()
}

fn listeners(region: &State) -> Vec<pb::VpcListener> {
    let connected = connect::endpoints(region).filter_map(|endpoint| {
        let network = endpoint.service.spec.network_configuration.as_ref();
        let subnets = network.and_then(|network| network.awsvpc_configuration.as_ref()).map(|it| &it.subnets);
        let vpc_id = vpc::vpc_of_subnets(region, subnets.into_iter().flatten().map(String::as_str));
        Some(pb::VpcListener {
            address: endpoint.name.endpoint?.to_string(),
            port: endpoint.alias(region)?.1.into(),
            scope: if subnets.is_some() { Scope::Unspecified } else { Scope::Hosts }.into(),
            vpc_id: wire_id(region, &vpc_id),
        })
    });
    region.elb().balancers().flat_map(|balancer| of_balancer(region, balancer)).chain(connected).collect()
}

fn of_balancer(region: &State, balancer: &LoadBalancer) -> Vec<pb::VpcListener> {
    let addresses = match balancer.address {
        Some(own) => vec![own.to_string()],
        None if balancer.spec.host_addresses.is_empty() => vec![String::new()],
        None => balancer.spec.host_addresses.clone(),
    };
    let scope = if balancer.spec.scheme() == "internal" { Scope::Unspecified } else { Scope::Outside };
    let listener = |address: &String, port: u16| pb::VpcListener {
        address: address.clone(),
        port: port.into(),
        scope: scope.into(),
        vpc_id: wire_id(region, balancer.spec.vpc_id()),
    };
    let ports = || balancer.listeners.iter().map(|listener| listener.port);
    addresses.iter().flat_map(|address| ports().map(move |port| listener(address, port))).collect()
}
