//! Host ports of `awsvpc` tasks, which ECS does not have. The label `berth.host-port.tcp.8080=80` asks the agent to
//! translate port 8080 of the host to port 80 of the task, which then sees its clients' addresses.
//!
//! Only the tasks of a service get them, so that a one-off task or a hook of the same definition can run beside it.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as pb;

/// The attribute of instances whose agents translate host ports.
pub const CAPABILITY: &str = "berth.capability.host-ports";
pub const LEVEL: u32 = 22;
const PREFIX: &str = "berth.host-port.";
/// The agent holds a socket for each. This allows both protocols for every port that a Compose service may publish.
const PORTS_PER_TASK: usize = 500;

/// A port of the host, and the port of the task that it leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostPort {
    pub protocol: pb::TransportProtocol,
    pub host: u16,
    pub container: u16,
}

pub fn is_label(label: &str) -> bool {
    label.starts_with(PREFIX)
}

/// Returns the host ports of a container.
pub fn of(container: &pb::ContainerDefinition) -> impl Iterator<Item = HostPort> + '_ {
    container.docker_labels.iter().filter_map(|(label, value)| read(label, value))
}

pub fn is_used(definition: &pb::TaskDefinition) -> bool {
    definition.container_definitions.iter().flat_map(of).next().is_some()
}

/// Removes the host ports from a definition.
pub fn remove(definition: &mut pb::TaskDefinition) {
    for container in &mut definition.container_definitions {
        container.docker_labels.retain(|label, _| !is_label(label));
    }
}

pub fn check(definition: &pb::TaskDefinition) -> Result<(), String> {
    let labels = definition.container_definitions.iter().flat_map(|container| &container.docker_labels);
    let mut seen = BTreeSet::new();
    for (label, value) in labels.filter(|(label, _)| is_label(label)) {
        let Some(port) = read(label, value) else {
            return Err(format!(
                "The label {label:?} must be {PREFIX}tcp.PORT or {PREFIX}udp.PORT, with the container port as its \
                 value. Ports are between 1 and 65535."
            ));
        };
        if definition.network_mode() != pb::NetworkMode::Awsvpc {
            return Err(format!(
                "The label {label:?} requires networkMode=awsvpc. Use a port mapping instead."
            ));
        }
        if !seen.insert((port.protocol, port.host)) {
            return Err(format!("Host port {} is used multiple times in task.", port.host));
        }
    }
    if seen.len() > PORTS_PER_TASK {
        return Err(format!("A task can have at most {PORTS_PER_TASK} host ports."));
    }
    Ok(())
}

/// Returns the network bindings that report a container's host ports.
pub fn bindings(container: &pb::ContainerDefinition) -> Vec<pb::NetworkBinding> {
    let binding = |port: HostPort| pb::NetworkBinding {
        bind_ip: Some("0.0.0.0".to_owned()),
        container_port: Some(port.container.into()),
        host_port: Some(port.host.into()),
        protocol: Some(port.protocol.into()),
        ..Default::default()
    };
    of(container).map(binding).collect()
}

fn read(label: &str, value: &str) -> Option<HostPort> {
    let number = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
    let (protocol, host) = match label.strip_prefix(PREFIX)?.split_once('.')? {
        ("tcp", host) => (pb::TransportProtocol::Tcp, host),
        ("udp", host) => (pb::TransportProtocol::Udp, host),
        _ => return None,
    };
    Some(HostPort { protocol, host: number(host)?, container: number(value)? })
}
