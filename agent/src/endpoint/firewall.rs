//! Adds iptables rules that let tasks reach their own host through a default-deny host firewall such as ufw: the task
//! endpoint, Service Connect and the host ports of tasks. Docker's rules do not cover this traffic.
//!
//! Every rule names the interfaces of containers or a network that the operator trusts, except that for probes.
//! Firewalld does not need these rules, because Docker and Berth each have a zone there.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_proto::ecs::v1 as ecs;
use berth_types::ec2::network::Block;
use berth_types::servicediscovery::connect_network::RANGE;
use futures::future::BoxFuture;

use super::address::{ADDRESS, DNS_PORT};
use crate::program::run;

/// The start of the iptables comment that identifies the endpoint's rules. The endpoint's port follows, so that agents
/// on the same host leave each other's rules alone.
const RULE_COMMENT: &str = "berth-endpoint";
/// The interval between checks that the iptables rules are still right.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The interfaces on which the packets of containers arrive.
const CONTAINER_LINKS: [&str; 3] = ["berth+", "docker0", "br-+"];
/// The number of ports or ranges in one rule. Source: iptables' `multiport`, which takes 15 and counts a range as two.
const PORTS_PER_RULE: usize = 7;

/// The sources from which the firewall rules are computed.
#[derive(Clone, Copy)]
pub(crate) struct Admitted<'a> {
    /// Returns the host ports of tasks.
    pub(crate) bindings: &'a (dyn Fn() -> BoxFuture<'static, Vec<ecs::NetworkBinding>> + Sync),
    /// Returns the range from which the probes of peers come.
    pub(crate) task_range: &'a (dyn Fn() -> Option<Block> + Sync),
    /// The networks that the operator named.
    pub(crate) trusted: &'a [Block],
}

/// What the rules must open, besides the endpoint and Service Connect.
#[derive(Debug, Default)]
struct Openings {
    /// The host ports of tasks, each as its protocol and a port or a range in iptables' syntax.
    ports: BTreeSet<(&'static str, String)>,
    task_range: Option<Block>,
    /// Whether the firewall would drop what Docker forwards. Docker's nftables backend cannot override iptables.
    forwards_bridge: bool,
}

/// Adds the firewall rules for the endpoint on `port`, and corrects them whenever they differ.
pub(super) async fn maintain(port: u16, admitted: Admitted<'_>) {
    if run("iptables", &["--version"], "").await.is_err() {
        // Without iptables, this host has no iptables-based firewall to open.
        return;
    }
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut applied, mut reported) = (<(Vec<String>, Vec<String>)>::default(), None);
    loop {
        ticks.tick().await;
        let error = correct(port, admitted, &mut applied).await.err();
        if let Some(error) = error.as_deref().filter(|_| error != reported) {
            tracing::info!(error, "a firewall may block access to the task endpoint");
        }
        reported = error;
    }
}

/// Removes the firewall rules for the endpoint on `port`.
pub(super) async fn remove(port: u16) {
    let _ = replace(&own_rules(&list().await.unwrap_or_default(), port), &[]).await;
}

/// Removes the firewall rules left behind by agents that have exited.
pub(super) async fn remove_leftovers() {
    let listing = list().await.unwrap_or_default();
    let rules = listing.lines().filter(|rule| rule.contains(RULE_COMMENT));
    let rules: Vec<String> = rules.filter_map(|rule| rule.strip_prefix("-A ")).map(str::to_owned).collect();
    let _ = replace(&rules, &[]).await;
}

/// Replaces the rules unless they are right. `applied` holds the rules that were last added, and how iptables listed
/// them.
async fn correct(
    port: u16,
    admitted: Admitted<'_>,
    applied: &mut (Vec<String>, Vec<String>),
) -> Result<(), String> {
    let listing = list().await?;
    let wanted = rules(port, admitted.trusted, &openings(&listing, admitted).await);
    let found = own_rules(&listing, port);
    if applied.0 != wanted || applied.1 != found {
        replace(&found, &wanted).await?;
        let listed = own_rules(&list().await?, port);
        // If some were removed in the meantime, the next check must not take that for the right state.
        let listed = if listed.len() == wanted.len() { listed } else { wanted.clone() };
        *applied = (wanted, listed);
    }
    Ok(())
}

async fn openings(listing: &str, admitted: Admitted<'_>) -> Openings {
    let mut openings = Openings::default();
    // Most hosts filter nothing here, and their rules need not change with every task.
    if filters_input(listing) {
        openings.task_range = (admitted.task_range)();
        openings.ports = (admitted.bindings)().await.iter().filter_map(host_port).collect();
    }
    let has = |wanted: &str| listing.lines().any(|line| line == wanted);
    if has("-P FORWARD DROP") && !has("-N DOCKER") {
        openings.forwards_bridge = run("nft", &["list", "table", "ip", "docker-bridges"], "").await.is_ok();
    }
    openings
}

fn filters_input(listing: &str) -> bool {
    let is_foreign = |line: &str| line.starts_with("-A INPUT ") && !line.contains(RULE_COMMENT);
    listing.lines().any(|line| line == "-P INPUT DROP" || is_foreign(line))
}

