//! Lists the instances of a Cloud Map service: the tasks of ECS services that use it as their registry, and instances
//! registered with `RegisterInstance`.

use core::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::collections::{BTreeMap, BTreeSet};

use berth_proto::ecs::v1 as ecs;
use berth_types::core::id::TaskId;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::{Service, ServiceStatus};
use berth_types::ecs::task::Task;
use berth_types::servicediscovery::{CloudMapService, Instance};

use super::connect;
use crate::elbv2::view::target::container_address;
use crate::state::State;

/// The instance attribute that holds the IPv4 address. Source: Cloud Map API, `RegisterInstance.Attributes`.
pub const ADDRESS: &str = "AWS_INSTANCE_IPV4";
/// The instance attribute that holds the IPv6 address.
pub const ADDRESS_V6: &str = "AWS_INSTANCE_IPV6";
/// The instance attribute that holds the port.
pub const PORT: &str = "AWS_INSTANCE_PORT";
/// The instance attribute that holds the target of a CNAME record.
pub const ALIAS: &str = "AWS_INSTANCE_CNAME";
/// The instance attribute that holds the DNS name of a load balancer.
pub const BALANCER: &str = "AWS_ALIAS_DNS_NAME";
/// The instance attribute that holds the initial health status, which applies until a status is reported.
pub const INITIAL_HEALTH: &str = "AWS_INIT_HEALTH_STATUS";

/// An instance of a Cloud Map service: an ECS task or a manually registered instance.
#[derive(Clone, Debug)]
pub struct DiscoveredInstance<'a> {
    /// The task id, or the instance id passed to `RegisterInstance`.
    pub id: String,
    pub address: Option<Ipv4Addr>,
    pub address_v6: Option<Ipv6Addr>,
    /// The port that is advertised for the instance.
    pub port: Option<u16>,
    /// Whether the instance fails its health checks, or has not passed them yet.
    pub is_unhealthy: bool,
    pub source: Source<'a>,
}

/// The origin of a Cloud Map instance ([`DiscoveredInstance`]).
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// A task of an ECS service.
    Task(&'a Service, &'a Task),
    /// An instance registered with `RegisterInstance`.
    Manual(&'a Instance),
}

/// Returns the instances of every Cloud Map service, keyed by the service's id.
pub fn all(view: &State) -> BTreeMap<&str, Vec<DiscoveredInstance<'_>>> {
    let mut found: BTreeMap<&str, Vec<DiscoveredInstance<'_>>> = BTreeMap::new();
    for name in view.discovery().services() {
        let by_hand = name.instances.iter().map(|(id, instance)| manual_instance(id, instance));
        found.insert(&name.id, by_hand.collect());
    }
    for service in view.services().filter(|service| service.is_registered()) {
        for (name, one) in tasks(view, service) {
            if let Some(found) = found.get_mut(name.id.as_str()) {
                found.push(one);
            }
        }
    }
    for endpoint in connect::endpoints(view) {
        found.entry(&endpoint.name.id).or_default().extend(endpoint_instances(view, &endpoint));
    }
    found
}

/// Returns the instances of the Cloud Map service `name`.
pub fn of<'a>(view: &'a State, name: &'a CloudMapService) -> Vec<DiscoveredInstance<'a>> {
    if name.owner.is_some() {
        let endpoint = connect::endpoint(view, name);
        return endpoint.iter().flat_map(|endpoint| endpoint_instances(view, endpoint)).collect();
    }
    of_services(view, name, view.services().map(AsRef::as_ref))
}

/// Returns the instances of the Cloud Map service `name`. `services` must include every ECS service that may register
/// tasks in it.
pub(super) fn of_services<'a>(
    view: &'a State,
    name: &'a CloudMapService,
    services: impl Iterator<Item = &'a Service>,
) -> Vec<DiscoveredInstance<'a>> {
    let tasks = services.filter(|service| service.is_registered()).flat_map(|service| tasks(view, service));
    let here = tasks.filter(|(of, _)| of.id == name.id).map(|(_, found)| found);
    let connected =
        connect::endpoint(view, name).into_iter().flat_map(|endpoint| endpoint_instances(view, &endpoint));
    name.instances
        .iter()
        .map(|(id, instance)| manual_instance(id, instance))
        .chain(here)
        .chain(connected)
        .collect()
}

