//! Maps ports with `mode: host`, which Docker publishes on the task's own host, so that the task sees its clients' addresses.
//!
//! That needs the network mode `bridge`, in which a task cannot join the project's networks.

use berth_proto::ecs::v1 as ecs;

use super::super::manifest::{DesiredService, Transport};
use super::{Scope, entries, items, text};

/// Returns whether all ports of a service ask for the host, and the service loses nothing by leaving its networks.
pub(super) fn applies(scope: &Scope<'_>) -> bool {
    let ports = items(&scope.value["ports"]);
    let is_unused = |key: &str| {
        let network = &scope.project.model["networks"][key];
        text(&network["name"]) == format!("{}_{key}", scope.project.name)
            // The networks of inactive services are unknown here, and most are on the default one.
            && (key != "default" || scope.project.disabled.is_empty())
            && network["internal"] != true
            && entries(scope.services())
                .all(|(name, other)| name == scope.key || other["networks"].get(key).is_none())
    };
    !ports.is_empty()
        && ports
            .iter()
            .all(|port| port["mode"] == "host" && ["", "0.0.0.0"].contains(&text(&port["host_ip"]).as_str()))
        && scope.value["network_mode"].is_null()
        && ["domain", "idle"].iter().all(|key| scope.value["x-berth"][key].is_null())
        && entries(&scope.value["networks"]).all(|(key, _)| is_unused(key))
}

/// Replaces a service's load balancers with host ports where [`applies`] holds. Otherwise notes what the service will see.
pub(super) fn map(
    scope: &mut Scope<'_>,
    container: &mut ecs::ContainerDefinition,
    wanted: &mut DesiredService,
) {
    if applies(scope) {
        container.port_mappings.clear();
        for port in std::mem::take(&mut wanted.exposed) {
            let protocols = [
                (Transport::Tcp, ecs::TransportProtocol::Tcp),
                (Transport::Udp, ecs::TransportProtocol::Udp),
            ];
            let used =
                protocols.into_iter().filter(|(it, _)| [*it, Transport::Both].contains(&port.transport));
            container.port_mappings.extend(used.map(|(_, protocol)| ecs::PortMapping {
                container_port: Some(port.port.into()),
                host_port: Some(port.at.into()),
                protocol: Some(protocol.into()),
                ..Default::default()
            }));
        }
    } else if items(&scope.value["ports"]).iter().any(|port| port["mode"] == "host") {
        scope.note("`ports.mode: host` has no effect unless all ports have it, none has `host_ip`, and no other service shares a network");
    }
    if wanted.exposed.iter().any(|port| port.is_plain) {
        scope.note("published ports see the proxy's address, not the client's; with `app_protocol: http` that is in X-Forwarded-For");
    }
}
