//! Validates the registration of a container instance, by an agent's `Hello` message or by RegisterContainerInstance.

use core::net::Ipv4Addr;

use berth_proto::{agent::v1 as agent, ecs::v1 as pb};
use berth_state::command::Command;
use berth_state::ecs::view::name;
use berth_state::state::{Installation, State};
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, InstanceId};
use berth_types::core::tag;
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ec2::network::{
    Addressing, BEHIND_NAT, HOST_NETWORKS, InstanceNetwork, TASK_ENI, is_unicast,
};
use berth_types::ecs::attribute::Attributes;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::resource::{Capacity, PortSet, Requirements};

use super::attributes;
use crate::{Accepted, Admission, unsupported};

/// Validates RegisterContainerInstance.
pub fn register(
    request: &pb::RegisterContainerInstanceRequest,
    view: &State,
    admission: &mut Admission,
) -> Accepted<InstanceId> {
    let cluster = &name::active_cluster(request.cluster.as_deref(), view)?.name;
    if !request.platform_devices.is_empty() {
        return Err(unsupported("A container instance with platformDevices"));
    }
    let id = match request.container_instance_arn.as_deref().filter(|text| !text.is_empty()) {
        Some(reference) => name::instance(reference, cluster, view)?,
        None => InstanceId::new(admission.ids.number()),
    };
    let spec = pb::ContainerInstance {
        version_info: request.version_info.clone(),
        registered_resources: request.total_resources.clone(),
        tags: tag::render(&tag::parse(&request.tags)?),
        ..pb::ContainerInstance::default()
    };
    let mut attributes = attributes::from_agent(&request.attributes)?;
    // An instance registered through the API has no block of task IP addresses, so it cannot run `awsvpc` tasks.
    attributes.remove(TASK_ENI);
    registration(id, cluster, spec, (attributes, None), admission.now)
}

/// Validates `Hello`, the first message of an agent session, which registers or reconnects the instance. The instance's
/// address and address block in the task network come from the function [`instance_network`].
pub fn from_hello(
    hello: &agent::Hello,
    place: Option<InstanceNetwork>,
    addressing: &Addressing,
    view: &State,
    now: Timestamp,
) -> Accepted<InstanceId> {
    let cluster = &name::active_cluster(Some(&hello.cluster), view)?.name;
    let id = id_of(hello)?;
    let spec = pb::ContainerInstance {
        ec2_instance_id: Some(hello.host_name.clone()).filter(|name| !name.is_empty()),
        version_info: hello.version_info.clone(),
        registered_resources: hello.total_resources.clone(),
        ..pb::ContainerInstance::default()
    };
    let mut attributes = attributes::from_agent(&hello.attributes)?;
    if !place.is_some_and(|place| addressing.can_reach_other_hosts(&place)) {
        // The host is not connected to the task network, so it cannot run tasks that need their own reachable IP
        // address.
        attributes.remove(TASK_ENI);
    }
    if hello.behind_nat {
        attributes.put(BEHIND_NAT, None);
    }
    if let Some(listed) = attributes.value(HOST_NETWORKS) {
        // Add the task network's address range to the host's list of networks, because the agent does not know that
        // range before its first session.
        let all = format!("{listed} {}", addressing.range);
        attributes.put(HOST_NETWORKS, Some(all.trim()));
    }
    let (id, mut command) = registration(id, cluster, spec, (attributes, place), now)?;
    if let Command::RegisterInstance(offer) = &mut command {
        offer.address = host_address(hello, id, view);
    }
    Ok((id, command))
}

/// Returns the instance's address and address block in the task network. Returns `None` if its agent cannot assign IP
/// addresses to tasks, or if no block is free. `whole` is the state of all regions.
pub fn instance_network(
    hello: &agent::Hello,
    whole: &Installation,
    addressing: &Addressing,
) -> Result<Option<InstanceNetwork>, ApiError> {
    let id = id_of(hello)?;
    let is_able = hello.attributes.iter().any(|attribute| attribute.name() == TASK_ENI);
    let home: &State = whole;
    let address = host_address(hello, id, whole.region_of_instance(id).unwrap_or(home)).filter(|_| is_able);
    let public_key = hello.public_key.parse().ok();
    Ok(address.and_then(|address| {
        Some(InstanceNetwork { address, block: whole.choose_block(addressing, id)?, public_key })
    }))
}

