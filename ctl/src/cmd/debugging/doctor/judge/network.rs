//! Judges a host's address, its paths to the controllers, and what else uses the range of task addresses.

use std::net::Ipv4Addr;

use berth_process::start_failure::Server;
use ipnet::Ipv4Net;

use super::quoted;
use crate::cmd::debugging::doctor::facts::{Controller, Facts, Route, is_own};
use crate::cmd::debugging::doctor::probe::Reach;
use crate::cmd::debugging::doctor::report::{Check, Status};
use crate::cmd::debugging::doctor::rules::Packet;

/// The range of a new installation, and that of installations from before 0.4.0, which carrier-grade NAT also uses.
const DEFAULT_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 80, 0, 0), 12);
const SHARED_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(100, 64, 0, 0), 10);

/// The protocol number with which the agent marks its routes.
const AGENT_ROUTES: &str = "190";

/// A port from the range in which a host receives the replies of tasks.
const EPHEMERAL_PORT: u16 = 40_000;

const AGENT_FLAGS: &str = "/etc/berth/agent.env";
const RESTART_AGENT: &str = "systemctl restart berth-agent";

pub(super) fn address(facts: &Facts) -> Check {
    let check = |status, detail: String| Check::new("address", status, detail);
    let Some(links) = &facts.links else {
        return check(Status::Warning, "cannot list the addresses".to_owned()).cure("Install iproute2.");
    };
    let sources: Vec<Ipv4Addr> =
        facts.peers.iter().filter_map(|(_, route)| route.as_ref()?.prefsrc).collect();
    let source = sources.first().copied();
    let wrong = |status, detail: String| with_address(check(status, detail), source, facts);
    let (has_peers, behind_nat) = (!facts.peers.is_empty(), facts.settings.behind_nat);
    let Some(address) = facts.settings.address.or(source) else {
        if has_peers {
            return wrong(
                Status::Failed,
                "this host has no address from which it reaches the others".to_owned(),
            );
        }
        return check(Status::Ok, "no other host is known".to_owned());
    };
    if address.is_unspecified() || address.is_multicast() || (address.is_loopback() && has_peers) {
        return wrong(Status::Failed, format!("other hosts cannot reach this one at {address}"));
    }
    if !is_own(links, address) {
        if is_private(address) && !behind_nat {
            return wrong(
                Status::Failed,
                format!("the host's address is {address}, but no interface has it"),
            );
        }
        return check(Status::Warning, format!("no interface has the address {address}"))
            .cure("That is right only if the provider forwards all of its ports to this host.");
    }
    if let Some(source) = source.filter(|_| !sources.contains(&address)) {
        return wrong(
            Status::Warning,
            format!("the host's address is {address}, but it reaches the others from {source}"),
        );
    }
    if has_peers
        && !behind_nat
        && is_private(address)
        && !facts.peers.iter().any(|(peer, _)| is_private(*peer))
    {
        let check = check(
            Status::Warning,
            format!(
                "{address} is private and the other hosts are public, so this host is probably behind NAT"
            ),
        )
        .cure("Give the agent --behind-nat, and the controllers --task-network-encryption.");
        return with_flag(check, "--behind-nat", "--behind-nat", facts);
    }
    check(Status::Ok, format!("{address}{}", if behind_nat { ", behind NAT" } else { "" }))
}

fn with_address(check: Check, source: Option<Ipv4Addr>, facts: &Facts) -> Check {
    let Some(source) = source else {
        return check.cure("Restore the host's address and routes. `ip address` and `ip route` show them.");
    };
    let check = check.cure(format!("Restore the address, or change it with --address {source}."));
    with_flag(check, "--address[ =][0-9.]+", &format!("--address {source}"), facts)
}

/// Adds the commands that replace a flag of the agent, if the host has joined.
fn with_flag(check: Check, old: &str, new: &str, facts: &Facts) -> Check {
    if facts.settings.agent_ops.is_none() {
        return check;
    }
    // `[^- ]?` keeps an opening quote in its place.
    let edit = format!(r"sed -i -E 's/{old} ?//; s/^(BERTH_FLAGS=[^- ]?)/\1{new} /' {AGENT_FLAGS}");
    check.command(edit).command(RESTART_AGENT)
}

