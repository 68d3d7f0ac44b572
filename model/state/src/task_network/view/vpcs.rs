//! The VPCs of a region as agents need them: subnets, the ports that proxies serve, and tasks.
//!
//! An agent receives all tasks of the VPCs that its own tasks are in. From other VPCs it receives only the tasks that
//! need a route. Those are the tasks that its proxy may connect to, or that a client may find through DNS.

use core::net::{Ipv4Addr, Ipv6Addr};
use std::collections::BTreeSet;
use std::sync::Arc;

use berth_proto::agent::v1 as pb;
use berth_proto::agent::v1::vpc_listener::Scope;
use berth_proto::rpc::Portable as _;
use berth_types::core::checksum;
use berth_types::core::diff::changes;
use berth_types::core::id::{InstanceId, ServiceKey, TaskId};
use berth_types::core::name_map::NameMap;
use berth_types::ec2::network::{Block, Interface};
use berth_types::ec2::vpc::{Resource, Subnet};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::Task;
use berth_types::elbv2::{LoadBalancer, TargetGroup};
use imbl::OrdMap;

use super::groups::{Counts, count};
use crate::ec2::view::network::vpc_block;
use crate::ec2::view::vpc;
use crate::servicediscovery::view::connect;
use crate::state::State;

/// The subnets, listeners and tasks of one region's VPCs, maintained incrementally for agents.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Vpcs {
    /// The VPC resources as of the last update, retained to detect changes. The next two fields do the same for load
    /// balancers and target groups.
    resources: NameMap<Arc<Resource>>,
    balancers: NameMap<Arc<LoadBalancer>>,
    target_groups: NameMap<Arc<TargetGroup>>,
    layout: Arc<pb::VpcLayout>,
    layout_digest: u64,
    /// The services whose tasks are reachable from other VPCs, with their Service Connect listeners.
    served: OrdMap<ServiceKey, Vec<pb::VpcListener>>,
    /// The IP addresses that were manually registered as load balancer targets.
    targets: Arc<BTreeSet<Ipv4Addr>>,
    ipv6_targets: Arc<BTreeSet<Ipv6Addr>>,
    tasks: OrdMap<TaskId, TaskEntry>,
    /// Checksums of the tasks, keyed by VPC id and by the first byte of the task id. Tasks that are sent to every host
    /// are counted under [`SERVED`].
    checksums: OrdMap<String, OrdMap<u8, u64>>,
    /// For each container instance, the VPCs that its tasks are in.
    used: Counts<InstanceId, String>,
}

/// The checksum key for the tasks that are sent to every host. It is the empty string, which is also the default VPC's
/// id in agent messages, because all tasks of that VPC are sent to every host.
const SERVED: &str = "";

#[derive(Clone, Debug, PartialEq)]
struct TaskEntry {
    instance: InstanceId,
    interface: Arc<Interface>,
    address: Option<Ipv4Addr>,
    /// The address block of the task's container instance, set if the task's own address is outside that block.
    via: Option<Block>,
    /// Whether the task must be sent to every host, not only to hosts with tasks in its VPC.
    is_served: bool,
}

// === impl Vpcs ===

impl Vpcs {
    /// Computes from scratch what agents need to know about a region's VPCs.
    pub(super) fn of(region: &State) -> Self {
        let mut vpcs = Self::default();
        vpcs.update_resources(region);
        vpcs.update_tasks(region, region.tasks().filter(|task| task.scheduling.interface.is_some()));
        vpcs
    }

