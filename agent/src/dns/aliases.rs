//! Network aliases: names that resolve only for clients in the same security group.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use berth_proto::agent::v1 as wire;
use berth_types::ec2::network::host_name;

/// The aliases of a region, indexed by client.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Aliases {
    networks: Vec<wire::AliasNetwork>,
    /// For each client address, the indexes of its networks in `networks`.
    clients: BTreeMap<Ipv4Addr, Vec<usize>>,
}

// === impl Aliases ===

impl Aliases {
    pub(super) fn new(networks: &[wire::AliasNetwork]) -> Self {
        let mut clients: BTreeMap<Ipv4Addr, Vec<usize>> = BTreeMap::new();
        for (index, network) in networks.iter().enumerate() {
            for address in network.members.keys().filter_map(|text| text.parse().ok()) {
                clients.entry(address).or_default().push(index);
            }
        }
        Self { networks: networks.to_vec(), clients }
    }

    /// Returns the addresses of a name, which may end in the name of a network and in the client's search domain. If the
    /// client's own project has the name, other projects do not count, even while its service has no task.
    pub(super) fn resolve(&self, name: &str, client: Ipv4Addr) -> Option<BTreeSet<Ipv4Addr>> {
        let (own, mut found, mut matches) = (client.to_string(), BTreeSet::new(), Vec::new());
        for network in self.networks_of(client) {
            let searched = network.members.get(&own).and_then(|domain| without(name, domain));
            let short = without(searched.unwrap_or(name), &docker_name(network));
            for name in [Some(name), searched, short].into_iter().flatten() {
                let named = |service| Some((service, addresses(service, name, &own)?));
                matches.extend(network.services.iter().filter_map(named));
                found.extend(named_after(name).filter(|it| network.members.contains_key(&it.to_string())));
            }
        }
        if matches.iter().any(|(service, _)| service.namespace != matches[0].0.namespace) {
            let project = self.namespaces_of(client);
            if matches.iter().any(|(service, _)| project.contains(&service.namespace)) {
                matches.retain(|(service, _)| project.contains(&service.namespace));
            }
        }
        found.extend(matches.iter().flat_map(|(_, all)| *all).filter_map(|it| it.parse::<Ipv4Addr>().ok()));
        Some(found).filter(|found| !found.is_empty())
    }

    /// Returns the namespace of the client's project, which is its search domain. A one-off task has that of its cluster, if
    /// any, so it belongs to the projects whose own networks it has joined.
    fn namespaces_of(&self, client: Ipv4Addr) -> BTreeSet<&String> {
        let own = client.to_string();
        let select = |is_own: &dyn Fn(&wire::AliasNetwork, &String) -> bool| {
            let all = self
                .networks_of(client)
                .flat_map(|network| network.services.iter().map(move |it| (network, &it.namespace)));
            BTreeSet::from_iter(
                all.filter(|(network, namespace)| is_own(network, namespace)).map(|(_, namespace)| namespace),
            )
        };
        let searched = select(&|network, namespace| network.members.get(&own) == Some(namespace));
        if searched.is_empty() {
            select(&|network, namespace| is_of_project(network, namespace))
        } else {
            searched
        }
    }

    /// Returns `HOST.NETWORK` for a task, or `SERVICE.NETWORK` for a virtual IP address. Both resolve back to the address,
    /// which programs such as Hadoop check.
    pub(super) fn reverse(&self, address: Ipv4Addr, client: Ipv4Addr) -> Option<String> {
        let text = address.to_string();
        self.networks_of(client).find_map(|network| {
            let services = || network.services.iter();
            let name = if network.members.contains_key(&text) {
                services()
                    .find_map(|it| it.host_names.get(&text).cloned())
                    .unwrap_or_else(|| host_name(address))
            } else {
                services().find(|it| it.address == text)?.names.iter().min_by_key(|name| name.len())?.clone()
            };
            Some(format!("{name}.{}", docker_name(network)))
        })
    }

    fn networks_of(&self, client: Ipv4Addr) -> impl Iterator<Item = &wire::AliasNetwork> {
        self.clients.get(&client).into_iter().flatten().filter_map(|index| self.networks.get(*index))
    }
}

