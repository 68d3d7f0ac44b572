//! Chooses the address at which the other hosts reach each host, and the range for tasks.
//!
//! A public address, and one in the same subnet, is taken to be reachable. Any other is tried. Only the first few hosts
//! try and are tried by all, so that the cost grows with the number of hosts and not with its square.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::host::Facts;
use crate::failure::Failure;

/// How many hosts serve as the reference for the others. More than one, because the first may be behind NAT.
const WITNESSES: usize = 3;
/// Links whose addresses mean something only on their own host.
const LOCAL_LINKS: [&str; 7] = ["docker", "br-", "berth", "veth", "virbr", "cni", "flannel"];
/// The ranges for tasks, in order of preference. The first is the controllers' default. The last is for networks that
/// route all of 10.0.0.0/8 (RFC 2544).
pub(super) const TASK_RANGES: [&str; 6] =
    ["10.80.0.0/12", "10.112.0.0/12", "10.144.0.0/12", "10.176.0.0/12", "10.208.0.0/12", "198.18.0.0/15"];

/// Where a host is in the network.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Place {
    pub(super) address: Ipv4Addr,
    pub(super) behind_nat: bool,
}

/// The hosts of an installation, each with the addresses that it could use.
pub(super) struct Network<'a> {
    hosts: Vec<&'a Facts>,
    known: Vec<Option<Place>>,
    /// For each host, the best first.
    candidates: Vec<Vec<Ipv4Addr>>,
    /// The network that the operator named. Its addresses are taken to be reachable.
    named: Option<Ipv4Net>,
    /// The addresses that answered, each with the index of the host that tried it.
    pub(super) answered: BTreeSet<(usize, Ipv4Addr)>,
}

/// Whether traffic to `address` may cross the internet. 100.64.0.0/10 is private too: Tailscale uses it.
pub(super) fn is_public(address: Ipv4Addr) -> bool {
    let [first, second, ..] = address.octets();
    !(address.is_private() || (first == 100 && (64..128).contains(&second)))
}

/// Returns the first range for tasks that overlaps no network of the hosts.
pub(super) fn task_range(hosts: &[&Facts]) -> Option<&'static str> {
    let mut used: Vec<Ipv4Net> = Vec::new();
    for facts in hosts {
        used.extend(
            facts.addresses().into_iter().filter(|(link, _)| !link.starts_with("berth")).map(|(_, net)| net),
        );
        for route in facts.routes.iter().filter(|route| !route.dev.starts_with("berth")) {
            let single = route.dst.parse::<Ipv4Addr>().ok().map(Ipv4Net::from);
            // VPNs replace the default route with two halves, which are no networks.
            used.extend(route.dst.parse::<Ipv4Net>().ok().or(single).filter(|net| net.prefix_len() >= 8));
        }
    }
    let is_free =
        |range: Ipv4Net| !used.iter().any(|net| net.contains(&range.addr()) || range.contains(&net.addr()));
    TASK_RANGES.into_iter().find(|range| range.parse().is_ok_and(is_free))
}

// === impl Network ===

impl<'a> Network<'a> {
    /// `known` has the places of the hosts that are installed already, which do not change.
    pub(super) fn new(hosts: Vec<&'a Facts>, known: Vec<Option<Place>>, named: Option<Ipv4Net>) -> Self {
        let usable: Vec<Vec<Ipv4Addr>> = hosts.iter().map(|facts| usable(facts)).collect();
        let mut candidates = Vec::new();
        for (own, place) in usable.iter().zip(&known) {
            let mut own = own.clone();
            // An address that several hosts have, such as that of a hypervisor's NAT, identifies none of them.
            own.retain(|address| usable.iter().filter(|other| other.contains(address)).count() == 1);
            let in_named = own.iter().copied().find(|address| named.is_some_and(|net| net.contains(address)));
            candidates.push(place.map(|place| place.address).or(in_named).map_or(own, |only| vec![only]));
        }
        Self { hosts, known, candidates, named, answered: BTreeSet::new() }
    }