    /// Applies changes to subnets, load balancers and their targets. Returns whether agents are affected.
    pub(super) fn update_resources(&mut self, region: &State) -> bool {
        let is_same = self.resources.ptr_eq(&region.vpcs.resources);
        let mut is_changed = false;
        if !is_same {
            self.resources = region.vpcs.resources.clone();
            let mut services = region.services().map(|service| &service.key).collect::<BTreeSet<_>>();
            let known = self.served.clone();
            services.extend(known.keys());
            for key in services {
                is_changed |= self.update_served(region, key);
            }
        }
        if !is_same || !self.balancers.ptr_eq(&region.elb.balancers) {
            self.balancers = region.elb.balancers.clone();
            is_changed |= self.update_layout(region);
        }
        let before = std::mem::replace(&mut self.target_groups, region.elb.groups.clone());
        let targets =
            |group: Option<&Arc<TargetGroup>>| group.map(|it| it.targets.clone()).unwrap_or_default();
        if changes(&before, &region.elb.groups).any(|(_, before, now)| targets(before) != targets(now)) {
            is_changed |= self.update_targets(region) | self.update_ipv6_targets(region);
        }
        is_changed
    }

    /// Updates the VPC data sent to agents after a service has changed. Returns whether agents are affected.
    pub(super) fn update_service(&mut self, region: &State, key: &ServiceKey) -> bool {
        let listeners = |vpcs: &Self| vpcs.served.get(key).cloned().unwrap_or_default();
        let before = listeners(self);
        let is_changed = self.update_served(region, key);
        if before != listeners(self) {
            self.update_layout(region);
        }
        is_changed
    }

    fn update_served(&mut self, region: &State, key: &ServiceKey) -> bool {
        let now = region
            .service(key)
            .filter(|service| is_served(service))
            .map(|_| service_connect_listeners(region, key));
        if self.served.get(key) == now.as_ref() {
            return false;
        }
        match now {
            Some(listeners) => self.served.insert(key.clone(), listeners),
            None => self.served.remove(key),
        };
        self.update_tasks(region, region.tasks_of(key));
        true
    }

    fn update_layout(&mut self, region: &State) -> bool {
        let balanced = region.elb().balancers().flat_map(|balancer| balancer_listeners(region, balancer));
        let listeners = balanced.chain(self.served.values().flatten().cloned()).collect();
        let ipv6 = region.elb().balancers().flat_map(|balancer| {
            listeners_at(
                &Vec::from_iter(balancer.ipv6_listen_addresses().iter().map(ToString::to_string)),
                region,
                balancer,
            )
        });
        let ipv6_listeners = ipv6.collect();
        let layout = pb::VpcLayout { subnets: subnets(region), listeners, ipv6_listeners };
        let digest = checksum::hash(&layout.written());
        if digest == self.layout_digest {
            return false;
        }
        (self.layout, self.layout_digest) = (Arc::new(layout), digest);
        true
    }

    fn update_targets(&mut self, region: &State) -> bool {
        let targets = region.elb().groups().flat_map(|group| &group.targets);
        let now: BTreeSet<Ipv4Addr> = targets.filter_map(|target| target.id.parse().ok()).collect();
        let changed = &now ^ self.targets.as_ref();
        self.targets = Arc::new(now);
        // A task that is a load balancer target is announced to all hosts only if its address comes from its VPC
        // subnet. So it is enough to search the index of subnet addresses.
        let index = &region.index.tasks_by_address;
        let holders =
            changed.iter().flat_map(|it| index.range((*it, TaskId::new(0))..=(*it, TaskId::new(u128::MAX))));
        self.update_tasks(region, holders.filter_map(|(_, id)| region.task(*id)));
        !changed.is_empty()
    }

    fn update_ipv6_targets(&mut self, region: &State) -> bool {
        let targets = region.elb().groups().flat_map(|group| &group.targets);
        let now: BTreeSet<Ipv6Addr> = targets.filter_map(|target| target.id.parse().ok()).collect();
        let changed = &now ^ self.ipv6_targets.as_ref();
        if changed.is_empty() {
            return false;
        }
        self.ipv6_targets = Arc::new(now);
        for (id, entry) in &self.tasks.clone() {
            if entry.ipv6_address().is_some_and(|address| changed.contains(&address)) {
                self.update_task(region, *id);
            }
        }
        true
    }