/// Returns the address of an instance's host. If the agent reports none that can be used, the instance keeps its own.
///
/// A loopback address cannot be used once there is another host, whose proxy would send requests to itself.
fn host_address(hello: &agent::Hello, id: InstanceId, view: &State) -> Option<Ipv4Addr> {
    let has_other_host = || {
        view.index.routable_instances.iter().filter_map(|other| view.instance(*other)).any(|other| {
            other.id != id
                && other.status != InstanceStatus::Inactive
                && other.spec.ec2_instance_id() != hello.host_name
        })
    };
    let is_usable = |address: &Ipv4Addr| is_unicast(*address) && !(address.is_loopback() && has_other_host());
    hello.address.parse().ok().filter(is_usable).or_else(|| {
        let known = view.instance(id)?;
        known.address.or_else(|| known.network.map(|place| place.address))
    })
}

fn id_of(hello: &agent::Hello) -> Result<InstanceId, ApiError> {
    let malformed =
        |_| ApiError::invalid(format!("Invalid container instance id {:?}.", hello.container_instance_id));
    hello.container_instance_id.parse().map_err(malformed)
}

fn registration(
    id: InstanceId,
    cluster: &ClusterName,
    spec: pb::ContainerInstance,
    (attributes, network): (Attributes, Option<InstanceNetwork>),
    now: Timestamp,
) -> Accepted<InstanceId> {
    let instance = ContainerInstance {
        id,
        cluster: cluster.clone(),
        status: InstanceStatus::Active,
        connected: true,
        connected_at: now,
        capacity: capacity(&spec.registered_resources)?,
        held: Requirements::default(),
        attributes,
        custom_attributes: Attributes::default(),
        spec: Wire::new(spec),
        registered_at: now,
        manifest_generation: 0,
        running_count: 0,
        pending_count: 0,
        version: 1,
        drain: None,
        network,
        address: None,
        agent_ended_at: None,
        health: Default::default(),
        boot: Default::default(),
        identity: Box::default(),
    };
    Ok((id, Command::RegisterInstance(Box::new(instance))))
}

/// Converts an instance's registered resources to its capacity. CPU and MEMORY are required.
fn capacity(resources: &[pb::Resource]) -> Result<Capacity, ApiError> {
    let mut capacity = Capacity::default();
    for resource in resources {
        match resource.name() {
            "CPU" => capacity.cpu_units = amount(resource)?,
            "MEMORY" => capacity.memory_mib = amount(resource)?,
            "PORTS" => capacity.reserved_tcp_ports = ports(resource)?,
            "PORTS_UDP" => capacity.reserved_udp_ports = ports(resource)?,
            "GPU" => capacity.gpu_ids = gpu_ids(resource)?,
            "DISK" => capacity.disk_mib = Some(amount(resource)?),
            other => {
                let known = "use CPU, MEMORY, PORTS, PORTS_UDP, GPU or DISK";
                return Err(ApiError::invalid(format!("Unknown resource {other:?}: {known}.")));
            }
        }
    }
    if capacity.cpu_units == 0 || capacity.memory_mib == 0 {
        return Err(ApiError::invalid("totalResources must have CPU and MEMORY above 0."));
    }
    Ok(capacity)
}

/// Returns a resource's amount from `integerValue` or `longValue`. The resource's type determines which of the two
/// fields is used, and the other is 0.
fn amount(resource: &pb::Resource) -> Result<u32, ApiError> {
    let integer = i64::from(resource.integer_value());
    let value = if integer == 0 { resource.long_value() } else { integer };
    u32::try_from(value).map_err(|_| {
        ApiError::invalid(format!("The resource {} has the invalid value {value}.", resource.name()))
    })
}

fn gpu_ids(resource: &pb::Resource) -> Result<Vec<String>, ApiError> {
    let mut ids = resource.string_set_value.clone();
    ids.sort();
    ids.dedup();
    if ids.len() != resource.string_set_value.len() || ids.iter().any(String::is_empty) {
        return Err(ApiError::invalid("GPU ids must be unique and not empty."));
    }
    Ok(ids)
}

fn ports(resource: &pb::Resource) -> Result<PortSet, ApiError> {
    let port = |text: &String| {
        let malformed = |_| ApiError::invalid(format!("{text:?} in {} is not a port.", resource.name()));
        text.parse::<u16>().map_err(malformed)
    };
    resource.string_set_value.iter().map(port).collect()
}
