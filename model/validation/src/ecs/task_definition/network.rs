//! Validates a task definition's network settings and port mappings against its network mode.

use std::collections::BTreeSet;

use berth_proto::AwsName;
use berth_proto::ecs::v1 as pb;
use berth_types::core::error::ApiError;
use berth_types::core::port_range::PortRange;

use super::invalid_setting;

/// The maximum number of port ranges in one container. Source: ECS API, `PortMapping.containerPortRange`.
const RANGES_PER_CONTAINER: usize = 100;
const PORT_NAME_LENGTH: usize = 64;

/// Checks the containers and their port mappings against the network mode.
pub(super) fn check(definition: &pb::TaskDefinition) -> Result<(), ApiError> {
    let mode = definition.network_mode();
    let mut taken = UsedPorts::default();
    for container in &definition.container_definitions {
        check_mode(mode, container)?;
        let name = container.name().to_owned();
        for mapping in &container.port_mappings {
            match mapping.container_port_range.clone() {
                None => check_port(mode, mapping, &name)?,
                Some(range) => check_range(mode, mapping, &range, &name)?,
            }
            taken.reserve(mode, mapping)?;
        }
        let ranges = container.port_mappings.iter().filter(|mapping| mapping.container_port_range.is_some());
        if ranges.count() > RANGES_PER_CONTAINER {
            return Err(invalid_setting(
                &name,
                format!("At most {RANGES_PER_CONTAINER} port ranges are allowed."),
            ));
        }
    }
    Ok(())
}

/// Rejects container settings that the network mode does not allow.
fn check_mode(mode: pb::NetworkMode, container: &pb::ContainerDefinition) -> Result<(), ApiError> {
    let refuse = |what: &str| {
        Err(ApiError::client(format!("{what} supported on container when networkMode={}.", mode.aws_name())))
    };
    let is_awsvpc = mode == pb::NetworkMode::Awsvpc;
    let is_bridge = matches!(mode, pb::NetworkMode::Bridge | pb::NetworkMode::Unspecified);
    if !is_bridge && !container.links.is_empty() {
        return Err(ApiError::client(format!(
            "Links are not supported when networkMode={}.",
            mode.aws_name()
        )));
    }
    if is_awsvpc && container.hostname.as_deref().is_some_and(|name| !name.is_empty()) {
        return refuse("hostname is not");
    }
    if is_awsvpc && !container.extra_hosts.is_empty() {
        return refuse("Extra hosts are not");
    }
    if is_awsvpc && !container.dns_servers.is_empty() {
        return refuse("DNS servers are not");
    }
    if is_awsvpc && !container.dns_search_domains.is_empty() {
        return refuse("DNS search domains are not");
    }
    if is_awsvpc && container.disable_networking() {
        return refuse("Disable Networking is not");
    }
    if mode == pb::NetworkMode::None && !container.port_mappings.is_empty() {
        return refuse("Port mappings are not");
    }
    if mode == pb::NetworkMode::Host && container.disable_networking() && !container.port_mappings.is_empty()
    {
        return refuse("Port mappings with disableNetworking are not");
    }
    Ok(())
}

fn check_port(mode: pb::NetworkMode, mapping: &pb::PortMapping, container: &str) -> Result<(), ApiError> {
    check_name(mapping, container)?;
    let container_port = mapping.container_port();
    if !(1..=65_535).contains(&container_port) {
        return Err(invalid_setting(container, "The container port must be between 1 and 65535."));
    }
    let fixed = matches!(mode, pb::NetworkMode::Host | pb::NetworkMode::Awsvpc);
    let host_port = mapping.host_port();
    if !(0..=65_535).contains(&host_port) {
        return Err(invalid_setting(container, "The host port must be between 0 and 65535."));
    }
    if fixed && host_port != container_port {
        return Err(ApiError::client(format!(
            "When networkMode={}, the host ports and container ports in port mappings must match.",
            mode.aws_name()
        )));
    }
    Ok(())
}

fn check_range(
    mode: pb::NetworkMode,
    mapping: &pb::PortMapping,
    range: &str,
    container: &str,
) -> Result<(), ApiError> {
    check_name(mapping, container)?;
    if mapping.container_port.is_some() || mapping.host_port.is_some() {
        return Err(invalid_setting(
            container,
            "A port mapping cannot specify both single port and port range.",
        ));
    }
    if mode == pb::NetworkMode::Host {
        return Err(invalid_setting(
            container,
            "'containerPortRange' is not supported when networkMode=host.",
        ));
    }
    match range.parse::<PortRange>() {
        Ok(_) => Ok(()),
        Err(rule) => {
            Err(invalid_setting(container, format!("Invalid 'containerPortRange' setting '{range}': {rule}")))
        }
    }
}

fn check_name(mapping: &pb::PortMapping, container: &str) -> Result<(), ApiError> {
    let Some(name) = mapping.name.as_deref() else { return Ok(()) };
    let allowed =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-' || byte == b'_';
    let first = name.bytes().next().is_some_and(|byte| byte != b'-');
    if first && name.len() <= PORT_NAME_LENGTH && name.bytes().all(allowed) {
        return Ok(());
    }
    let rule = "up to 64 lowercase letters, numbers, underscores and hyphens, the first not a hyphen";
    Err(invalid_setting(container, format!("The port mapping name '{name}' must have {rule}.")))
}

/// The names and ports that the task's earlier port mappings already use, across all its containers.
#[derive(Default)]
struct UsedPorts {
    names: BTreeSet<String>,
    /// The ports in use, as `(is_udp, port)`. They are host ports in bridge mode, and ports of the task's shared
    /// network namespace in other modes.
    ports: BTreeSet<(bool, u16)>,
    /// The container port ranges in use, as `(is_udp, range)`.
    ranges: Vec<(bool, PortRange)>,
}

// === impl UsedPorts ===

impl UsedPorts {
    fn reserve(&mut self, mode: pb::NetworkMode, mapping: &pb::PortMapping) -> Result<(), ApiError> {
        if let Some(name) = mapping.name.as_ref().filter(|name| !self.names.insert((*name).clone())) {
            let message = format!("The port mapping name '{name}' is already used in task.");
            return Err(ApiError::client(message));
        }
        let udp = mapping.protocol() == pb::TransportProtocol::Udp;
        match mapping.container_port_range.as_deref().and_then(|range| range.parse().ok()) {
            Some(range) => self.reserve_range(udp, range),
            None => self.reserve_port(mode, udp, mapping.host_port()),
        }
    }

    fn reserve_port(&mut self, mode: pb::NetworkMode, udp: bool, host_port: i32) -> Result<(), ApiError> {
        let port = u16::try_from(host_port).unwrap_or(0);
        if port == 0 || self.ports.insert((udp, port)) {
            return Ok(());
        }
        let what = if mode == pb::NetworkMode::Awsvpc { "Container" } else { "Host" };
        Err(ApiError::client(format!("{what} port {port} is used multiple times in task.")))
    }

    fn reserve_range(&mut self, udp: bool, range: PortRange) -> Result<(), ApiError> {
        if self.ranges.iter().any(|(other_udp, other)| *other_udp == udp && other.overlaps(range)) {
            let message = format!("In range {range} a container port is used multiple times in task.");
            return Err(ApiError::client(message));
        }
        self.ranges.push((udp, range));
        Ok(())
    }
}