    /// Updates the VPC data that is sent to agents for each of `tasks`.
    pub(super) fn update_tasks<'a>(&mut self, region: &State, tasks: impl Iterator<Item = &'a Arc<Task>>) {
        for task in tasks {
            self.update_task(region, task.id);
        }
    }

    /// Updates the VPC data sent to agents after a task has changed. Returns whether agents are affected.
    pub(super) fn update_task(&mut self, region: &State, id: TaskId) -> bool {
        let part = self.task_entry(region, id);
        if self.tasks.get(&id) == part.as_ref() {
            return false;
        }
        if let Some(before) = self.tasks.remove(&id) {
            self.count(id, &before, false);
        }
        if let Some(part) = part {
            self.count(id, &part, true);
            self.tasks.insert(id, part);
        }
        true
    }

    fn count(&mut self, id: TaskId, task_entry: &TaskEntry, comes: bool) {
        count(&mut self.used, task_entry.instance, task_entry.interface.vpc_id.clone(), comes);
        let Some(task) = task_entry.message(id) else { return };
        let vpc_id = if task_entry.is_served { SERVED } else { &task_entry.interface.vpc_id };
        let sums = self.checksums.entry(vpc_id.to_owned()).or_default();
        checksum::update(sums, id.number().to_be_bytes()[0], checksum::hash(&task.written()), comes);
        if sums.is_empty() {
            self.checksums.remove(vpc_id);
        }
    }

    pub(super) fn layout(&self) -> &pb::VpcLayout {
        &self.layout
    }

    pub(super) fn layout_digest(&self) -> u64 {
        self.layout_digest
    }

    /// Returns the tasks in VPCs that the agent of `instance` needs to know about, limited to task ids whose first byte
    /// is `byte`.
    pub(super) fn tasks_from(&self, byte: u8, instance: InstanceId) -> impl Iterator<Item = pb::VpcTask> {
        let from = self.tasks.range(TaskId::new(u128::from(byte) << 120)..).map(|(id, _)| *id);
        let ids = from.take_while(move |id| id.number().to_be_bytes()[0] == byte);
        ids.filter_map(move |id| self.task_for_instance(id, instance))
    }

    /// Returns the digest of the tasks that [`Self::tasks_from`] returns, or 0 if there are none.
    pub(super) fn tasks_digest(&self, byte: u8, instance: InstanceId) -> u64 {
        let vpc_ids = self.used_by(instance).map(String::as_str).filter(|id| *id != SERVED).chain([SERVED]);
        vpc_ids.filter_map(|id| self.checksums.get(id)?.get(&byte).copied()).fold(0, u64::wrapping_add)
    }

    /// Adds to `network` the VPC layout and all VPC tasks that the agent of `instance` needs.
    pub(super) fn add_snapshot(&self, instance: InstanceId, network: &mut pb::FleetNetwork) {
        network.vpcs = Some((*self.layout).clone());
        network.vpc_tasks =
            self.tasks.keys().filter_map(|id| self.task_for_instance(*id, instance)).collect();
    }

    /// Adds to `delta` the VPC changes for the agent of `instance`, which last received the version `reported`.
    pub(super) fn add_changes(
        &self,
        reported: &Self,
        instance: InstanceId,
        delta: &mut pb::FleetNetworkDelta,
    ) {
        if self.layout_digest != reported.layout_digest {
            delta.vpcs = Some((*self.layout).clone());
        }
        let concerned: BTreeSet<TaskId> = if self.used_by(instance).eq(reported.used_by(instance)) {
            changes(&reported.tasks, &self.tasks).map(|(id, ..)| *id).collect()
        } else {
            reported.tasks.keys().chain(self.tasks.keys()).copied().collect()
        };
        for id in concerned {
            match (reported.task_for_instance(id, instance), self.task_for_instance(id, instance)) {
                (before, Some(now)) if before.as_ref() != Some(&now) => delta.vpc_tasks.push(now),
                (Some(before), None) => delta.gone_vpc_tasks.push(before.task_id),
                (_, Some(_)) | (None, None) => {}
            }
        }
    }

    fn used_by(&self, instance: InstanceId) -> impl Iterator<Item = &String> {
        self.used.get(&instance).into_iter().flat_map(OrdMap::keys)
    }

    fn task_for_instance(&self, id: TaskId, instance: InstanceId) -> Option<pb::VpcTask> {
        let part = self.tasks.get(&id)?;
        let is_needed =
            part.is_served || self.used_by(instance).any(|vpc_id| *vpc_id == part.interface.vpc_id);
        is_needed.then(|| part.message(id))?
    }

    fn task_entry(&self, region: &State, id: TaskId) -> Option<TaskEntry> {
        let task = region.task(id).filter(|task| !task.is_stopped())?;
        let interface = Arc::clone(task.scheduling.interface.as_ref()?);
        // Prefer the observed address: an agent picks another address if the assigned one would shadow an address that
        // its host needs.
        let address = task.observed.address.or_else(|| interface.address());
        let place = region.instance(task.instance).and_then(|instance| instance.network);
        let via =
            place.map(|place| place.block).filter(|_| address.is_some() && address == interface.address());
        let service = task.service().and_then(|key| region.service(&key));
        let is_found = service.is_some_and(|service| is_served(service));
        let is_target = address.is_some_and(|address| self.targets.contains(&address));
        // An IPv6 address always needs a route of its own.
        let ipv6 = address.and_then(|address| interface.ipv6_address(address));
        let is_served_by_ipv6 = ipv6.is_some_and(|address| is_found || self.ipv6_targets.contains(&address));
        // Tasks of the default VPC are sent to every host, because the security group rules of any task in that VPC may
        // refer to one of the VPC's user-created subnets.
        let is_served =
            interface.vpc_id.is_empty() || (via.is_some() && (is_found || is_target)) || is_served_by_ipv6;
        Some(TaskEntry { instance: task.instance, interface, address, via, is_served })
    }
}