    /// Returns the addresses that the host `from` should try, each with the index of its owner.
    pub(super) fn doubts(&self, from: usize) -> Vec<(usize, Ipv4Addr)> {
        let witnesses = self.witnesses();
        let mut doubts = Vec::new();
        for (to, addresses) in self.candidates.iter().enumerate() {
            let is_settled = self.known[from].is_some() && self.known[to].is_some();
            if to != from && !is_settled && (witnesses.contains(&from) || witnesses.contains(&to)) {
                doubts
                    .extend(addresses.iter().filter(|one| !self.reaches(from, **one)).map(|one| (to, *one)));
            }
        }
        doubts
    }

    pub(super) fn places(&self) -> Result<Vec<Place>, Failure> {
        let all = || 0..self.hosts.len();
        let audience = |to: usize, address: Ipv4Addr| {
            all()
                .filter(|from| *from != to && (self.is_settled(*from, to) || self.reaches(*from, address)))
                .count()
        };
        // The hub is the witness's address that most hosts reach. The other hosts are judged by whether it reaches them.
        let mut offers = Vec::new();
        for witness in self.witnesses() {
            offers.extend(self.candidates[witness].iter().map(|address| (witness, *address)));
        }
        let Some((hub, hub_address)) =
            offers.into_iter().min_by_key(|(to, address)| Reverse(audience(*to, *address)))
        else {
            return Err(Failure::usage("the hosts have no IPv4 address that other hosts could use"));
        };
        let place = |index: usize| {
            if let Some(place) = self.known[index] {
                return Ok(place);
            }
            if index == hub {
                return Ok(Place { address: hub_address, behind_nat: false });
            }
            let reached =
                self.candidates[index].iter().copied().filter(|address| self.reaches(hub, *address));
            let best = reached.min_by_key(|address| is_public(*address) != is_public(hub_address));
            let address = best.or_else(|| usable(self.hosts[index]).first().copied());
            match address.filter(|_| self.reaches(index, hub_address)) {
                Some(address) => Ok(Place { address, behind_nat: best.is_none() }),
                None => Err(Failure::usage(format!(
                    "{} cannot reach {} at {hub_address}",
                    self.hosts[index].name, self.hosts[hub].name
                ))
                .hint(
                    "if the hosts share a network and a firewall hides it, name it with --private-network",
                )),
            }
        };
        all().map(place).collect()
    }

    fn is_settled(&self, one: usize, other: usize) -> bool {
        self.known[one].is_some() && self.known[other].is_some()
    }

    /// Installed hosts are the reference if there are any, because new hosts must fit in with them.
    fn witnesses(&self) -> Vec<usize> {
        let is_installed = |index: &usize| self.known[*index].is_some_and(|place| !place.behind_nat);
        let installed: Vec<usize> = (0..self.hosts.len()).filter(is_installed).take(WITNESSES).collect();
        if installed.is_empty() { (0..self.hosts.len().min(WITNESSES)).collect() } else { installed }
    }

    fn reaches(&self, from: usize, address: Ipv4Addr) -> bool {
        let own = self.hosts[from].addresses();
        let shares =
            |net: &Ipv4Net| net.contains(&address) && own.iter().any(|(_, one)| net.contains(&one.addr()));
        is_public(address)
            || self.answered.contains(&(from, address))
            || self.named.as_ref().is_some_and(shares)
            || own.iter().any(|(link, net)| !is_local(link) && net.contains(&address))
    }
}

fn is_local(link: &str) -> bool {
    link == "lo" || LOCAL_LINKS.iter().any(|prefix| link.starts_with(prefix))
}

/// Returns a host's addresses, the best first. A private address beside a public one on the same link comes last: some
/// providers put one there that leads nowhere.
fn usable(facts: &Facts) -> Vec<Ipv4Addr> {
    let mut addresses = facts.addresses();
    addresses
        .retain(|(link, net)| !is_local(link) && !net.addr().is_loopback() && !net.addr().is_link_local());
    let public: Vec<&str> =
        addresses.iter().filter(|(_, net)| is_public(net.addr())).map(|(link, _)| *link).collect();
    addresses.sort_by_key(|(link, net)| {
        let is_default = facts.routes.iter().any(|route| route.dst == "default" && route.dev == *link);
        (public.contains(link), !is_public(net.addr()), !net.addr().is_private(), is_default)
    });
    addresses.into_iter().map(|(_, net)| net.addr()).collect()
}