/// Returns the tasks behind a Service Connect endpoint, which clients reach through proxies.
fn endpoint_instances<'a>(view: &'a State, endpoint: &connect::Endpoint<'a>) -> Vec<DiscoveredInstance<'a>> {
    let service = endpoint.service;
    let there = view.tasks_of(&service.key).filter(|task| view.gets_requests(task));
    let found = |task: &'a std::sync::Arc<Task>| {
        let places = connect::task_targets(view, service, task);
        let (_, place) = places.into_iter().find(|(group, _)| *group == endpoint.group())?;
        let SocketAddr::V4(place) = place else { return None };
        Some(of_task(view, (service, task), *place.ip(), Some(place.port())))
    };
    there.filter_map(found).collect()
}

/// Returns when an instance last joined or left the Cloud Map service, judging by the records that are still in the
/// state. Health changes do not affect this time.
pub fn changed_at(view: &State, cloud_map_service: &CloudMapService) -> Timestamp {
    let arn = cloud_map_service.arn(view.scope());
    let services = view.services().filter(|service| service.is_registered());
    let tasks = services.flat_map(|service| {
        let is_here = |task: &&std::sync::Arc<Task>| {
            service.registries_of(task).iter().any(|registry| registry.registry_arn() == arn)
        };
        view.tasks_of(&service.key).filter(is_here)
    });
    let moment = |task: &std::sync::Arc<Task>| {
        let ended = task.stop_reason().map(|stop| stop.at);
        ended.max(task.observed.stopped_at).max(task.observed.started_at)
    };
    tasks
        .filter_map(moment)
        .chain([cloud_map_service.created_at, cloud_map_service.instances_at])
        .max()
        .unwrap_or_default()
}

fn manual_instance<'a>(id: &str, instance: &'a Instance) -> DiscoveredInstance<'a> {
    let attribute = |name: &str| instance.attributes.get(name);
    DiscoveredInstance {
        id: id.to_owned(),
        address: attribute(ADDRESS).and_then(|text| text.parse().ok()),
        address_v6: attribute(ADDRESS_V6).and_then(|text| text.parse().ok()),
        port: attribute(PORT).and_then(|text| text.parse().ok()),
        is_unhealthy: instance.is_ill,
        source: Source::Manual(instance),
    }
}

/// Returns the running, reachable tasks of an ECS service as Cloud Map instances, each with the Cloud Map service in
/// which it is registered.
fn tasks<'a>(
    view: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = (&'a CloudMapService, DiscoveredInstance<'a>)> {
    let is_active = service.status == ServiceStatus::Active;
    let there = view.tasks_of(&service.key).filter(move |task| is_active && view.gets_requests(task));
    there.flat_map(move |task| {
        let found = move |registry: &'a ecs::ServiceRegistry| {
            let name = view.discovery().registry(registry.registry_arn(), view.scope())?;
            let (address, port) = advertised_address(view, task, registry)?;
            Some((name, of_task(view, (service, task), address, port)))
        };
        service.registries_of(task).iter().filter_map(found)
    })
}

fn of_task<'a>(
    view: &State,
    (service, task): (&'a Service, &'a Task),
    address: Ipv4Addr,
    port: Option<u16>,
) -> DiscoveredInstance<'a> {
    let is_unhealthy = !crate::ecs::view::readiness::of_containers(view, service, task).is_ready();
    let source = Source::Task(service, task);
    DiscoveredInstance {
        id: task.id.to_string(),
        address: Some(address),
        address_v6: task.ipv6_address(),
        port,
        is_unhealthy,
        source,
    }
}

/// Returns the address and port to advertise for a task in `registry`.
fn advertised_address(
    view: &State,
    task: &Task,
    registry: &ecs::ServiceRegistry,
) -> Option<(Ipv4Addr, Option<u16>)> {
    let port = |given: Option<i32>| given.and_then(|port| u16::try_from(port).ok()).filter(|port| *port > 0);
    if let Some(container_port) = port(registry.container_port) {
        let place: SocketAddrV4 =
            container_address(view, task, (registry.container_name(), container_port), None)?;
        return Some((*place.ip(), Some(place.port())));
    }
    Some((view.address_of(task)?, port(registry.port)))
}