// === impl TaskEntry ===

impl TaskEntry {
    fn ipv6_address(&self) -> Option<Ipv6Addr> {
        self.interface.ipv6_address(self.address?)
    }

    fn message(&self, id: TaskId) -> Option<pb::VpcTask> {
        Some(pb::VpcTask {
            address: self.address?.to_string(),
            ipv6_address: self.ipv6_address().map(|address| address.to_string()).unwrap_or_default(),
            task_id: id.to_string(),
            subnet_id: self.interface.subnet_id.clone(),
            via_block: self.via.map(|block| block.to_string()).unwrap_or_default(),
        })
    }
}

/// Returns whether proxies, or clients that resolved a DNS name, connect to the service's tasks.
fn is_served(service: &Service) -> bool {
    service.is_balanced()
        || service.has_connect_ports()
        || !service.spec.service_registries.is_empty()
        || !service.task_sets.is_empty()
}

/// Returns the id of a VPC in messages to agents, where the default VPC has an empty id.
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
            has_way_out: vpc::subnet(region, id)?.has_egress,
            has_balancer: balanced.contains(id),
            ipv6_cidr: stored.ipv6_cidr().map(|cidr| cidr.to_string()).unwrap_or_default(),
            has_ipv6_default_route: vpc::has_ipv6_egress(region, stored),
        })
    };
    region.vpcs().all::<Subnet>().filter_map(subnet).collect()
}

fn service_connect_listeners(region: &State, service: &ServiceKey) -> Vec<pb::VpcListener> {
    let connected = connect::endpoints_of(region, service).filter_map(|endpoint| {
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
    connected.collect()
}

fn balancer_listeners(region: &State, balancer: &LoadBalancer) -> Vec<pb::VpcListener> {
    let addresses = match balancer.address {
        Some(own) => vec![own.to_string()],
        None if balancer.spec.host_addresses.is_empty() => vec![String::new()],
        None => balancer.spec.host_addresses.iter().filter(|it| !it.contains(':')).cloned().collect(),
    };
    listeners_at(&addresses, region, balancer)
}

fn listeners_at(addresses: &[String], region: &State, balancer: &LoadBalancer) -> Vec<pb::VpcListener> {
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
