//! Reads and changes the kernel's fault state in the current network namespace, by running `nft`, `tc` and `ip`.

use std::collections::{BTreeMap, BTreeSet};

use super::rules::{NETEM_QDISC, Observed, ROOT_QDISC, Step, TABLE_PREFIX};
use crate::program::run;

/// Returns the nftables chains and queueing disciplines that injected faults have created.
pub(super) async fn observe() -> Result<Observed, String> {
    let chains = chains(&run("nft", &["list", "chains", "inet"], "").await?);
    let qdiscs = queues(&run("tc", &["qdisc", "show"], "").await?);
    Ok(Observed { chains, qdiscs })
}

/// Applies the steps in order, stopping at the first failure.
pub(super) async fn apply(steps: &[Step]) -> Result<(), String> {
    for step in steps {
        match step {
            Step::Nft(script) => run("nft", &["-f", "-"], script).await?,
            Step::Tc(script) => run("tc", &["-batch", "-"], script).await?,
        };
    }
    Ok(())
}

/// Returns the interfaces that have a default route.
pub(super) async fn default_interfaces() -> Result<Vec<String>, String> {
    let mut found = BTreeSet::new();
    for family in ["-4", "-6"] {
        found.extend(interfaces(&run("ip", &[family, "route", "show", "default"], "").await?));
    }
    if found.is_empty() {
        return Err("no interface has a default route".to_owned());
    }
    Ok(found.into_iter().collect())
}

/// Extracts the interface names from routes such as `default via 10.0.0.1 dev eth0 proto static`. A multipath route has
/// one line per next hop.
fn interfaces(listing: &str) -> impl Iterator<Item = String> {
    let after_dev = |line: &str| line.split(' ').skip_while(|word| *word != "dev").nth(1).map(str::to_owned);
    listing.lines().filter_map(after_dev)
}

/// Parses the fault tables and their chains from `nft` output lines such as `table inet NAME {` and `chain NAME {`.
fn chains(listing: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut table = None;
    for line in listing.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        match (words.as_slice(), &table) {
            (["table", "inet", name, "{"], _) => {
                table = Some((*name).to_owned()).filter(|name| name.starts_with(TABLE_PREFIX));
            }
            (["chain", name, "{"], Some(table)) => {
                found.entry(table.clone()).or_default().insert((*name).to_owned());
            }
            _ => {}
        }
    }
    found
}

/// Parses `tc` output lines such as `qdisc netem be18: dev eth0 parent be17:2 limit 1000`. Returns each interface that
/// has a fault's qdiscs, and whether the netem qdisc is among them.
fn queues(listing: &str) -> BTreeMap<String, bool> {
    let mut found = BTreeMap::new();
    for line in listing.lines() {
        if let ["qdisc", _, handle, "dev", interface, ..] = line.split(' ').collect::<Vec<_>>()[..]
            && [ROOT_QDISC, NETEM_QDISC].contains(&handle)
        {
            *found.entry(interface.to_owned()).or_default() |= handle == NETEM_QDISC;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fault_tables_and_qdiscs_are_parsed() {
        let listing = "\
table inet filter {
	chain input {
		type filter hook input priority filter; policy accept;
	}
}
table inet berth-fault-01234567-aa {
	chain egress-tcp-80 {
		type filter hook output priority filter; policy accept;
	}
	chain network-latency {
	}
}
";
        let expected = BTreeSet::from(["egress-tcp-80".to_owned(), "network-latency".to_owned()]);
        assert_eq!(chains(listing), BTreeMap::from([("berth-fault-01234567-aa".to_owned(), expected)]));
        let listing = "\
qdisc noqueue 0: dev lo root refcnt 2
qdisc prio be17: dev eth0 root refcnt 2 bands 2 priomap 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0
qdisc netem be18: dev eth0 parent be17:2 limit 100000 delay 200ms  10ms
qdisc prio be17: dev eth1 root refcnt 2 bands 2 priomap 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0
qdisc fq_codel 0: dev eth2 root refcnt 2 limit 10240p
";
        assert_eq!(queues(listing), BTreeMap::from([("eth0".to_owned(), true), ("eth1".to_owned(), false)]));
    }

    #[test]
    fn every_next_hop_of_the_default_route_is_found() {
        let one = "default via 10.0.0.1 dev eth0 proto dhcp metric 100 \n";
        assert_eq!(interfaces(one).collect::<Vec<_>>(), ["eth0"]);
        let several = "default proto static \n\tnexthop via 10.0.0.1 dev eth0 weight 1 \n\tnexthop dev wan0 weight 1 \n";
        assert_eq!(interfaces(several).collect::<Vec<_>>(), ["eth0", "wan0"]);
    }
}
