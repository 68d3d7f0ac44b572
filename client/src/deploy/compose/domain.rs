//! Maps `x-berth.domain` to a service's domains, and to the gateway connector that they need.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;

use super::super::manifest::DOMAIN_PORTS as PORTS;
use super::super::manifest::DesiredService;
use super::extension::flag;
use super::{Scope, text};

/// The container port of a service that declares none.
const DEFAULT_PORT: i32 = 80;

/// `others` are the services converted so far.
pub(super) fn map(
    scope: &mut Scope<'_>,
    container: &mut ecs::ContainerDefinition,
    wanted: &mut DesiredService,
    others: &[DesiredService],
) {
    let settings = &scope.value["x-berth"];
    let served = strings(scope, "domain", "name");
    let redirected = strings(scope, "redirect", "name");
    let validation = &settings["dns_validation"];
    if !validation.is_null() && flag(validation).is_none() {
        scope.error("`x-berth.dns_validation` must be true or false");
    }
    let needs_domain = !validation.is_null() || !settings["domain_port"].is_null();
    if needs_domain && settings["domain"].is_null() {
        scope.error("`x-berth.domain_port` and `x-berth.dns_validation` need `x-berth.domain`");
    }

    if let Some(first) = served.first() {
        wanted.redirects =
            redirected.iter().map(|name| (name.to_lowercase(), first.to_lowercase())).collect();
    }
    let mut names: BTreeSet<String> = served.iter().map(|name| name.to_lowercase()).collect();
    for name in wanted.redirects.keys() {
        if !names.insert(name.clone()) {
            scope.error(format!("{name} is in both `x-berth.domain` and `x-berth.redirect`"));
        }
    }
    wanted.domains = names.into_iter().collect();
    wanted.has_dns_validation = flag(validation) == Some(true);
    check_conflicts(scope, wanted, others);

    let login = login(scope, wanted);
    if !wanted.domains.is_empty() {
        wanted.guesses_port = settings["domain_port"].is_null() && container.port_mappings.is_empty();
        match port_name(&text(&settings["domain_port"]), container) {
            Ok(name) => {
                wanted.request.gateway_connectors = vec![ecs::GatewayConnector { login, ..connector(name) }]
            }
            Err(error) => scope.error(error),
        }
    }
}

/// Reads a key of `x-berth` that is one `what` or a list of them. An empty one, as from `${DOMAIN:-}`, stands for none.
pub(super) fn strings(scope: &mut Scope<'_>, key: &str, what: &str) -> Vec<String> {
    let given = &scope.value["x-berth"][key];
    let given = given.as_array().map_or_else(|| std::slice::from_ref(given), Vec::as_slice);
    if given.iter().any(|item| !item.is_string() && !item.is_null()) {
        scope.error(format!("`x-berth.{key}` must be a {what} or a list of {what}s"));
    }
    given.iter().map(text).filter(|item| !item.is_empty()).collect()
}

fn login(scope: &mut Scope<'_>, wanted: &DesiredService) -> Option<ecs::GatewayConnectorLogin> {
    let given = scope.value["x-berth"].get("login")?.clone();
    let groups: Vec<String> = given.as_array().into_iter().flatten().map(text).collect();
    let is_list = !groups.is_empty() && groups.iter().all(|group| !group.is_empty());
    let enabled = if is_list { Some(true) } else { flag(&given) };
    match enabled {
        None => scope.error("`x-berth.login` must be true, false or a list of groups"),
        Some(true) if wanted.domains.is_empty() => scope.error("`x-berth.login` needs `x-berth.domain`"),
        Some(true) if scope.value["ports"].as_array().is_some_and(|all| !all.is_empty()) => {
            scope.error("published ports would bypass `x-berth.login`: use `expose` instead of `ports`");
        }
        Some(_) => {}
    }
    Some(ecs::GatewayConnectorLogin { enabled, groups })
}

fn check_conflicts(scope: &mut Scope<'_>, wanted: &DesiredService, others: &[DesiredService]) {
    if let Some(name) =
        others.iter().flat_map(|other| &other.domains).find(|name| wanted.domains.contains(name))
    {
        scope.error(format!("another service also has the domain {name}"));
    }

    let blocks = |publisher: &DesiredService, served: &DesiredService| {
        let mut ports = publisher.exposed.iter().chain(&publisher.host_ports);
        !served.domains.is_empty() && ports.any(|port| PORTS.contains(&i32::from(port.at)))
    };
    if others.iter().chain([wanted]).any(|other| blocks(wanted, other) || blocks(other, wanted)) {
        scope.error(
            "a project with `x-berth.domain` cannot publish port 80 or 443: use `expose` instead of `ports`",
        );
    }
}

/// Returns the name of the port mapping that gets the requests, which is added if necessary.
pub(super) fn port_name(
    given: &str,
    container: &mut ecs::ContainerDefinition,
) -> Result<String, &'static str> {
    let tcp =
        container.port_mappings.iter().filter(|mapping| mapping.protocol() != ecs::TransportProtocol::Udp);
    let declared: Vec<i32> = tcp.map(ecs::PortMapping::container_port).collect();
    let port = match (given, declared.as_slice()) {
        ("", []) => DEFAULT_PORT,
        ("", [only]) => *only,
        ("", _) => return Err("it has several ports: name the one for HTTP in `x-berth.domain_port`"),
        _ => match given.parse::<u16>() {
            Ok(port @ 1..) => port.into(),
            _ => return Err("`x-berth.domain_port` must be a port from 1 to 65535"),
        },
    };

    let name = format!("port-{port}");
    if !declared.contains(&port) {
        let mapping =
            ecs::PortMapping { container_port: Some(port), name: Some(name.clone()), ..Default::default() };
        container.port_mappings.push(mapping);
    }
    Ok(name)
}

/// The health check is that of a published HTTP port.
pub(super) fn connector(port_name: String) -> ecs::GatewayConnector {
    let matcher =
        ecs::GatewayConnectorHealthCheckMatcher { http_code: Some("200-499".to_owned()), grpc_code: None };
    let health_check = ecs::GatewayConnectorHealthCheck {
        health_check_interval_seconds: Some(10),
        healthy_threshold_count: Some(2),
        matcher: Some(matcher),
        ..Default::default()
    };
    ecs::GatewayConnector {
        port_name: Some(port_name),
        health_check: Some(health_check),
        ..Default::default()
    }
}
