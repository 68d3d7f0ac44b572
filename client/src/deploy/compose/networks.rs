//! Maps Compose's `networks`, `network_mode` and `links` to ECS networking. Each network becomes a security group, in
//! which services have DNS aliases.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;

use super::super::manifest::Network;
use super::{Scope, entries, items, text};

/// The maximum number of networks of a service, each of which is a security group. Source: ECS API,
/// `AwsVpcConfiguration.securityGroups`.
const NETWORKS_PER_SERVICE: usize = 5;

/// Maps a top-level Compose network to a security group.
pub(super) fn network(scope: &mut Scope<'_>) -> Option<Network> {
    let given = scope.value;
    let obeyed = ["name", "driver", "internal", "external", "attachable"];
    scope.check_keys("", given, &obeyed, &["ipam", "labels", "enable_ipv4", "enable_ipv6", "driver_opts"]);
    let driver = text(&given["driver"]);
    if !["", "bridge", "overlay"].contains(&driver.as_str()) {
        scope.error(format!("the driver {driver} is not supported"));
    }
    // These driver options restrict or protect traffic, so it is not safe to ignore them.
    for (option, _) in entries(&given["driver_opts"]) {
        if ["encrypted", "enable_icc", "host_binding_ipv4"].iter().any(|end| option.ends_with(end)) {
            scope.error(format!("`driver_opts.{option}` is not supported"));
        }
    }

    let network = Network {
        group: group(scope, scope.key),
        is_internal: given["internal"] == true,
        is_external: given["external"] == true,
    };
    scope.target.has_task_network.then_some(network)
}

/// Attaches a service to its networks, and returns its network mode.
pub(super) fn attach(
    scope: &mut Scope<'_>,
    request: &mut ecs::CreateServiceRequest,
    networks: &mut Vec<Network>,
) -> ecs::NetworkMode {
    request.service_connect_configuration =
        Some(ecs::ServiceConnectConfiguration { enabled: Some(false), ..Default::default() });
    note_host_gateway(scope);

    let mut joined = Vec::new();
    match text(&scope.value["network_mode"]).as_str() {
        "" if super::host_ports::applies(scope) => return ecs::NetworkMode::Bridge,
        "" => {}
        "host" => return ecs::NetworkMode::Host,
        "none" => return ecs::NetworkMode::None,
        "bridge" | "default" => {
            let group = format!("compose/{}/{}/bridge", scope.target.cluster, scope.target.prefix);
            if !networks.iter().any(|network| network.group == group) {
                networks.push(Network { group: group.clone(), is_internal: false, is_external: false });
            }
            joined.push(aliases(scope, group, &[]));
        }
        other => scope.error(format!(
            "`network_mode: {other}` is not supported: put both containers in one task definition"
        )),
    }
    for (key, given) in entries(&scope.value["networks"]) {
        scope.check_keys(&format!("networks.{key}."), given, &["aliases"], &["priority", "gw_priority"]);
        joined.push(aliases(scope, group(scope, key), items(&given["aliases"])));
    }
    if joined.len() > NETWORKS_PER_SERVICE {
        scope.error(format!("more than {NETWORKS_PER_SERVICE} networks are not supported"));
    }

    if !scope.target.has_task_network {
        let all = &scope.project.model["networks"];
        if entries(all).count() > 1 || entries(all).any(|(_, network)| network["internal"] == true) {
            scope.error("separate and internal networks need agents that run as root and have nftables");
        }
        return ecs::NetworkMode::Bridge;
    }

    let security_groups = joined.iter().map(|aliases| aliases.security_group().to_owned()).collect();
    let own = ecs::AwsVpcConfiguration {
        subnets: vec!["default".to_owned()],
        security_groups,
        ..Default::default()
    };
    request.network_configuration = Some(ecs::NetworkConfiguration { awsvpc_configuration: Some(own) });
    request.service_connect_configuration = Some(ecs::ServiceConnectConfiguration {
        enabled: Some(true),
        namespace: Some(scope.target.namespace.clone()),
        network_aliases: joined,
        ..Default::default()
    });
    ecs::NetworkMode::Awsvpc
}

/// Under Compose all services share a host, so one can reach another that uses the host's network.
fn note_host_gateway(scope: &mut Scope<'_>) {
    if !items(&scope.value["extra_hosts"]).iter().any(|entry| text(entry).ends_with("host-gateway")) {
        return;
    }
    for (key, other) in entries(scope.services()) {
        if key != scope.key && other["network_mode"] == "host" && !super::deploy::is_global(other) {
            scope.note(format!("`host-gateway` is its own host, and {key} may run on another. To reach {key} there, give it `deploy.mode: global`"));
        }
    }
}

fn group(scope: &Scope<'_>, key: &str) -> String {
    format!("compose/{}/{}", scope.target.cluster, text(&scope.project.model["networks"][key]["name"]))
}

/// Returns the service's aliases on one network: the names that Docker would resolve to its containers.
fn aliases(scope: &mut Scope<'_>, group: String, given: &[serde_json::Value]) -> ecs::NetworkAliases {
    let key = scope.key;
    let service = scope.value;
    let mut names: BTreeSet<String> =
        given.iter().chain([&service["container_name"], &service["hostname"]]).map(text).collect();
    names.insert(key.to_owned());
    if service["container_name"].is_null() {
        names.insert(format!("{}-{key}-1", scope.project.name));
    }

    let links = || {
        entries(scope.services())
            .flat_map(|(_, other)| items(&other["links"]))
            .filter_map(|link| link.as_str()?.split_once(':'))
    };
    let own: Vec<&str> = links().filter(|(to, _)| *to == key).map(|(_, alias)| alias).collect();
    let is_ambiguous = |alias: &str| {
        let names_other_service = alias != key && scope.services().get(alias).is_some();
        names_other_service || links().any(|(to, other)| to != key && other == alias)
    };
    if let Some(alias) = own.iter().find(|alias| is_ambiguous(alias)) {
        scope.error(format!("the link alias {alias} also names another service, which is not supported"));
    }
    names.extend(own.into_iter().map(str::to_owned));
    // An unset `container_name` or `hostname` has added the empty name.
    names.remove("");

    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let (names, invalid): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| name.split('.').all(is_label));
    for name in invalid {
        scope.note(format!("{name:?} is not a valid DNS name and does not resolve"));
    }

    let round_robin = (service["deploy"]["endpoint_mode"] == "dnsrr").then_some(true);
    ecs::NetworkAliases { security_group: Some(group), names, round_robin }
}