fn is_private(address: Ipv4Addr) -> bool {
    address.is_private() || address.is_link_local() || SHARED_RANGE.contains(&address)
}

pub(super) fn peers(facts: &Facts) -> Vec<Check> {
    let mut checks: Vec<Check> = facts.controllers.iter().filter_map(|one| controller(one, facts)).collect();
    match &facts.agent {
        Some(Err(reason)) => checks.push(Check::of_fault(reason)),
        None if facts.settings.agent_ops.is_some() && !facts.cannot_start(Server::Agent) => checks.push(
            Check::new("agent", Status::Failed, "the agent does not answer")
                .cure("Start it. `journalctl -u berth-agent` says why it stopped.")
                .command(RESTART_AGENT),
        ),
        Some(Ok(())) | None => {}
    }
    if let Some(fault) = &facts.probes.fault {
        checks.push(Check::of_fault(fault));
    } else {
        // The agent reaches another peer, or cannot tell yet, so the fault may be at the other end.
        checks.extend(facts.probes.peers.iter().filter(|peer| peer.status != "ok").map(|peer| {
            let detail = format!("the task network to {} fails: {}", peer.address, peer.detail);
            Check::new("peers", Status::Warning, detail).cure(format!("Check both hosts: {}.", peer.cure))
        }));
    }
    if checks.iter().all(|check| check.name != "peers") {
        let (controllers, probed) = (facts.controllers.len(), facts.probes.peers.len());
        let longest = facts.controllers.iter().filter_map(|one| one.round_trip_ms).max();
        let longest =
            longest.map(|ms| format!("; longest round trip to a controller: {ms} ms")).unwrap_or_default();
        let detail = format!(
            "controllers reached: {controllers}; hosts reached over the task network: {probed}{longest}"
        );
        checks.push(Check::new("peers", Status::Ok, detail));
    }
    checks
}

fn controller(controller: &Controller, facts: &Facts) -> Option<Check> {
    let endpoint = &controller.endpoint;
    let check = |status, detail: String| Check::new("peers", status, detail);
    Some(match &controller.reach {
        Reach::Reached => {
            let ms = controller
                .round_trip_ms
                .filter(|ms| *ms > crate::cmd::debugging::doctor::LONGEST_ROUND_TRIP_MS)?;
            check(Status::Warning, format!("the round trip to {endpoint} takes {ms} ms"))
                .cure("Check the link, or move the hosts closer together.")
        }
        Reach::OnlyUpTo(mtu) => {
            let link = controller.route.as_ref().map_or("", |route| route.dev.as_str());
            check(
                Status::Failed,
                format!("full-size packets to {endpoint} are lost, and those of {mtu} bytes arrive"),
            )
            .cure(format!("Lower the MTU of {link}, and keep that in the host's network configuration."))
            .command(format!("ip link set dev {} mtu {mtu}", quoted(link)))
        }
        Reach::Refused if controller.is_local && facts.cannot_start(Server::Controller) => return None,
        Reach::Refused => {
            // Before an installation, the controllers do not run yet.
            let is_expected = facts.settings.connector.is_none() && !facts.settings.runs_controller;
            let status = if is_expected { Status::Warning } else { Status::Failed };
            let check = check(status, format!("{endpoint} refuses connections"))
                .cure("Start the controller on that host, and check its --listen.");
            let is_here = controller.is_local && facts.settings.runs_controller;
            if is_here { check.command("systemctl restart berth-controller") } else { check }
        }
        Reach::Failed(reason) => check(Status::Failed, format!("cannot reach {endpoint}: {reason}")).cure(
            "Check that host with `berth doctor --local`, and allow the port in the provider's firewall.",
        ),
    })
}

