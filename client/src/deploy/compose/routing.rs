//! Maps the keys of `x-berth` that route the requests of a service's domains, and connects the ports that paths go to.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::admin::v1::{DomainRouting, PathTarget};
use berth_proto::ecs::v1 as ecs;
use serde_json::Value;

use super::super::manifest::DesiredService;
use super::domain::{connector, port_name, strings};
use super::extension::flag;
use super::{Scope, entries, items, service_name, text};
use crate::domain::{path_target, timeout_seconds};
use crate::time::parse_duration;

pub(super) fn map(
    scope: &mut Scope<'_>,
    container: &mut ecs::ContainerDefinition,
    wanted: &mut DesiredService,
) {
    let routing = settings(scope);
    if routing != DomainRouting::default() && !wanted.domains.is_empty() {
        wanted.routing = Some(DomainRouting { from_file: true, ..routing });
    }

    // Any service may send a path to a port of this one, which then needs a connector.
    let services = scope.services();
    let mut ports = BTreeSet::new();
    for (owner, service) in entries(services).filter(|(_, service)| has_domain(service)) {
        let targets = entries(&service["x-berth"]["paths"])
            .filter_map(|(_, given)| target(services, owner, given).ok());
        ports.extend(
            targets.filter(|target| target.service == scope.key && target.port > 0).map(|target| target.port),
        );
    }

    let connectors = &mut wanted.request.gateway_connectors;
    for name in ports.iter().filter_map(|port| port_name(&port.to_string(), container).ok()) {
        if connectors.iter().all(|known| known.port_name() != name) {
            connectors.push(ecs::GatewayConnector { paths_only: Some(true), ..connector(name) });
        }
    }
}

fn settings(scope: &mut Scope<'_>) -> DomainRouting {
    let given = &scope.value["x-berth"];
    for (key, needed) in [
        ("allow_http", "domain"),
        ("paths", "domain"),
        ("public_paths", "login"),
        ("redirect", "domain"),
        ("request_timeout", "domain"),
    ] {
        if !given[key].is_null() && given[needed].is_null() {
            scope.error(format!("`x-berth.{key}` needs `x-berth.{needed}`"));
        }
    }
    if !given["allow_http"].is_null() && flag(&given["allow_http"]).is_none() {
        scope.error("`x-berth.allow_http` must be true or false");
    }
    let timeout = given.get("request_timeout").map(|timeout| parse_duration(&text(timeout)));
    if matches!(timeout, Some(Err(_))) {
        scope.error("`x-berth.request_timeout` must be a time such as 90s or 5m");
    }

    DomainRouting {
        timeout_seconds: timeout.and_then(Result::ok).map_or(0, timeout_seconds),
        paths: paths(scope),
        public_paths: strings(scope, "public_paths", "path"),
        allow_http: flag(&given["allow_http"]) == Some(true),
        from_file: false,
    }
}

fn paths(scope: &mut Scope<'_>) -> BTreeMap<String, PathTarget> {
    let given = &scope.value["x-berth"]["paths"];
    if !given.is_null() && !given.is_object() {
        scope.error("`x-berth.paths` must be a mapping, such as {/api: api}");
    }
    let has_login = scope.value["x-berth"].get("login").is_some_and(|login| flag(login) != Some(false));

    let mut paths = BTreeMap::new();
    for (path, given) in entries(given) {
        match target(scope.services(), scope.key, given) {
            Ok(PathTarget { service, port }) => {
                let publishes_ports = !items(&scope.services()[&service]["ports"]).is_empty();
                if has_login && service != scope.key && publishes_ports {
                    scope.error(format!("the published ports of {service} would bypass `x-berth.login`: use `expose` instead of `ports`"));
                }
                paths.insert(
                    path.to_owned(),
                    PathTarget { service: service_name(&scope.target.prefix, &service), port },
                );
            }
            Err(cause) => scope.error(format!("`x-berth.paths`: {path}: {cause}")),
        }
    }
    paths
}

/// Returns the Compose service and the port to which a path of `owner` goes.
fn target(services: &Value, owner: &str, given: &Value) -> Result<PathTarget, String> {
    let PathTarget { service, port } = path_target(&text(given))?;
    let service = if service.is_empty() { owner.to_owned() } else { service };
    let settings =
        services.get(&service).ok_or_else(|| format!("the project has no active service {service}"))?;
    if port > 0 || has_domain(settings) {
        return Ok(PathTarget { service, port });
    }

    let declared =
        items(&settings["expose"]).iter().chain(items(&settings["ports"]).iter().map(|port| &port["target"]));
    let ports: BTreeSet<u16> =
        declared.filter_map(|port| text(port).trim_end_matches("/tcp").parse().ok()).collect();
    match ports.first() {
        Some(port) if ports.len() == 1 => Ok(PathTarget { service, port: (*port).into() }),
        _ => Err(format!("name the port too, as in {service}:8080")),
    }
}

fn has_domain(service: &Value) -> bool {
    let given = &service["x-berth"]["domain"];
    items(given).iter().chain([given]).any(|name| name.as_str().is_some_and(|name| !name.is_empty()))
}
