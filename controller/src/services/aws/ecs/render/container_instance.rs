//! Renders container instances as API messages.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::gpu;
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use berth_types::ecs::capacity_provider::ATTRIBUTE;
use berth_types::ecs::container_instance::ContainerInstance;
use berth_types::ecs::instance_health::{Impairment, ProxyFault};
use berth_types::ecs::resource::PortSet;
use pb::ContainerInstanceField;

use super::count;

/// The optional fields that a container instance response includes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Include {
    health: bool,
    tags: bool,
}

/// Renders a container instance, with the optional fields in `include`.
pub(crate) fn instance(
    instance: &ContainerInstance,
    view: &State,
    include: Include,
) -> pb::ContainerInstance {
    let spec = instance.spec.to_owned_message();
    pb::ContainerInstance {
        container_instance_arn: Some(view.scope().container_instance(&instance.cluster, instance.id)),
        version: Some(i64::try_from(instance.version).unwrap_or(i64::MAX)),
        remaining_resources: remaining(instance, view),
        registered_resources: registered(instance),
        status: Some(instance.status.as_str().to_owned()),
        agent_connected: Some(instance.has_agent()),
        running_tasks_count: Some(count(instance.running_count)),
        pending_tasks_count: Some(count(instance.pending_count)),
        capacity_provider_name: instance.attribute(ATTRIBUTE).map(str::to_owned),
        attributes: attributes(instance),
        registered_at: Some(instance.registered_at.to_message()),
        health_status: include.health.then(|| health(instance)),
        tags: if include.tags { spec.tags.clone() } else { Vec::new() },
        ..spec
    }
}

fn registered(instance: &ContainerInstance) -> Vec<pb::Resource> {
    let capacity = &instance.capacity;
    let mut resources = vec![
        amount("CPU", capacity.cpu_units),
        amount("MEMORY", capacity.memory_mib),
        ports("PORTS", [&capacity.reserved_tcp_ports]),
        ports("PORTS_UDP", [&capacity.reserved_udp_ports]),
    ];
    resources.extend(gpus(instance, capacity.gpu_ids.clone()));
    resources.extend(capacity.disk_mib.map(|mib| amount("DISK", mib)));
    resources
}

/// Returns `remainingResources`. As in ECS, it lists the free amount of each resource, except for ports, where it lists
/// those in use.
fn remaining(instance: &ContainerInstance, view: &State) -> Vec<pb::Resource> {
    let (capacity, held) = (&instance.capacity, &instance.held);
    let mut resources = vec![
        amount("CPU", capacity.cpu_units.saturating_sub(held.cpu_units)),
        amount("MEMORY", capacity.memory_mib.saturating_sub(held.memory_mib)),
        ports("PORTS", [&capacity.reserved_tcp_ports, &held.tcp_ports]),
        ports("PORTS_UDP", [&capacity.reserved_udp_ports, &held.udp_ports]),
    ];
    resources.extend(gpus(instance, gpu::free(view, instance.id)));
    resources.extend(capacity.disk_mib.map(|mib| amount("DISK", mib.saturating_sub(held.disk_mib))));
    resources
}

/// Returns the `GPU` resource with these ids, or `None` if the instance has no GPUs.
fn gpus(instance: &ContainerInstance, ids: Vec<String>) -> Option<pb::Resource> {
    let has_some = !instance.capacity.gpu_ids.is_empty();
    has_some.then(|| pb::Resource { string_set_value: ids, ..resource("GPU", "STRINGSET") })
}

fn amount(name: &str, units: u32) -> pb::Resource {
    pb::Resource { integer_value: Some(count(units)), ..resource(name, "INTEGER") }
}

fn ports<const N: usize>(name: &str, sets: [&PortSet; N]) -> pb::Resource {
    let ports: BTreeSet<u16> = sets.into_iter().flat_map(PortSet::iter).collect();
    pb::Resource {
        string_set_value: ports.iter().map(ToString::to_string).collect(),
        ..resource(name, "STRINGSET")
    }
}

/// Returns an empty resource. As in ECS, the unused numeric fields are zero.
fn resource(name: &str, kind: &str) -> pb::Resource {
    pb::Resource {
        name: Some(name.to_owned()),
        r#type: Some(kind.to_owned()),
        double_value: Some(0.0),
        long_value: Some(0),
        integer_value: Some(0),
        string_set_value: Vec::new(),
    }
}

/// Returns the agent's and the operator's attributes, sorted by name. The operator's value takes precedence.
fn attributes(instance: &ContainerInstance) -> Vec<pb::Attribute> {
    let both = instance.attributes.iter().chain(instance.custom_attributes.iter());
    let names: BTreeSet<&str> = both.map(|(name, _)| name).collect();
    let attribute = |name: &str| pb::Attribute {
        name: Some(name.to_owned()),
        value: instance.attribute(name).map(str::to_owned),
        ..pb::Attribute::default()
    };
    names.into_iter().map(attribute).collect()
}

fn health(instance: &ContainerInstance) -> pb::ContainerInstanceHealthStatus {
    use pb::{InstanceHealthCheckState as State, InstanceHealthCheckType as Type};
    let result =
        |kind: Type, status: State, reason: Option<&str>, at: Timestamp| pb::InstanceHealthCheckResult {
            r#type: Some(kind.into()),
            status: Some(status.into()),
            status_reason: reason.map(str::to_owned),
            last_updated: Some(at.to_message()),
            last_status_change: Some(at.to_message()),
        };
    let agent_changed_at = instance.agent_ended_at.unwrap_or(instance.connected_at);
    let check = |kind, fault: Option<&str>, at| match fault {
        _ if !instance.has_agent() => result(kind, State::InsufficientData, None, agent_changed_at),
        Some(_) => result(kind, State::Impaired, fault, at),
        None => result(kind, State::Ok, None, at),
    };
    let connectivity = if instance.has_agent() { State::Ok } else { State::Impaired };
    let health = &instance.health;
    // ECS has no check types for the network, starts or disks. All three are part of running containers.
    let hang = health.checks.is_runtime_impaired.then_some(Impairment::Runtime.message());
    let faults: Vec<&str> =
        hang.into_iter().chain(health.all_faults().map(|it| it.message.as_str())).collect();
    let faults = faults.join("; ");
    let runtime = (!faults.is_empty()).then_some(faults.as_str());
    let runtime_changed_at = health.runtime_changed_at.max(health.faults_changed_at);
    let mut details = vec![
        result(Type::AgentConnectivity, connectivity, None, agent_changed_at),
        check(Type::ContainerRuntime, runtime, runtime_changed_at.unwrap_or(instance.registered_at)),
    ];
    // Report the proxy's health under the check type `DAEMON`, the closest match, because ECS has no type for a proxy.
    let proxy = health.checks.proxy.map(ProxyFault::message);
    details.extend(health.proxy_changed_at.map(|at| check(Type::Daemon, proxy, at)));
    let overall =
        if details.iter().all(|one| one.status() == State::Ok) { State::Ok } else { State::Impaired };
    pb::ContainerInstanceHealthStatus { overall_status: Some(overall.into()), details }
}

// === impl Include ===

impl Include {
    /// The optional fields that are included in the response to registering or changing a container instance.
    pub(crate) const ECHO: Self = Self { health: false, tags: true };

    /// Selects the optional container instance fields that a request's `include` list names.
    pub(crate) fn new(fields: &[ContainerInstanceField]) -> Self {
        Self {
            health: fields.contains(&ContainerInstanceField::ContainerInstanceHealth),
            tags: fields.contains(&ContainerInstanceField::Tags),
        }
    }
}