/// Returns the ports on which a task must be listening before service discovery advertises it.
pub fn awaited_ports(view: &State, task: &Task) -> Vec<u32> {
    let service = task.service().and_then(|key| view.service(&key));
    let registries = service.map(|service| service.registries_of(task)).unwrap_or_default();
    let definition = view.task_definition(&task.definition).filter(|_| !registries.is_empty());
    let containers = definition.iter().flat_map(|definition| &definition.definition.container_definitions);
    let is_tcp = |mapping: &&ecs::PortMapping| mapping.protocol() != ecs::TransportProtocol::Udp;
    let open: Vec<i32> = containers
        .flat_map(|container| &container.port_mappings)
        .filter(is_tcp)
        .filter_map(|mapping| mapping.container_port)
        .collect();
    let reported =
        |registry: &ecs::ServiceRegistry| registry.container_port.or(registry.port).filter(|port| *port > 0);
    let port = |registry: &ecs::ServiceRegistry| match (reported(registry), open.as_slice()) {
        (Some(port), open) => open.contains(&port).then_some(port),
        // The registry specifies no port: use the only TCP port mapping. With several, the choice would be ambiguous.
        (None, [only]) => Some(*only),
        (None, _) => None,
    };
    let registered = registries.iter().filter_map(port).filter_map(|port| u32::try_from(port).ok());
    let all = registered.chain(connect::ports(view, task).into_iter().map(u32::from));
    let all = all.chain(super::alias::awaited_port(view, task));
    all.collect::<BTreeSet<u32>>().into_iter().collect()
}

// === impl DiscoveredInstance ===

impl DiscoveredInstance<'_> {
    /// Returns the Cloud Map attributes of the instance.
    pub fn attributes(&self, view: &State) -> BTreeMap<String, String> {
        let (service, task) = match self.source {
            Source::Manual(instance) => return instance.attributes.clone(),
            Source::Task(service, task) => (service, task),
        };
        let host = view.instance(task.instance);
        let set = service.task_sets.iter().find(|set| Some(set.id()) == task.deployment());
        let external_id = set.and_then(|set| set.spec.external_id.clone());
        let first = if self.is_unhealthy { "UNHEALTHY" } else { "HEALTHY" };
        let all = [
            (ADDRESS, self.address.map(|address| address.to_string())),
            (ADDRESS_V6, self.address_v6.map(|address| address.to_string())),
            (PORT, self.port.map(|port| port.to_string())),
            ("AVAILABILITY_ZONE", host.map(|host| host.zone().to_owned())),
            ("REGION", Some(view.scope().region.clone())),
            ("ECS_SERVICE_NAME", Some(service.key.name.to_string())),
            ("ECS_CLUSTER_NAME", Some(service.key.cluster.to_string())),
            ("ECS_TASK_DEFINITION_FAMILY", Some(task.definition.family.to_string())),
            ("ECS_TASK_SET_EXTERNAL_ID", external_id),
            ("EC2_INSTANCE_ID", host.and_then(|host| host.spec.ec2_instance_id.clone())),
            (INITIAL_HEALTH, Some(first.to_owned())),
        ];
        let given = |(name, value): (&str, Option<String>)| {
            Some((name.to_owned(), value.filter(|value| !value.is_empty())?))
        };
        all.into_iter().filter_map(given).collect()
    }

    /// Returns the task id, or `None` for a manually registered instance.
    pub fn task(&self) -> Option<TaskId> {
        match self.source {
            Source::Task(_, task) => Some(task.id),
            Source::Manual(_) => None,
        }
    }
}

// === impl State ===

impl State {
    /// Returns the IP address at which a task is reachable: its own address if it has one, otherwise its host's.
    pub fn address_of(&self, task: &Task) -> Option<Ipv4Addr> {
        task.observed.address.or_else(|| self.host_address_of(task))
    }

    /// Returns the IP address of the host that runs a task.
    pub(crate) fn host_address_of(&self, task: &Task) -> Option<Ipv4Addr> {
        let host = self.instance(task.instance)?;
        // Agents from earlier Berth versions reported their address only as part of their task network settings.
        host.address.or_else(|| host.network.map(|place| place.address))
    }
}
