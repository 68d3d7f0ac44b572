//! Maps ports with `mode: host`, which are published on the task's own host, so that the task sees its clients' addresses.
//!
//! The agent translates them to the task's address. A service that needs no network runs in the network mode `bridge`
//! instead, where Docker publishes them, which every agent supports.

use berth_proto::AwsName as _;
use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::super::manifest::{DesiredService, ExposedPort, Transport};
use super::{Scope, entries, items, text};

/// Returns whether all ports of a service ask for the host, and the service loses nothing by leaving its networks.
pub(super) fn applies(scope: &Scope<'_>) -> bool {
    let service = scope.value;
    let ports = items(&service["ports"]);
    let asks_for_host =
        |port: &Value| port["mode"] == "host" && matches!(text(&port["host_ip"]).as_str(), "" | "0.0.0.0");
    let needs_proxy = !service["x-berth"]["domain"].is_null() || !service["x-berth"]["idle"].is_null();

    !ports.is_empty()
        && ports.iter().all(asks_for_host)
        && service["network_mode"].is_null()
        && !needs_proxy
        && entries(&service["networks"]).all(|(network, _)| can_leave(scope, network))
}

/// Returns whether the service is alone in a network, and the network restricts nothing.
fn can_leave(scope: &Scope<'_>, key: &str) -> bool {
    let network = &scope.project.model["networks"][key];
    // Other projects can join a network that has a name of its own.
    let is_private = text(&network["name"]) == format!("{}_{key}", scope.project.name);
    // The networks of inactive services are unknown here, and most are on the default one.
    let may_have_inactive = key == "default" && !scope.project.disabled.is_empty();
    let has_others = entries(scope.services())
        .any(|(name, other)| name != scope.key && other["networks"].get(key).is_some());

    is_private && !may_have_inactive && !has_others && network["internal"] != true
}

/// Returns whether the agent can translate a port with `mode: host`. Adds a note if the mode has no effect.
pub(super) fn can_translate(scope: &mut Scope<'_>, mode: ecs::NetworkMode, port: &ExposedPort) -> bool {
    if applies(scope) {
        return false;
    }
    let obstacle = if mode != ecs::NetworkMode::Awsvpc {
        "without agents that run as root and have nftables"
    } else if !port.host_addresses.is_empty() {
        "with `host_ip`"
    } else if !scope.value["x-berth"]["idle"].is_null() {
        "with `x-berth.idle`, because only a proxy wakes a service"
    } else {
        return true;
    };
    scope.note(format!("`ports.mode: host` has no effect {obstacle}"));
    false
}

/// Puts a service's host ports into its container, and notes what its other ports will see.
pub(super) fn map(
    scope: &mut Scope<'_>,
    container: &mut ecs::ContainerDefinition,
    wanted: &mut DesiredService,
) {
    if applies(scope) {
        container.port_mappings.clear();
        for port in std::mem::take(&mut wanted.exposed) {
            for &protocol in protocols(port.transport) {
                container.port_mappings.push(ecs::PortMapping {
                    container_port: Some(port.port.into()),
                    host_port: Some(port.at.into()),
                    protocol: Some(protocol.into()),
                    ..Default::default()
                });
            }
        }
    }

    for port in &wanted.host_ports {
        for protocol in protocols(port.transport) {
            let label = format!("berth.host-port.{}.{}", protocol.aws_name(), port.at);
            container.docker_labels.insert(label, port.port.to_string());
        }
    }
    if !wanted.host_ports.is_empty() {
        // The old task must give up the port first. Of several replicas, half keep serving meanwhile.
        let has_several = wanted.request.desired_count > Some(1);
        let configuration = wanted.request.deployment_configuration.get_or_insert_default();
        configuration.minimum_healthy_percent.get_or_insert(if has_several { 50 } else { 0 });
        configuration.maximum_percent = Some(100);
        if has_several {
            scope.note("each replica needs a host of its own, because of `ports.mode: host`");
        }
    }

    if wanted.exposed.iter().any(|port| port.is_plain) {
        scope.note("published ports see the proxy's address, not the client's; with `app_protocol: http` that is in X-Forwarded-For, and `mode: host` keeps it");
    }
}

fn protocols(transport: Transport) -> &'static [ecs::TransportProtocol] {
    match transport {
        Transport::Tcp => &[ecs::TransportProtocol::Tcp],
        Transport::Udp => &[ecs::TransportProtocol::Udp],
        Transport::Both => &[ecs::TransportProtocol::Tcp, ecs::TransportProtocol::Udp],
    }
}
