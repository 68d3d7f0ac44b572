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
            for service in network.services.iter().filter(|service| service.names.iter().any(matches)) {
                found.extend(if service.tasks.contains(&own) {
                    Some(client)
                } else {
                    service.address.parse().ok()
                });
            }
        }
        Some(found).filter(|found| !found.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_resolves_to_the_service_on_the_clients_network() {
        let network = |project: &str, number: u8| wire::AliasNetwork {
            members: [1, 2].map(|task| (format!("100.64.{number}.{task}"), project.to_owned())).into(),
            services: vec![wire::AliasedService {
                names: vec!["db".to_owned()],
                address: format!("169.254.176.{number}"),
                tasks: vec![format!("100.64.{number}.1")],
                targets: Vec::new(),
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