#[cfg(test)]
mod tests {
    use super::super::host::{Route, blank};
    use super::*;

    /// Returns the chosen addresses, with `!` after those behind NAT.
    fn choose(hosts: &[&[&str]], answered: &[(usize, &str)], named: Option<&str>) -> Result<String, String> {
        let facts: Vec<Facts> = hosts.iter().map(|addresses| blank("h", addresses)).collect();
        let named = named.map(|net| net.parse().unwrap());
        let mut network = Network::new(facts.iter().collect(), vec![None; facts.len()], named);
        network.answered = answered.iter().map(|(from, address)| (*from, address.parse().unwrap())).collect();
        let show = |place: &Place| format!("{}{}", place.address, if place.behind_nat { "!" } else { "" });
        Ok(network
            .places()
            .map_err(|failure| failure.message)?
            .iter()
            .map(show)
            .collect::<Vec<_>>()
            .join(" "))
    }

    #[test]
    fn a_shared_private_network_wins_over_public_addresses() {
        let hosts: [&[&str]; 2] = [&["192.0.2.1/24", "10.0.0.1/24"], &["192.0.2.2/24", "10.0.0.2/24"]];
        assert_eq!(choose(&hosts, &[], None).unwrap(), "10.0.0.1 10.0.0.2");
        assert_eq!(choose(&hosts, &[], Some("192.0.2.0/24")).unwrap(), "192.0.2.1 192.0.2.2");
    }

    #[test]
    fn private_networks_that_are_not_connected_are_not_used() {
        let hosts: [&[&str]; 2] = [&["192.0.2.1/24", "10.0.0.1/24"], &["198.51.100.2/24", "10.1.0.2/24"]];
        assert_eq!(choose(&hosts, &[], None).unwrap(), "192.0.2.1 198.51.100.2");
    }

    #[test]
    fn routed_private_subnets_are_not_nat() {
        let hosts: [&[&str]; 2] = [&["10.0.0.1/24"], &["10.0.1.2/24"]];
        assert_eq!(choose(&hosts, &[(0, "10.0.1.2"), (1, "10.0.0.1")], None).unwrap(), "10.0.0.1 10.0.1.2");
        assert_eq!(choose(&hosts, &[], Some("10.0.0.0/16")).unwrap(), "10.0.0.1 10.0.1.2");
        assert!(choose(&hosts, &[], None).unwrap_err().contains("cannot reach"));
    }

    #[test]
    fn a_host_that_only_connects_outwards_is_behind_nat() {
        let hosts: [&[&str]; 3] = [&["192.168.1.5/24"], &["10.0.0.1/24"], &["10.0.0.2/24"]];
        let answered = [(0, "10.0.0.1"), (0, "10.0.0.2")];
        assert_eq!(choose(&hosts, &answered, None).unwrap(), "192.168.1.5! 10.0.0.1 10.0.0.2");
    }

    #[test]
    fn loopback_is_never_chosen() {
        assert_eq!(choose(&[&["127.0.1.1/8", "10.0.0.1/24"]], &[], None).unwrap(), "10.0.0.1");
        assert!(choose(&[&["127.0.1.1/8"]], &[], None).is_err());
    }

    #[test]
    fn the_task_range_avoids_the_networks_of_the_hosts() {
        assert_eq!(task_range(&[&blank("a", &["10.0.0.1/24"])]), Some("10.80.0.0/12"));
        let mut host = blank("a", &["10.81.0.1/24"]);
        assert_eq!(task_range(&[&host]), Some("10.112.0.0/12"));
        host.routes.push(Route { dst: "10.0.0.0/8".to_owned(), dev: "eth0".to_owned() });
        assert_eq!(task_range(&[&host]), Some("198.18.0.0/15"));
    }
}