/// Returns the addresses that a service has for a name without a domain, or `None` if the name is not one of its. A task's
/// own service resolves to the task's address `own`, so that the task can bind to it.
fn addresses<'a>(service: &'a wire::AliasedService, name: &str, own: &'a String) -> Option<&'a [String]> {
    let is_alias = |name: &str| service.names.iter().any(|alias| alias == name);
    let of_host = || service.host_names.iter().find(|(_, host)| *host == name).map(|(address, _)| address);
    // As in Swarm, `tasks.NAME` lists the replicas.
    if name.strip_prefix("tasks.").is_some_and(is_alias) {
        return Some(&service.tasks);
    }
    Some(match replica(service, name) {
        Some(address) => std::slice::from_ref(address),
        None if !is_alias(name) => std::slice::from_ref(of_host()?),
        None if service.is_round_robin => &service.targets,
        None if service.tasks.contains(own) => std::slice::from_ref(own),
        None => std::slice::from_ref(&service.address),
    })
}

/// Returns whether a network is called `PROJECT_KEY`, after the project of the namespace `PROJECT` or `PROJECT.CLUSTER`. A
/// namespace has a hyphen where the project's name has an underscore.
fn is_of_project(network: &wire::AliasNetwork, namespace: &str) -> bool {
    let (name, project) = (docker_name(network), namespace.split('.').next().unwrap_or_default());
    name.match_indices('_').any(|(at, _)| name[..at].replace('_', "-") == project)
}

fn without<'a>(name: &'a str, domain: &str) -> Option<&'a str> {
    name.strip_suffix(domain)?.strip_suffix('.')
}

/// Returns the name that Docker would give a network, such as `shop_default`. Its group is `compose/CLUSTER/NAME`.
fn docker_name(network: &wire::AliasNetwork) -> String {
    network.group_name.rsplit('/').next().unwrap_or_default().to_ascii_lowercase()
}

/// Returns the address in a task's default host name.
fn named_after(name: &str) -> Option<Ipv4Addr> {
    name.strip_prefix("ip-")?.replace('-', ".").parse().ok().filter(|address| host_name(*address) == name)
}