pub(super) fn ranges(facts: &Facts) -> Vec<Check> {
    let range = facts.settings.task_network.unwrap_or_else(|| range_in_use(&facts.routes));
    let of_links = facts.links.iter().flatten().filter(|link| !link.ifname.starts_with("berth"));
    let of_links =
        of_links.flat_map(|link| link.networks().map(move |network| (network, link.ifname.as_str())));
    let of_routes = facts.routes.iter().filter(|route| !is_of_agent(route) && route.kind.is_empty());
    // VPNs replace the default route with two halves.
    let of_routes = of_routes
        .filter_map(|route| Some((destination(route)?, route.dev.as_str())))
        .filter(|(network, _)| network.prefix_len() > 1);
    let overlaps =
        of_links.chain(of_routes).filter(|(network, _)| range.contains(network) || network.contains(&range));
    let mut checks = Vec::new();
    if let Some((network, link)) = overlaps.min_by_key(|(network, _)| !range.contains(&network.addr())) {
        // The agent's routes are more specific than a wider network, so only part of that is hidden.
        let status = if range.contains(&network.addr()) { Status::Failed } else { Status::Warning };
        let check =
            Check::new("ranges", status, format!("{network} on {link} overlaps the task network {range}"));
        checks.push(match link.strip_prefix("br-").filter(|id| id.len() == 12 && hex::decode(id).is_ok()) {
            Some(id) => check
                .cure("Remove this Docker network, and create it with another --subnet if it is needed.")
                .command(format!("docker network rm {id}")),
            None => check.cure(
                "Renumber that network, or give the controllers a --task-network that nothing else uses.",
            ),
        });
    }
    checks.extend(dropped_range(facts, range));
    if checks.is_empty() {
        checks.push(Check::new("ranges", Status::Ok, format!("nothing else uses {range}")));
    }
    checks
}

/// Finds a rule that drops packets from tasks for their address, as Tailscale's does for 100.64.0.0/10.
fn dropped_range(facts: &Facts, range: Ipv4Net) -> Option<Check> {
    let packet = Packet {
        link: "berth0",
        source: range.hosts().nth(1)?,
        destination: facts.settings.address.unwrap_or(Ipv4Addr::UNSPECIFIED),
        protocol: "tcp",
        port: EPHEMERAL_PORT,
    };
    let (table, chain) =
        facts.rules.drops(&packet).into_iter().find_map(|one| Some((one.table, one.for_source_in?)))?;
    let command = match table {
        None => format!("iptables -I {} -i berth+ -s {range} -j RETURN", quoted(&chain)),
        Some((family, table)) => {
            let rule =
                format!(r#"insert rule {family} {table} {chain} iifname "berth*" ip saddr {range} return"#);
            format!("nft {}", quoted(&rule))
        }
    };
    let detail = format!(
        "a rule in the chain {chain} drops packets from the task network {range}, as Tailscale's does"
    );
    let cure = "Give the controllers a --task-network that nothing else uses. Until the rules are next loaded, this exempts the tasks.";
    Some(Check::new("ranges", Status::Failed, detail).cure(cure).command(command))
}

/// Infers the range from the agent's routes, since only the controllers store it.
fn range_in_use(routes: &[Route]) -> Ipv4Net {
    let used = routes.iter().filter(|route| route.protocol == AGENT_ROUTES).filter_map(destination);
    let used: Vec<Ipv4Net> = used.filter(|network| !network.addr().is_link_local()).collect();
    let known =
        [DEFAULT_RANGE, SHARED_RANGE].into_iter().find(|range| used.iter().any(|one| range.contains(one)));
    known.or_else(|| used.into_iter().min_by_key(Ipv4Net::prefix_len)).unwrap_or(DEFAULT_RANGE)
}

fn is_of_agent(route: &Route) -> bool {
    route.protocol == AGENT_ROUTES || route.dev.starts_with("berth")
}

fn destination(route: &Route) -> Option<Ipv4Net> {
    route.dst.parse().ok().or_else(|| route.dst.parse::<Ipv4Addr>().ok().map(Ipv4Net::from))
}
