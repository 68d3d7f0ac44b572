//! Maps a Compose service's host name and resolver settings to `dockerOptions`, because ECS allows none of them in
//! `awsvpc` mode.

use std::net::IpAddr;

use berth_proto::ecs::v1 as ecs;

use super::load::{entries, items, text};
use super::mapping::{Mapping, owned, strings, unless_default};

/// The service keys that hold host name or DNS settings, each with the maximum length of a value.
const NAMES: [(&str, usize); 5] =
    [("hostname", 64), ("domainname", 64), ("dns_search", 253), ("dns_opt", 253), ("extra_hosts", 300)];

pub(super) fn map(mapping: &mut Mapping<'_>) {
    check(mapping);
    let service = mapping.service;
    let mut names = ecs::DockerNames {
        hostname: owned(&service["hostname"]),
        domain_name: owned(&service["domainname"]),
        dns_servers: strings(&service["dns"]),
        dns_search_domains: strings(&service["dns_search"]),
        dns_options: strings(&service["dns_opt"]),
        extra_hosts: items(&service["extra_hosts"]).map(|entry| text(entry).replacen('=', ":", 1)).collect(),
    };

    if !names.dns_servers.is_empty() && has_neighbors(mapping) {
        mapping.no_effect(
            "dns",
            "Berth's resolver is needed for service names, and forwards to the host's name servers",
        );
        names.dns_servers.clear();
    }
    mapping.docker.names = unless_default(names);
}

/// Returns whether other services may share a network with this service.
fn has_neighbors(mapping: &Mapping<'_>) -> bool {
    entries(&mapping.service["networks"]).any(|(key, _)| {
        // Other projects can join a network that has a name of its own.
        let has_own_name =
            mapping.project.model["networks"][key]["name"] != format!("{}_{key}", mapping.project.name);
        has_own_name || mapping.others().any(|other| other["networks"].get(key).is_some())
    })
}

fn check(mapping: &mut Mapping<'_>) {
    let service = mapping.service;
    for (key, length) in NAMES {
        for name in items(&service[key]).map(text).chain(service[key].as_str()) {
            if !(1..=length).contains(&name.len()) || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
                mapping.reject(
                    &format!("{key}: {name}"),
                    &format!("must be 1 to {length} ASCII characters without spaces"),
                );
            }
        }
    }

    let servers = items(&service["dns"]).map(|server| ("dns", text(server)));
    let hosts = items(&service["extra_hosts"])
        .filter_map(|entry| Some(("extra_hosts", text(entry).split_once('=')?.1)));
    for (key, address) in servers.chain(hosts.filter(|(_, address)| *address != "host-gateway")) {
        if address.parse::<IpAddr>().is_err() {
            mapping.reject(key, &format!("needs an IP address, not `{address}`"));
        }
    }
}