/// Returns the address of the replica that Compose calls `PROJECT-SERVICE-NUMBER`. The aliases have `SERVICE` and the
/// name of the first replica.
fn replica<'a>(service: &'a wire::AliasedService, name: &str) -> Option<&'a String> {
    let (stem, number) = name.rsplit_once('-')?;
    let address = service.replicas.get(number.parse::<usize>().ok()?.checked_sub(1)?)?;
    let has_first = service.names.iter().any(|alias| alias.strip_suffix("-1") == Some(stem));
    let has_service = service
        .names
        .iter()
        .any(|alias| stem.strip_suffix(alias.as_str()).is_some_and(|project| project.ends_with('-')));
    (has_first && has_service).then_some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_have_names_and_can_all_be_listed() {
        let resolve = |name: &str, is_round_robin| {
            let replicas = vec!["100.64.1.7".to_owned(), "100.64.1.3".to_owned()];
            let service = wire::AliasedService {
                names: ["api", "shop-api-1", "zone-1"].map(str::to_owned).into(),
                address: "169.254.176.9".to_owned(),
                targets: replicas.clone(),
                tasks: replicas.clone(),
                replicas,
                is_round_robin,
                ..Default::default()
            };
            let members = [("100.64.1.2".to_owned(), "shop".to_owned())].into();
            let aliases = Aliases::new(&[wire::AliasNetwork {
                members,
                services: vec![service],
                ..Default::default()
            }]);
            Vec::from_iter(
                aliases
                    .resolve(name, Ipv4Addr::new(100, 64, 1, 2))
                    .into_iter()
                    .flatten()
                    .map(|it| it.octets()[3]),
            )
        };
        for (name, expected) in [
            ("shop-api-1", &[7][..]),
            ("shop-api-2.shop", &[3]),
            ("shop-api-3", &[]),
            ("api", &[9]),
            ("zone-1", &[9]),
        ] {
            assert_eq!(resolve(name, false), expected, "{name}");
        }
        assert_eq!(resolve("api", true), [3, 7]);
    }

    #[test]
    fn host_names_and_reverse_names_work_only_within_a_network() {
        let address = |text: &str| text.parse::<Ipv4Addr>().unwrap();
        let aliases = Aliases::new(&[wire::AliasNetwork {
            group_name: "compose/default/Shop_default".to_owned(),
            members: [1, 2, 3].map(|task| (format!("100.64.1.{task}"), "shop".to_owned())).into(),
            services: vec![wire::AliasedService {
                names: vec!["db".to_owned(), "shop-db-1".to_owned()],
                address: "169.254.176.1".to_owned(),
                tasks: vec!["100.64.1.1".to_owned()],
                host_names: [("100.64.1.1".to_owned(), "db-1".to_owned())].into(),
                ..Default::default()
            }],
            ..Default::default()
        }]);
        let (client, stranger) = (address("100.64.1.2"), address("100.64.9.9"));
        for (name, own) in [("db", "169.254.176.1"), ("db-1", "100.64.1.1"), ("ip-100-64-1-3", "100.64.1.3")]
        {
            for suffix in ["", ".shop", ".shop_default", ".shop_default.shop"] {
                assert_eq!(aliases.resolve(&format!("{name}{suffix}"), client), Some([address(own)].into()));
                assert_eq!(aliases.resolve(&format!("{name}{suffix}"), stranger), None);
            }
            assert_eq!(aliases.reverse(address(own), client), Some(format!("{name}.shop_default")));
            assert_eq!(aliases.reverse(address(own), stranger), None);
        }
        for name in ["ip-100-64-9-9", "ip-100.64.1.3", "db.blog_default"] {
            assert_eq!(aliases.resolve(name, client), None, "{name}");
        }
        assert_eq!(aliases.reverse(stranger, client), None);
    }

    #[test]
    fn an_alias_resolves_to_the_service_on_the_clients_network() {
        let network = |project: &str, number: u8| wire::AliasNetwork {
            members: [1, 2].map(|task| (format!("100.64.{number}.{task}"), project.to_owned())).into(),
            services: vec![wire::AliasedService {
                names: vec!["db".to_owned()],
                address: format!("169.254.176.{number}"),
                tasks: vec![format!("100.64.{number}.1")],
                ..Default::default()
            }],
            ..Default::default()
        };
        let aliases = Aliases::new(&[network("shop", 1), network("blog", 2)]);
        for (name, client, expected) in [
            ("db", "100.64.1.2", Some("169.254.176.1")),
            ("db.shop", "100.64.1.2", Some("169.254.176.1")),
            ("db", "100.64.2.2", Some("169.254.176.2")),
            ("db", "100.64.1.1", Some("100.64.1.1")),
            ("tasks.db", "100.64.1.2", Some("100.64.1.1")),
            ("tasks.db.blog", "100.64.2.2", Some("100.64.2.1")),
            ("db.shop", "100.64.2.2", None),
            ("db", "100.64.3.1", None),
        ] {
            let expected = expected.map(|text| BTreeSet::from([text.parse().unwrap()]));
            assert_eq!(aliases.resolve(name, client.parse().unwrap()), expected, "{name} from {client}");
        }
    }

    #[test]
    fn a_projects_own_service_comes_first_on_a_shared_network() {
        let service = |name: &str, namespace: &str, number: u8| wire::AliasedService {
            names: vec![name.to_owned()],
            namespace: namespace.to_owned(),
            address: format!("169.254.176.{number}"),
            // The `api` of `shop` has no task.
            tasks: Vec::from_iter((number != 1).then(|| format!("100.64.9.{number}"))),
            ..Default::default()
        };
        let (live, preview) = (service("api", "shop", 1), service("api", "shop-pr", 2));
        // Client 3 is a one-off task of `shop_pr`, and client 4 belongs to a third project.
        let domains = [(1, "shop"), (2, "shop-pr"), (3, ""), (4, "proxy")];
        let network = |name: &str, clients: &[u8], services| wire::AliasNetwork {
            group_name: format!("compose/default/{name}"),
            members: domains
                .iter()
                .filter(|(client, _)| clients.contains(client))
                .map(|(client, domain)| (format!("100.64.1.{client}"), (*domain).to_owned()))
                .collect(),
            services,
            ..Default::default()
        };
        let aliases = Aliases::new(&[
            network("shared", &[1, 2, 3, 4], vec![live.clone(), preview.clone(), service("db", "shop", 3)]),
            network("shop_default", &[1], vec![live]),
            network("shop_pr_default", &[2, 3], vec![preview]),
        ]);
        for (name, client, expected) in [
            ("api", 1, &[1][..]),
            ("api.shop", 1, &[1]),
            ("api.shared", 1, &[1]),
            ("tasks.api", 1, &[]),
            ("api", 2, &[2]),
            ("db", 2, &[3]),
            ("api", 3, &[2]),
            ("api", 4, &[1, 2]),
        ] {
            let found = aliases.resolve(name, Ipv4Addr::new(100, 64, 1, client)).into_iter().flatten();
            assert_eq!(Vec::from_iter(found.map(|it| it.octets()[3])), expected, "{name} from {client}");
        }
    }
}
