//! Network aliases: names that resolve only for clients in the same security group.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use berth_proto::agent::v1 as wire;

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

    /// Returns the addresses of a name, which may include the client's search domain. A task's own name resolves to its
    /// own address, so that the task can bind to it.
    pub(super) fn resolve(&self, name: &str, client: Ipv4Addr) -> Option<BTreeSet<Ipv4Addr>> {
        let networks = self.clients.get(&client)?.iter().filter_map(|index| self.networks.get(*index));
        let (own, mut found) = (client.to_string(), BTreeSet::new());
        for network in networks {
            let short = network
                .members
                .get(&own)
                .and_then(|domain| name.strip_suffix(domain.as_str())?.strip_suffix('.'));
            let matches = |alias: &String| alias == name || Some(alias.as_str()) == short;
            // As in Swarm, `tasks.NAME` lists the replicas.
            let listed = short.unwrap_or(name).strip_prefix("tasks.");
            for service in network
                .services
                .iter()
                .filter(|it| it.names.iter().any(|alias| Some(alias.as_str()) == listed))
            {
                found.extend(service.tasks.iter().filter_map(|address| address.parse::<Ipv4Addr>().ok()));
            }
            for service in &network.services {
                let addresses = match replica(service, short.unwrap_or(name)) {
                    Some(address) => std::slice::from_ref(address),
                    None if !service.names.iter().any(matches) => continue,
                    None if service.is_round_robin => &service.targets,
                    None if service.tasks.contains(&own) => std::slice::from_ref(&own),
                    None => std::slice::from_ref(&service.address),
                };
                found.extend(addresses.iter().filter_map(|address| address.parse::<Ipv4Addr>().ok()));
            }
        }
        Some(found).filter(|found| !found.is_empty())
    }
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
}