fn host_port(binding: &ecs::NetworkBinding) -> Option<(&'static str, String)> {
    let protocol = if binding.protocol() == ecs::TransportProtocol::Udp { "udp" } else { "tcp" };
    let ports = match binding.host_port_range().split_once('-') {
        Some((from, to)) => {
            let (from, to) = (from.parse::<u16>().ok()?, to.parse::<u16>().ok()?);
            if from < to { format!("{from}:{to}") } else { from.to_string() }
        }
        None => u16::try_from(binding.host_port()).ok().filter(|port| *port != 0)?.to_string(),
    };
    Some((protocol, ports))
}

/// Returns the iptables rules, each starting with its chain.
fn rules(port: u16, trusted: &[Block], openings: &Openings) -> Vec<String> {
    let mut matches = Vec::new();
    let links = CONTAINER_LINKS.iter().chain(&["lo"]).map(|link| format!("-i {link}"));
    for from in links.chain(trusted.iter().map(|network| format!("-s {network}"))) {
        matches.extend([
            format!("INPUT {from} -d {ADDRESS} -p tcp --dport {port}"),
            format!("INPUT {from} -d {ADDRESS} -p udp --dport {DNS_PORT}"),
            format!("INPUT {from} -d {ADDRESS} -p tcp --dport {DNS_PORT}"),
            format!("INPUT {from} -d {RANGE} -p tcp"),
        ]);
    }
    for protocol in ["tcp", "udp"] {
        let ports = openings.ports.iter().filter(|(of, _)| *of == protocol);
        let ports: Vec<&str> = ports.map(|(_, ports)| ports.as_str()).collect();
        for ports in ports.chunks(PORTS_PER_RULE).map(|ports| ports.join(",")) {
            let rule = |link: &str| format!("INPUT -i {link} -p {protocol} -m multiport --dports {ports}");
            matches.extend(CONTAINER_LINKS.map(rule));
        }
    }
    matches.extend(openings.task_range.map(|range| format!("INPUT -s {range} -p icmp --icmp-type 8")));
    if openings.forwards_bridge {
        // Docker's own table still drops what it does not allow.
        matches.push("FORWARD -i docker0".to_owned());
        matches.push("FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED,DNAT".to_owned());
    }
    matches
        .iter()
        .map(|rule| format!("{rule} -m comment --comment {RULE_COMMENT}-{port} -j ACCEPT"))
        .collect()
}

/// Returns the listed rules of the endpoint on `port`, and those of agents before 0.4.0, which accept every source.
fn own_rules(listing: &str, port: u16) -> Vec<String> {
    let comment = format!("{RULE_COMMENT}-{port}");
    let is_own = |word: &str| word == comment || word == RULE_COMMENT;
    let rules = listing.lines().filter_map(|line| line.strip_prefix("-A "));
    rules.filter(|rule| rule.split([' ', '"']).any(is_own)).map(str::to_owned).collect()
}

async fn list() -> Result<String, String> {
    run("iptables", &["-w", "5", "-S"], "").await
}

/// Replaces rules in one transaction.
async fn replace(old: &[String], new: &[String]) -> Result<(), String> {
    let deleted = old.iter().map(|rule| format!("-D {rule}\n"));
    let lines: String = deleted.chain(new.iter().map(|rule| format!("-I {rule}\n"))).collect();
    if lines.is_empty() {
        return Ok(());
    }
    run("iptables-restore", &["-w", "5", "--noflush"], &format!("*filter\n{lines}COMMIT\n")).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_rule_accepts_every_source() {
        let trusted = ["192.168.0.0/16".parse().unwrap()];
        let openings = Openings { ports: BTreeSet::from([("tcp", "80".to_owned())]), ..Openings::default() };
        let rules = rules(51_679, &trusted, &openings);
        let is_limited =
            |rule: &String| rule.starts_with("INPUT -i ") || rule.starts_with("INPUT -s 192.168.");
        assert!(rules.iter().all(is_limited), "{rules:?}");
        assert!(rules.iter().any(|rule| rule.contains("-s 192.168.0.0/16 -d 169.254.176.0/20")));
    }

    #[test]
    fn containers_reach_the_host_ports_of_tasks_and_forwarding_is_opened_on_demand() {
        let single = ecs::NetworkBinding { host_port: Some(8080), ..Default::default() };
        let range =
            ecs::NetworkBinding { host_port_range: Some("9000-9010".to_owned()), ..Default::default() };
        let ports = [single, range, ecs::NetworkBinding::default()].iter().filter_map(host_port).collect();
        let text =
            rules(51_679, &[], &Openings { ports, task_range: None, forwards_bridge: true }).join("\n");
        assert!(text.contains("INPUT -i docker0 -p tcp -m multiport --dports 8080,9000:9010 "), "{text}");
        assert!(text.contains("FORWARD -i docker0 "), "{text}");
        assert!(!rules(51_679, &[], &Openings::default()).concat().contains("FORWARD"));
    }

    #[test]
    fn the_rules_of_an_earlier_version_are_replaced_and_those_of_another_agent_are_not() {
        let listing = "-P INPUT ACCEPT
-A INPUT -d 169.254.176.0/20 -p tcp -m comment --comment berth-endpoint -j ACCEPT
-A INPUT -i lo -m comment --comment \"berth-endpoint-51679\" -j ACCEPT
-A INPUT -i lo -m comment --comment berth-endpoint-40000 -j ACCEPT
";
        let own = own_rules(listing, 51_679);
        assert!(own.len() == 2 && !own.concat().contains("40000"), "{own:?}");
        assert!(!filters_input(listing));
        assert!(filters_input("-P INPUT DROP\n") && filters_input("-A INPUT -j ufw-before-input\n"));
    }
}
